/**
 * Fault injector. On every tick it injects each fault with its configured probability. Killed processes
 * restart and partitions heal after a delay, or when `heal` ends the run's fault phase. Each fault has its
 * own random generator.
 */
import type { Prng } from '#base/lib/prng.ts'
import type { Consensus } from '#sim/client/consensus.ts'
import { LIES } from '#sim/client/offer.ts'
import type { Cluster, Replica } from '#sim/cluster/cluster.ts'
import type { Network } from '#sim/net/network.ts'
import type { SimProcess } from '#sim/world/process.ts'
import type { World } from '#sim/world/world.ts'
import { type FaultName, FAULTS, type Probabilities } from './probabilities.ts'
import type { ForkPlan } from './unknown-fork.ts'
import { type PowerCuts, preparePowerCuts } from './power-cuts.ts'
import { readLocalStore } from '#sim/cluster/local-store.ts'

export interface FaultPlan {
  start(): void
  /** Ends all faults, leaving every process running and connected, with a working disk and clock. */
  heal(): void
}

interface Deps {
  readonly world: World
  readonly network: Network
  readonly cluster: Cluster
  readonly consensus: Consensus
  readonly forkPlan: ForkPlan | undefined
}

const TICK_MS = 60
const STALL_MS = 20_000
const LATENCY_MS = { min: 0.1, max: 1 }

export function createFaultPlan(probabilities: Probabilities, deps: Deps): FaultPlan {
  const { world } = deps
  const randoms = new Map(FAULTS.map((fault) => [fault, world.random.child(`fault ${fault}`)]))
  let isOver = false
  const power = deps.cluster.losesPower ? preparePowerCuts(deps, () => isOver) : undefined
  const effects = effectsOf(deps, () => isOver, power)

  const tick = (): void => {
    if (isOver) return
    for (const fault of FAULTS) {
      const random = randoms.get(fault) as Prng
      const effect = effects[fault]
      if (effect !== undefined && random.chance(probabilities[fault])) effect(random)
    }
    world.scheduler.after(TICK_MS, undefined, tick)
  }
  return {
    start() {
      world.scheduler.after(TICK_MS, undefined, tick)
      if (probabilities.gap === 0) power?.start()
      deps.forkPlan?.start(deps, () => isOver)
    },
    heal() {
      isOver = true
      world.trace.line('faults', 'all faults healed')
      healAll(deps)
      deps.forkPlan?.heal()
    },
  }
}

type Effects = Readonly<Partial<Record<FaultName, (random: Prng) => void>>>

function effectsOf(deps: Deps, isOver: () => boolean, power: PowerCuts | undefined): Effects {
  return {
    ...processFaults(deps, isOver),
    ...collectiveFaults(deps, power),
    ...networkFaults(deps),
    ...diskFaults(deps, isOver),
    ...clientFaults(deps),
    ...localStoreFaults(deps),
    ...sourceFaults(deps),
  }
}

