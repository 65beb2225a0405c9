/**
 * Runs the cluster simulation for one seed.
 *
 * In the fault phase, faults are injected, users send requests, and the checkers test safety. In the recovery
 * phase all faults are healed, and a single branch grows by a few blocks and stops. Every replica and gateway
 * must then reach the nodes' head within a bounded time. Finally, all data that should be
 * identical is compared. The first violation ends the run.
 */
import { CALLER_SILENCE_MS_MAX } from '#cluster/net/heartbeat.ts'
import { type BlockBuilder, createBlockBuilder } from '#sim/client/block-builder.ts'
import {
  Consensus,
  type ConsensusOptions,
  DEEP,
  describe,
  SHORT_HISTORY,
  SHALLOW,
} from '#sim/client/consensus.ts'
import { createGenesis } from '#sim/client/genesis.ts'
import { type Cluster, createCluster } from '#sim/cluster/cluster.ts'
import { drawDishonesty } from '#sim/fault/dishonest-master.ts'
import { createFaultPlan } from '#sim/fault/plan.ts'
import { probabilitiesOf } from '#sim/fault/probabilities.ts'
import { ForkPlan } from '#sim/fault/unknown-fork.ts'
import { createMaintenanceMonitor } from '#sim/checker/exclusive-maintenance.ts'
import { createNetwork, type Network } from '#sim/net/network.ts'
import { operatorProgram } from '#sim/user/operator.ts'
import { type UserDeps, userProgram } from '#sim/user/user.ts'
import { SimProcess } from '#sim/world/process.ts'
import type { Violation } from '#sim/world/violation.ts'
import { createWorld, type World } from '#sim/world/world.ts'
import { createCheckers } from './checkers.ts'
import { findUnconverged, hasNonCanonicalHead } from './convergence.ts'
import { createHosts, type OutageSummary } from './hosts.ts'
import {
  drawBlocksBefore,
  drawLocalStores,
  drawSharedProcesses,
  drawSizes,
  drawTries,
  faultsMsOf,
  followsNode,
  requestTimeoutMsOf,
  type ScenarioOptions,
} from './options.ts'
import { createZones, type ReadSummary } from './zones.ts'
import { createStatusScenario } from './status.ts'

/**
 * Drives the simulation by calling `turn` until it returns false. The promises of each turn must settle
 * before the next call.
 */
export type Driver = (turn: () => boolean) => Promise<void>

export interface SeedRun {
  readonly seed: number
  readonly violation: Violation | undefined
  readonly trace: readonly string[]
  readonly turns: number
  readonly virtualMs: number
  readonly blocks: number
  readonly responses: number
  /** Number of results for state that was fetched on demand. */
  readonly onDemandReads: number
  /** Number of blocks that masters proved on a local store. */
  readonly localBlocks: number
  /** Number of frames without rules that masters proved. */
  readonly framesWithoutRules: number
  /** Number of frames that ended a gap. */
  readonly healedGaps: number
  /** Number of completed maintenance windows. */
  readonly maintenances: number
  /** Set in the `zones` scenario. */
  readonly reads: ReadSummary | undefined
  /** Set in the `hosts` scenario. */
  readonly outage: OutageSummary | undefined
}

/** Number and interval of the blocks in the recovery phase. */
const HEALED_BLOCKS = 3
const HEALED_BLOCK_MS = 200
const GROWTH_MS_MAX = 10_000
/** Time allowed for all processes to reach the last block. It exceeds any role's backoff plus one retry. */
const CONVERGE_MS_MAX = 20_000
/** Time allowed for remaining work to finish, such as request deadlines and history pruning. */
const DRAIN_MS = { min: 200, max: 1_500 }
/** A server keeps the connection of a caller that has vanished, and a caller waits for its response. */
const HOSTS_DRAIN_MS_MAX = CALLER_SILENCE_MS_MAX + 5_000
const SAMPLE_MS = 120
const STEP_MS = 50
const AUDIT_MS_MAX = 500
const AUDIT_STEP_MS = 10
/** Length of the final period, in which every user request must succeed. */
const LIVENESS_CHECK_MS = 300

/**
 * State history of the replicas, in blocks: deeper than any reorg, but short enough that history is pruned.
 */
const HORIZON_BLOCKS = 9
const HORIZON_BLOCKS_DEEP = 70
/** In `hosts`, so that there are finalized blocks to read from the start. */
const HOSTS_INITIAL_BLOCKS = 8

