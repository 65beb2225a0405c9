/**
 * The setups ("worlds") of the head switch simulation: random walks over the bare state machines, and a
 * group of two to four gateways that must recover from injected faults.
 */
import type { Prng } from '#base/lib/prng.ts'
import type { Driver } from '#sim/scenario/run-seed.ts'
import type { World } from '#sim/world/world.ts'
import { walkAuthority, walkHeadSwitch } from './explore.ts'
import { LEASE_MS, GroupHarness, type HarnessGateway, VOTER_TIMEOUT_MS } from './harness.ts'

const FAULTS_MS = 4 * LEASE_MS
const RECOVERY_MS_MAX = 40 * LEASE_MS
const REQUEST_INTERVAL_MS = 40

export const HEAD_SWITCH_WORLDS = {
  machines: async (world: World) => walkHeadSwitch(world),
  authority: async (world: World) => walkAuthority(world),
  gateways: (world: World, drive: Driver) => runGateways(world, drive, 'any'),
  restarts: (world: World, drive: Driver) => runGateways(world, drive, 'restarts'),
  replacements: (world: World, drive: Driver) => runGateways(world, drive, 'replacements'),
}

/**
 * With `restarts`, most faults stop or kill a gateway, and each gateway loses the control store for most of the run.
 * With `replacements`, all gateways are replaced under new names, and some of the new ones have `--voter-timeout`. The
 * old ones are dead, so P3 must hold.
 */
async function runGateways(
  world: World,
  drive: Driver,
  mix: 'any' | 'restarts' | 'replacements',
): Promise<Readonly<Record<string, number>>> {
  const { random, scheduler } = world
  const harness = new GroupHarness(world, { gateways: random.pick([2, 3, 3, 4]) })
  harness.store.isCompacted = world.random.child('compaction').chance(0.5)
  const every = (ms: number, work: () => unknown): void =>
    void scheduler.after(2 * ms * random.unit(), undefined, () => {
      work()
      every(ms, work)
    })
  for (let feeds = random.between(1, 2); feeds > 0; feeds--) harness.addFeed()
  for (const gateway of harness.gateways) {
    gateway.settings = { leaseDurationMs: random.chance(0.1) ? 2 * LEASE_MS : LEASE_MS }
    if (random.chance(0.1)) gateway.disk = undefined
    else if (gateway.disk) gateway.disk.faults.opMs = { min: 0.01, max: random.pick([0.2, 10]) }
    gateway.process.setClock(random.pick([1, 1.049]), 0)
    gateway.process.start()
  }
  every(random.pick([50, 120]), () => harness.produceBlock())
  every(REQUEST_INTERVAL_MS, () => harness.request(random.pick(harness.gateways)))
  const faultsMs = mix === 'any' ? FAULTS_MS : 5 * FAULTS_MS
  for (const { process } of mix === 'restarts' ? harness.gateways : []) {
    const { partitioned } = harness.store
    scheduler.after(LEASE_MS * (1 + random.unit()), undefined, () => partitioned.add(process.name))
    scheduler.after(faultsMs * (0.4 + random.unit()), undefined, () => partitioned.delete(process.name))
  }
  const faults = random.between(3, 9)
  let left = faults
  /**
   * Each gateway must eventually serve a block above this number, the chain's head when the last fault ended.
   */
  let healedAt = Infinity
  const heal = (): void => {
    if (--left === 0) healedAt = harness.chain.headAt(0).head.number
  }
  for (const [i, gateway] of mix === 'replacements' ? harness.gateways.entries() : []) {
    const voterTimeoutMs =
      i === 0 ? VOTER_TIMEOUT_MS : random.pick([undefined, VOTER_TIMEOUT_MS, 2 * VOTER_TIMEOUT_MS])
    left++
    scheduler.after(FAULTS_MS + random.pick([0, 0, LEASE_MS]) * random.unit(), undefined, () => {
      harness.replace(gateway, { voterTimeoutMs })
      heal()
    })
  }
  for (let i = 0; i < faults; i++)
    scheduler.after(random.unit() * faultsMs, undefined, () => {
      const end = injectFault(harness, world, mix === 'restarts' && random.chance(0.7) ? /^(kill|stop)/ : /./)
      scheduler.after(random.pick([0.3, 1.5, 3]) * LEASE_MS * random.unit(), undefined, () => {
        end()
        heal()
      })
    })
  const behind = new Set(harness.gateways)
  every(REQUEST_INTERVAL_MS, () => {
    for (const gateway of left === 0 ? behind : [])
      void harness.request(gateway).then((at) => at && at.head.number > healedAt && behind.delete(gateway))
  })
  await drive(() => {
    harness.checkInvariants()
    return world.violation() === undefined && behind.size > 0 && scheduler.turn(faultsMs + RECOVERY_MS_MAX)
  })
  for (const { process } of behind)
    world.violate('live', `${process.name} did not resume following the chain`)
  return {
    ...harness.counts,
    faults,
    terms: Math.max(...harness.gateways.map(({ group }) => group?.status().term ?? 0)),
  }
}