function processFaults({ world, network, cluster }: Deps, isOver: () => boolean): Effects {
  const droverProcesses = cluster.processes.filter(({ name }) => !name.startsWith('client'))
  const later = (random: Prng, maxMs: number, undo: () => void): void =>
    void world.scheduler.after(random.between(20, maxMs), undefined, undo)
  return {
    kill(random) {
      const process = random.pick(droverProcesses)
      process.kill('is killed')
      later(random, 1_200, () => process.start())
    },
    stop(random) {
      const process = random.pick(droverProcesses)
      process.stop()
      later(random, 1_800, () => process.start())
    },
    killAtCommit(random) {
      const machine = random.pick([...cluster.masters, ...cluster.replicas])
      machine.faults.killAtCommit = 0.4
      later(random, 400, () => {
        machine.faults.killAtCommit = 0
      })
    },
    killInSwitch(random) {
      const machine = random.pick(cluster.replicas)
      machine.faults.killInSwitch = 0.4
      later(random, 900, () => {
        machine.faults.killInSwitch = 0
      })
    },
    gatewayRestart(random) {
      const { gateways } = cluster
      // Skip the random draw for a single gateway, so that older seeds replay unchanged.
      const gateway = gateways.length === 1 ? (gateways[0] as SimProcess) : random.pick(gateways)
      gateway.kill('is killed')
      later(random, 200, () => gateway.start())
      if (random.chance(0.5)) return
      const { process } = random.pick(cluster.replicas)
      world.trace.line('network', `partitions ${gateway.name} from ${process.name}`)
      network.cut(gateway.name, process.name)
      later(random, 900, () => network.heal(gateway.name, process.name))
    },
    pause(random) {
      const process = random.pick(cluster.processes)
      process.pause()
      later(random, 1_500, () => process.resume())
    },
    threadStall(random) {
      const threads = cluster.gatewayThreads.flatMap((ofGateway) => ofGateway ?? [])
      if (threads.length > 0) random.pick(threads).stall(random.between(20, 1_500))
    },
    sleep(random) {
      const { process, settings } = random.pick(cluster.masters)
      const suspend = (): void => {
        // Pause only one master at a time, so that the others keep publishing.
        if (isOver() || cluster.masters.some(({ process }) => process.isPaused())) return
        process.pause()
        world.scheduler.after(random.between(1_900, 3_000), undefined, () => process.resume())
      }
      // A master is rarely about to publish at a random moment, so usually wait until it has proven a block.
      if (random.chance(0.3)) suspend()
      else settings.onNextFrame = suspend
    },
    wrongReplica(random) {
      if (cluster.replicas.some(({ corruption }) => corruption.isOn)) return
      const replica = random.pick(cluster.replicas)
      world.trace.line(replica.process.name, 'returns corrupted data from the next head on')
      replica.corruption.isOn = true
      later(random, 2_500, () => repair(replica))
    },
    stall(random) {
      const { process } = random.pick(cluster.replicas)
      if (isOver() || cluster.replicas.some(({ process }) => process.isPaused())) return
      process.pause()
      world.scheduler.after(random.between(500, 3_000), undefined, () => process.resume())
    },
    clockRate(random) {
      const process = random.pick(droverProcesses)
      // Read leases are safe only if clock rates differ by at most 5 %.
      const holdsLeases = cluster.gateways.length > 1 && cluster.gateways.includes(process)
      process.setClock(
        holdsLeases ? 1 + random.unit() * 0.05 : 0.9 + random.unit() * 0.2,
        process.clockSkew().wallOffsetMs,
      )
    },
    clockJump(random) {
      const process = random.pick(droverProcesses)
      process.setClock(process.clockSkew().rate, random.between(-3_600_000, 3_600_000))
    },
  }
}

/** Faults that hit several processes at once. They begin once the cluster has served a head. */
function collectiveFaults(
  { world: { scheduler, seed }, network, cluster }: Deps,
  power: PowerCuts | undefined,
): Effects {
  let nextMs = 0
  const during = (ms: number, everyMs: number, begin: () => () => void): void => {
    if (scheduler.nowMs() < nextMs || cluster.runningGateway()?.isReady() !== true) return
    nextMs = scheduler.nowMs() + everyMs
    scheduler.after(ms, undefined, begin())
  }
  const pauseAll = (processes: readonly SimProcess[]): (() => void) => {
    for (const process of processes) process.pause()
    return () => processes.forEach((process) => process.resume())
  }
  const replicas = cluster.replicas.map(({ process }) => process)
  const masters = cluster.masters.map(({ process }) => process)
  const killAll = (processes = replicas): (() => void) => {
    for (const process of processes) process.kill('is killed')
    return () => processes.forEach((process) => process.start())
  }
  const cutFromFeed = (processes: readonly SimProcess[]): (() => void) => {
    for (const { name } of processes) network.cut(name, cluster.feed.name)
    return () => processes.forEach(({ name }) => network.heal(name, cluster.feed.name))
  }
  const stalls = [
    killAll,
    () => pauseAll(replicas),
    () => killAll([cluster.feed]),
    () => cutFromFeed(masters),
    () => cutFromFeed(replicas),
  ]
  /** Restarts gateways or masters at some time during a stall, or while the replicas catch up. */
  const restartSome = (random: Prng): void => {
    const victims = [masters, cluster.gateways, [random.pick(cluster.gateways)], []][seed % 4] ?? []
    scheduler.after(random.between(0, STALL_MS + 500), undefined, () =>
      scheduler.after(300, undefined, killAll([...victims])),
    )
  }
  return {
    pipelineStall: (random) =>
      during(STALL_MS, Infinity, () => {
        restartSome(random)
        // Any 20 consecutive seeds combine each stall with each kind of restart.
        return (stalls[seed % stalls.length] ?? killAll)()
      }),
    replicaOutage: (random) => during(2_000, 3_500, random.chance(0.5) ? killAll : () => pauseAll(replicas)),
    // Long enough for the nodes to prune the state at the end of the feed, unless blocks are slow.
    masterOutage: (random) => during(random.between(2_000, 4_500), 7_000, () => killAll(masters)),
    gap(random) {
      if (scheduler.nowMs() < (power?.gapFromMs ?? 0)) return
      if (cluster.masters.every(({ local }) => local === undefined || readLocalStore(local)?.keepsTrie()))
        during(random.between(2_200, 3_000), Infinity, () => {
          killAll(masters)
          power?.onMastersDown(random)
          return () => {
            power?.onMastersUp()
            for (const master of masters) master.start()
          }
        })
    },
    throttle: () => during(400, 1_000 - TICK_MS, () => pauseAll(cluster.processes)),
  }
}