/** Block builders are shared by all runs in this process, which is safe because blocks are immutable. */
let sharedBuilder: BlockBuilder | undefined

export async function runSeed(
  seed: number,
  options: ScenarioOptions,
  parts: { readonly drive: Driver; readonly verbosity: 'short' | 'full' },
): Promise<SeedRun> {
  const world = createWorld(seed, parts.verbosity)
  const simulation = createSimulation(options, world)
  const { consensus, cluster, checkers, faults, users, operators, zones, hosts } = simulation
  const runner = createRunner(world, parts.drive)
  const sample = (): void => {
    checkers.onSample()
    hosts?.onSample()
    world.scheduler.after(SAMPLE_MS, undefined, sample)
  }

  world.trace.line('world', simulation.summary)
  cluster.start()
  for (const user of [...users, ...operators.processes, ...(zones?.callers ?? [])]) user.start()
  consensus.start()
  faults.start()
  sample()
  await (hosts?.run(runner) ?? runner.runUntil(faultsMsOf(options)))
  for (const caller of (zones ?? hosts)?.callers ?? []) caller.stop()
  if (world.violation() === undefined) await recover(simulation, runner)
  return {
    seed,
    violation: world.violation(),
    trace: world.trace.lines(),
    turns: world.scheduler.turns(),
    virtualMs: world.scheduler.nowMs(),
    blocks: consensus.canonical().head.number,
    responses: checkers.responses(),
    onDemandReads: checkers.onDemandReads(),
    localBlocks: checkers.localBlocks(),
    framesWithoutRules: checkers.framesWithoutRules(),
    healedGaps: checkers.healedGaps(),
    maintenances: operators.maintenance.count(),
    reads: zones?.summary(),
    outage: hosts?.summary(),
  }
}

type Simulation = ReturnType<typeof createSimulation>

/** Draws the scenario's parameters, and creates its processes, checkers and faults without starting them. */
export function createSimulation(options: ScenarioOptions, world: World) {
  const sizes = drawSizes(options, world.random.child('sizes'))
  const tries = drawTries(options, sizes, world.random.child('tries'))
  const blocksBefore = drawBlocksBefore(options, tries, world.random.child('attaching'))
  const isAttached = blocksBefore !== undefined
  const dishonesty =
    options.scenario === 'dishonest-master'
      ? drawDishonesty(sizes.masters, blocksBefore, world.random.child('lying'))
      : undefined
  const forkPlan =
    options.scenario === 'unknown-forks' || options.scenario === 'gaps'
      ? new ForkPlan({ ...sizes, blocksBefore: blocksBefore ?? 0 }, world.random.child('fork'), {
          isForGaps: options.scenario === 'gaps',
        })
      : undefined
  const builder = (sharedBuilder ??= createBlockBuilder(createGenesis()))
  builder.trimCache()
  const probabilities = probabilitiesOf(options.scenario, world.random.child('scenario'))
  const network = createNetwork(world)
  const hasHosts = ['hosts', 'status'].includes(options.scenario)
  const hasZones = options.scenario === 'zones' || hasHosts
  const hasStalls = options.scenario === 'stalls'
  const losesPower = options.scenario === 'power' || (options.scenario === 'gaps' && world.seed % 2 === 1)
  const isDeep = options.scenario === 'deep-reorgs'
  const consensus = new Consensus(
    {
      blockMs: sizes.blockMs,
      sharesTimestamps: sizes.sharesTimestamps,
      clients: sizes.masters,
      reorg: probabilities.reorg,
      split: probabilities.split,
      missed: 0.1,
      finalize: 0.3,
      depths: depthsOf(options, blocksBefore),
      fork: forkPlan?.fork,
    },
    builder,
    world,
  )
  const horizonBlocks = isDeep || hasHosts || losesPower ? HORIZON_BLOCKS_DEEP : HORIZON_BLOCKS
  const drawGatewayCount = (): number => {
    if (options.scenario === 'gateways' || hasZones) return 3
    if (hasStalls || options.scenario === 'power') return world.random.child('gateways').pick([1, 3])
    return 1
  }
  const cluster = createCluster(
    {
      ...sizes,
      tries,
      offers: forkPlan?.offers,
      localStores: isAttached ? drawLocalStores(options, sizes, world.random.child('local stores')) : [],
      horizonBlocks,
      isAttached,
      dropsBlocks: options.scenario === 'dropped-blocks',
      requestTimeMaxMs: requestTimeoutMsOf(options),
      dishonesty,
      gateways: drawGatewayCount(),
      // The runs with zones are long, and each worker adds the statuses of all members.
      gatewayWorkers: hasZones ? 1 : world.random.child('gateway workers').between(1, 2),
      sharesProcesses: drawSharedProcesses(options, world.random.child('shared processes')),
      losesPower,
      followNode: followsNode(options.scenario) && !(losesPower && world.seed % 3 === 0) ? 'auto' : 'never',
      isProduction: hasZones,
    },
    { world, network, consensus, builder },
  )
  const checkers = createCheckers({ world, network, consensus, cluster }, builder.genesis, {
    ...options,
    forkPlan,
  })
  const faults = createFaultPlan(probabilities, { world, network, cluster, consensus, forkPlan })
  const thinkMs = { min: 20, max: hasHosts || hasStalls || losesPower ? 600 : 200 }
  const timeoutMs = hasStalls ? requestTimeoutMsOf(options) : undefined
  const users = createUsers(options.users, {
    world,
    network,
    consensus,
    cluster,
    checkers,
    thinkMs,
    timeoutMs,
  })
  const operators = createOperators(options, { world, network, cluster })
  const callerDeps = { world, network, consensus, cluster, onExchange: checkers.onExchange }
  const zones = options.scenario === 'zones' ? createZones(options, callerDeps) : undefined
  const hosts = hasHosts
    ? (options.scenario === 'status' ? createStatusScenario : createHosts)(options, callerDeps)
    : undefined
  const summary = `${options.scenario}, ${sizes.masters} masters, ${sizes.replicas} replicas, a block every ${sizes.blockMs} ms${tries === undefined ? '' : ', state tries'}${isAttached ? `, attached to nodes with ${blocksBefore} blocks` : ''}${forkPlan?.describe() ?? ''}`
  return { world, network, consensus, cluster, checkers, faults, users, operators, zones, hosts, summary }
}