type FaultActions = readonly [begin: () => unknown, end?: () => unknown]

/** Injects one random fault, and returns the function that heals it. */
function injectFault(harness: GroupHarness, { random, trace }: World, names: RegExp): () => unknown {
  const victim = (random.chance(0.5) ? harness.coordinator() : undefined) ?? random.pick(harness.gateways)
  const faults = { ...processFaults(harness, victim, random), ...networkFaults(harness, victim, random) }
  const [name, [begin, end = () => {}]] = random.pick(
    Object.entries(faults).filter(([one]) => names.test(one)),
  )
  trace.line('fault', `${name} at ${victim.process.name}`)
  begin()
  return end
}

function processFaults(
  harness: GroupHarness,
  victim: HarnessGateway,
  random: Prng,
): Record<string, FaultActions> {
  const { process } = victim
  const all = harness.gateways.map((gateway) => gateway.process)
  const feed =
    harness.feeds.find(({ name }) => name === harness.lastServed?.feed) ?? random.pick(harness.feeds)
  const pickWorker = () => victim.workers[random.between(0, 1)]
  return {
    kill: [() => process.kill('is killed'), () => process.start()],
    stop: [() => process.stop(), () => process.start()],
    'stop of all': [() => all.forEach((one) => one.stop()), () => all.forEach((one) => one.start())],
    'power cut': [() => [process.kill('loses power'), victim.disk?.crash()], () => process.start()],
    pause: [() => process.pause(), () => process.resume()],
    'stalled main thread': [() => victim.main?.stall(3 * LEASE_MS * random.unit())],
    'stalled worker': [() => pickWorker()?.thread.stall(3 * LEASE_MS * random.unit())],
    'restarted worker': [() => pickWorker()?.restart()],
    blackout: [() => all.forEach((one) => one.kill('is killed')), () => all.forEach((one) => one.start())],
    'clock jump': [() => process.setClock(process.clockSkew().rate, random.between(-1e6, 1e6))],
    'lagging replicas': [() => (victim.isLagging = true), () => (victim.isLagging = false)],
    'lost replicas': [() => victim.lost.add(feed), () => victim.lost.delete(feed)],
    'dead masters': [() => (feed.isStopped = true), () => (feed.isStopped = false)],
    switch: [() => harness.requestFeedSwitch({ generation: feed === harness.feeds[0] ? 2 : 1 })],
  }
}

function networkFaults(
  { network, store, gateways }: GroupHarness,
  { process: { name }, refuses }: HarnessGateway,
  random: Prng,
): Record<string, FaultActions> {
  const names = gateways.map(({ process }) => process.name)
  const cut = (others: readonly string[], fromStore: readonly string[]): FaultActions => [
    () => [
      others.map((other) => network.cut(name, other)),
      fromStore.map((one) => store.partitioned.add(one)),
    ],
    () => [
      others.map((other) => network.heal(name, other)),
      fromStore.map((one) => store.partitioned.delete(one)),
    ],
  ]
  return {
    partition: cut(
      names.filter(() => random.chance(0.7)),
      [],
    ),
    isolation: cut(names, [name]),
    'no store': cut([], random.pick([[name], names])),
    'only it reaches the store': cut(
      names,
      names.filter((other) => other !== name),
    ),
    'closed port': [
      () => [names.map((other) => refuses.add(other)), network.resetOne(random.between(0, 999))],
      () => refuses.clear(),
    ],
    'lost connection': [() => network.resetOne(random.between(0, 999))],
    'slow network': [
      () => network.setLatency({ min: 1, max: 60 }),
      () => network.setLatency({ min: 0.1, max: 1 }),
    ],
    'slow store': [() => (store.delayMsMax = 60), () => (store.delayMsMax = 2)],
  }
}