/** Repairs a faulty replica, as an operator would by restarting it with the correct release. */
function repair({ process, corruption }: Replica): void {
  if (!corruption.isOn) return
  Object.assign(corruption, { isOn: false, from: undefined })
  process.killAndRestart('is restarted to repair it')
}

function networkFaults({ world, network, cluster }: Deps): Effects {
  const cutFor = (random: Prng, a: SimProcess, b: SimProcess): void => {
    network.cut(a.name, b.name)
    world.scheduler.after(random.between(30, 1_800), undefined, () => network.heal(a.name, b.name))
  }
  return {
    breakConnection(random) {
      const broken = network.resetOne(random.between(0, 1_000))
      if (broken !== undefined) world.trace.line('network', `resets ${broken}`)
    },
    partition(random) {
      const a = random.pick(cluster.processes)
      const b = random.pick(cluster.processes)
      if (a === b) return
      world.trace.line('network', `partitions ${a.name} from ${b.name}`)
      cutFor(random, a, b)
    },
    isolate(random) {
      const isolated = random.pick(cluster.processes)
      world.trace.line('network', `isolates ${isolated.name}`)
      for (const other of cluster.processes) if (other !== isolated) cutFor(random, isolated, other)
    },
    storeUnreachable(random) {
      if (cluster.gateways.length === 1) return
      const { name } = random.pick(cluster.gateways)
      world.trace.line('network', `partitions ${name} from the control store`)
      cluster.store.partitioned.add(name)
      world.scheduler.after(random.between(30, 1_200), undefined, () =>
        cluster.store.partitioned.delete(name),
      )
    },
    replicaLags(random) {
      const { process } = random.pick(cluster.replicas)
      world.trace.line('network', `partitions ${process.name} from the feed`)
      cutFor(random, process, cluster.feed)
    },
    slowNetwork(random) {
      network.setLatency({ min: 1, max: random.between(5, 120) })
      world.scheduler.after(random.between(60, 900), undefined, () => network.setLatency(LATENCY_MS))
    },
  }
}

function diskFaults({ world, cluster }: Deps, isOver: () => boolean): Effects {
  const { feed, feedDisk } = cluster
  const { faults } = feedDisk
  const later = (random: Prng, undo: () => void): void =>
    void world.scheduler.after(random.between(30, 900), undefined, undo)
  return {
    powerLoss(random) {
      const cutPower = (): void => {
        if (isOver()) return
        feed.kill('loses power')
        world.trace.line('feed', feedDisk.crash())
        later(random, () => feed.start())
      }
      // At a random moment everything is usually fsynced, so usually wait for a write.
      if (random.chance(0.3)) cutPower()
      else
        feedDisk.onNextWrite(() =>
          world.scheduler.after(random.unit() * 2 * faults.opMs.max, undefined, cutPower),
        )
    },
    slowDisk(random) {
      faults.opMs = { min: 1, max: random.between(10, 200) }
      later(random, () => (faults.opMs = { min: 0.01, max: 0.2 }))
    },
    fullDisk(random) {
      world.trace.line('feed', 'has a full disk')
      faults.full = true
      later(random, () => (faults.full = false))
    },
    failingDisk(random) {
      world.trace.line('feed', 'has a failing disk')
      faults.failSync = random.unit() / 2
      faults.failWrite = random.unit() / 2
      later(random, () => Object.assign(faults, { failSync: 0, failWrite: 0 }))
    },
    fullStore(random) {
      const machine = random.pick([...cluster.masters, ...cluster.replicas])
      world.trace.line(machine.process.name, 'has a full disk')
      machine.faults.full = true
      later(random, () => (machine.faults.full = false))
    },
  }
}