function depthsOf(
  { scenario }: ScenarioOptions,
  blocksBefore: number | undefined,
): ConsensusOptions['depths'] {
  if (blocksBefore !== undefined) return { ...SHORT_HISTORY, initialBlocks: blocksBefore }
  if (scenario === 'hosts' || scenario === 'status')
    return { ...SHORT_HISTORY, initialBlocks: HOSTS_INITIAL_BLOCKS }
  return scenario === 'deep-reorgs' ? DEEP : SHALLOW
}

interface ActorDeps {
  readonly world: World
  readonly network: Network
  readonly cluster: Cluster
}

function createUsers(
  count: number,
  deps: ActorDeps &
    Pick<UserDeps, 'thinkMs' | 'timeoutMs'> & {
      readonly consensus: Consensus
      readonly checkers: ReturnType<typeof createCheckers>
    },
): SimProcess[] {
  const { world, network, consensus, cluster, checkers } = deps
  const { isAttached } = cluster
  const hasFork = cluster.clients.some(({ client }) => client.offer !== undefined)
  return Array.from(
    { length: count },
    (_, i) =>
      new SimProcess(
        `user-${i}`,
        world,
        userProgram({
          network,
          gateways: cluster.gateways.map(({ name }) => name),
          block: consensus.block,
          newest: () => consensus.canonical().head,
          nowMs: () => world.scheduler.nowMs(),
          onExchange: checkers.onExchange,
          thinkMs: deps.thinkMs,
          timeoutMs: deps.timeoutMs,
          requestsCode: isAttached,
          requestsCalls: hasFork,
          // A gateway passes on the proofs of a node that lies.
          requestsProofs: (isAttached && !hasFork) || cluster.replicas.every(({ trie }) => trie),
        }),
      ),
  )
}

/** Creates the operators that open maintenance windows, if the scenario has any. */
function createOperators(options: ScenarioOptions, { world, network, cluster }: ActorDeps) {
  let isOver = false
  const maintenance = createMaintenanceMonitor(world, cluster.monitor)
  const processes = (options.scenario === 'maintenance' ? cluster.masters : []).map((master, i) => {
    const client = (cluster.clients[i] as (typeof cluster.clients)[number]).process
    const program = operatorProgram({
      network,
      master: master.process.name,
      monitor: maintenance,
      isOver: () => isOver,
      stall: () => client.pause(),
      resume: () => client.resume(),
    })
    return new SimProcess(`operator-${i}`, world, program)
  })
  return {
    processes,
    maintenance,
    /** Stops the operators from opening further maintenance windows. */
    finish: () => void (isOver = true),
  }
}