function clientFaults({ world, cluster }: Deps): Effects {
  return {
    clientRestart(random) {
      const { process } = random.pick(cluster.clients)
      process.kill('is killed')
      world.scheduler.after(random.between(20, 1_200), undefined, () => process.start())
    },
    clientSlow(random) {
      const { client } = random.pick(cluster.clients)
      client.faults.importDelayMs = { min: 1, max: random.between(50, 900) }
      client.faults.responseDelayMs = { min: 0.1, max: random.between(1, 100) }
    },
    clientSilent(random) {
      random.pick(cluster.clients).client.faults.dropNotificationChance = random.unit()
    },
  }
}

/** Faults that make a master switch between its local store and its node's state. */
function localStoreFaults({ world, cluster }: Deps): Effects {
  const masters = cluster.masters.flatMap(({ process: { name }, local }, i) =>
    local ? { name, local, client: cluster.clients[i]?.client } : [],
  )
  if (masters.length === 0) return {}
  return {
    localStoreFails(random) {
      const { name, local } = random.pick(masters)
      const fault = random.pick(['isStalled', 'isStalled', 'isCrashing', 'isDiskLow', 'isCorrupt'] as const)
      world.trace.line(name, `has a fault in its local store: ${fault}`)
      local[fault] = true
      local.wasHit ||= fault !== 'isStalled'
      if (fault !== 'isCorrupt')
        world.scheduler.after(random.between(100, 1_500), undefined, () => (local[fault] = false))
    },
    clientLosesWitnesses(random) {
      const { name, client } = random.pick(masters)
      if (client === undefined || cluster.monitor.records().length === 0) return
      world.trace.line(name, 'has a node without witnesses or old proofs')
      client.faults.servesNoState = true
      world.scheduler.after(
        random.between(500, 4_000),
        undefined,
        () => (client.faults.servesNoState = false),
      )
    },
  }
}

/** Faults in what the nodes offer for blocks without rules. They hit one node or all of them. */
function sourceFaults({ world, consensus, cluster }: Deps): Effects {
  const clients = cluster.clients.flatMap(({ process: { name }, client: { offer } }) =>
    offer ? { name, offer } : [],
  )
  if (clients.length === 0) return {}
  const drawClients = (random: Prng) => (random.chance(0.6) ? clients : [random.pick(clients)])
  return {
    sourcesWithheld(random) {
      if (consensus.canonical().head.forked === undefined || clients.some(({ offer }) => offer.isWithheld))
        return
      const ms = random.between(500, 3_500)
      for (const { name, offer } of drawClients(random)) {
        world.trace.line(name, `offers no source for ${ms} ms`)
        offer.isWithheld = true
        world.scheduler.after(ms, undefined, () => (offer.isWithheld = false))
      }
    },
    clientLies(random) {
      if (clients.some(({ offer }) => offer.lie !== undefined)) return
      const lie = random.pick(LIES)
      const ms = random.between(200, 1_200)
      for (const { name, offer } of drawClients(random)) {
        world.trace.line(name, `lies for ${ms} ms: ${lie}`)
        offer.lie = lie
        world.scheduler.after(ms, undefined, () => (offer.lie = undefined))
      }
    },
  }
}

function healAll({ network, cluster }: Deps): void {
  network.healAll()
  cluster.store.partitioned.clear()
  network.setLatency(LATENCY_MS)
  Object.assign(cluster.feedDisk.faults, {
    opMs: { min: 0.01, max: 0.2 },
    full: false,
    failSync: 0,
    failWrite: 0,
  })
  for (const { faults } of [...cluster.masters, ...cluster.replicas])
    Object.assign(faults, { killAtCommit: 0, killInSwitch: 0, full: false })
  for (const replica of cluster.replicas) repair(replica)
  for (const { local } of cluster.masters)
    if (local) Object.assign(local, { isDiskLow: false, isCrashing: false, isStalled: false })
  for (const { client } of cluster.clients)
    Object.assign(client.faults, {
      importDelayMs: { min: 1, max: 30 },
      responseDelayMs: { min: 0.1, max: 1 },
      dropNotificationChance: 0,
      servesNoState: false,
    })
  for (const process of cluster.processes) {
    process.setClock(1, 0)
    process.resume()
    process.start()
  }
}