/** Creates the functions that advance virtual time. They stop at the first violation. */
export function createRunner(world: World, drive: Driver) {
  const runUntil = async (untilMs: number): Promise<void> => {
    try {
      await drive(() => world.violation() === undefined && world.scheduler.turn(untilMs))
    } catch (error) {
      // An uncaught exception would have ended a real process.
      world.violate(
        'bug',
        `uncaught: ${error instanceof Error ? (error.stack ?? error.message) : String(error)}`,
      )
    }
  }
  /**
   * Advances the simulation in steps while `shouldContinue` holds, starting at `fromMs` and for at most
   * `maxMs`.
   */
  async function runWhile(
    shouldContinue: () => boolean,
    fromMs: number,
    maxMs: number,
    stepMs = STEP_MS,
  ): Promise<void> {
    for (let atMs = fromMs; shouldContinue() && world.violation() === undefined && atMs < fromMs + maxMs;) {
      atMs += stepMs
      await runUntil(atMs)
    }
  }
  return { runUntil, runWhile }
}

/** Runs the recovery phase: heals all faults, waits for convergence, and runs the final checks. */
async function recover(simulation: Simulation, runner: ReturnType<typeof createRunner>): Promise<void> {
  const { world, consensus, cluster, checkers, faults, users, operators } = simulation
  faults.heal()
  operators.finish()
  consensus.settle(HEALED_BLOCK_MS)
  const highest = consensus.highest()
  const healedMs = world.scheduler.nowMs() + HEALED_BLOCKS * HEALED_BLOCK_MS
  await runner.runUntil(healedMs)
  // The chain must reach the highest announced block, because requests for a higher block get a retryable
  // error.
  const isLow = (): boolean => consensus.canonical().head.number < highest
  await runner.runWhile(
    () => isLow() || (cluster.isAttached && hasNonCanonicalHead(cluster, consensus)),
    healedMs,
    GROWTH_MS_MAX,
  )
  if (cluster.dishonesty) {
    // Masters can differ only about a block that arrives while they all follow their nodes.
    const isAnyMissing = (): boolean =>
      cluster
        .runningGateway(0)
        ?.status()
        .masters.some(({ client }) => client === 'unlinked') ?? true
    await runner.runWhile(isAnyMissing, world.scheduler.nowMs(), GROWTH_MS_MAX)
    await runner.runUntil(world.scheduler.nowMs() + 2 * HEALED_BLOCK_MS)
  }
  consensus.stop()
  const stopMs = world.scheduler.nowMs()
  let unconverged: string | undefined
  await runner.runWhile(
    () => (unconverged = findUnconverged(cluster, consensus)) !== undefined,
    stopMs,
    CONVERGE_MS_MAX,
  )
  if (unconverged !== undefined)
    world.violate('live', `${unconverged}; the chain is at ${describe(consensus.canonical().head)}`)
  let stalled: string | undefined
  await runner.runWhile(
    () => (stalled = operators.maintenance.pendingWork()) !== undefined,
    world.scheduler.nowMs(),
    CONVERGE_MS_MAX,
  )
  if (stalled !== undefined) world.violate('P6', stalled)
  for (const operator of operators.processes) operator.stop()
  checkers.requireResponses()
  await runner.runUntil(world.scheduler.nowMs() + LIVENESS_CHECK_MS)
  for (const user of users) user.stop()
  const drainMs = world.scheduler.nowMs() + DRAIN_MS.min
  await runner.runUntil(drainMs)
  await runner.runWhile(
    () => checkers.hasPendingWork(),
    drainMs,
    simulation.hosts ? HOSTS_DRAIN_MS_MAX : DRAIN_MS.max,
  )
  // Masters keep sending heartbeats, so the auditor needs time to read the last acknowledged records.
  await runner.runWhile(
    () => !cluster.monitor.isAuditorCaughtUp(),
    world.scheduler.nowMs(),
    AUDIT_MS_MAX,
    AUDIT_STEP_MS,
  )
  if (world.violation() === undefined) checkers.onEnd()
}
