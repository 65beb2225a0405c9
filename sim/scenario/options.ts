/**
 * Options of a simulation run: the size of the cluster and the duration of its faults. Unspecified options
 * are drawn from the seed, so that the seed alone replays a run exactly.
 */
import type { Prng } from '#base/lib/prng.ts'
import { type Rhythm, type RhythmName, RHYTHMS } from '#sim/client/rhythm.ts'
import type { ScenarioName } from '#sim/fault/probabilities.ts'

export interface ScenarioOptions {
  readonly scenario: ScenarioName
  readonly masters: number | undefined
  readonly replicas: number | undefined
  /** Block time in milliseconds. */
  readonly blockMs?: number | undefined
  /** The block time and the timestamps of a real chain. */
  readonly rhythm?: RhythmName | undefined
  readonly users: number
  /** Duration of the fault injection phase, in simulated time. */
  readonly faultsMs: number
  /** In `zones` and `hosts`: the round trip between two zones. */
  readonly roundTripMs?: number | undefined
  /** In `zones`: the packet loss between two hosts. */
  readonly lossPercent?: number | undefined
  /** In `zones`: the load on the first zone's gateway. */
  readonly readsPerSecond?: number | undefined
  /** In `hosts`: a key of `HOST_FAULTS`. In `status`: one of `STATUS_FAULTS`. */
  readonly fault?: string | undefined
}

export const defaultOptions: ScenarioOptions = {
  scenario: 'mixed',
  masters: undefined,
  replicas: undefined,
  users: 2,
  faultsMs: 2_200,
}

export interface Sizes extends Rhythm {
  readonly masters: number
  readonly replicas: number
  readonly heartbeatMs: number
  /** RPC threads of each replica. */
  readonly streams: number
  /**
   * Maximum bytes of a frame in one record. Some runs use a small value, so that frames are split into parts.
   */
  readonly partBytesMax: number
}

/** Which stores of a cluster keep a state trie. */
export interface Tries {
  readonly replicas: readonly boolean[]
}

/** The fraction of runs that have state tries, by scenario. */
const TRIES_CHANCE: Partial<Record<ScenarioName, number>> = {
  tries: 1,
  mixed: 0.2,
  power: 0.2,
  'deep-reorgs': 0.25,
  'unknown-forks': 0.2,
}

/**
 * In half of the runs with tries every replica has one, and users request proofs. In the other half only some
 * have one. Undefined: no replica keeps a trie.
 */
export function drawTries(
  { scenario }: ScenarioOptions,
  { replicas }: Sizes,
  random: Prng,
): Tries | undefined {
  if (!random.chance(TRIES_CHANCE[scenario] ?? 0)) return undefined
  const all = random.chance(0.5)
  const drawn = (count: number): boolean[] => Array.from({ length: count }, () => random.chance(0.5))
  return { replicas: drawn(replicas).map((kept, i) => all || i === 0 || kept) }
}

/** Share of the runs that attach to running nodes. These prune the states that a reorg of depth 64 needs. */
const ATTACHED_CHANCE: Partial<Record<ScenarioName, number>> = {
  attached: 1,
  'local-proving': 1,
  gaps: 1,
  'dropped-blocks': 1,
  'dishonest-master': 0.3,
  'deep-reorgs': 0,
  'unknown-forks': 0.7,
  zones: 0,
  hosts: 0,
  status: 0,
}
const DEFAULT_ATTACHED_CHANCE = 0.5
/** Maximum number of blocks that nodes have before a cluster attaches to them. */
const BLOCKS_BEFORE_MAX = 20

/** Returns undefined if the cluster starts at genesis. Only then can its stores keep a state trie. */
export function drawBlocksBefore(
  { scenario }: ScenarioOptions,
  tries: Tries | undefined,
  random: Prng,
): number | undefined {
  const isAttached = random.chance(ATTACHED_CHANCE[scenario] ?? DEFAULT_ATTACHED_CHANCE)
  const blocks = random.between(0, BLOCKS_BEFORE_MAX)
  return isAttached && tries === undefined ? blocks : undefined
}

/** Returns which masters of an attached cluster keep a local store. Clusters mix both kinds of master. */
export function drawLocalStores({ scenario }: ScenarioOptions, { masters }: Sizes, random: Prng): boolean[] {
  const isOwnScenario = scenario === 'local-proving' || scenario === 'gaps'
  const isMixed =
    scenario === 'power' ||
    scenario === 'dishonest-master' ||
    (scenario === 'unknown-forks' && random.chance(0.3))
  if (!isOwnScenario && !isMixed) return []
  return Array.from(
    { length: masters },
    (_, i) => random.chance(scenario === 'gaps' ? 0.85 : 0.5) || (isOwnScenario && i === 0),
  )
}

/** The scenarios whose faults suit a gateway and a replica in one process. The others single out either role. */
const SHARING_SCENARIOS: readonly ScenarioName[] = [
  'mixed',
  'gateways',
  'crashes',
  'reorgs',
  'lagging',
  'attached',
]

/** Returns whether gateways run in the processes of the replicas. */
export function drawSharedProcesses({ scenario }: ScenarioOptions, random: Prng): boolean {
  return SHARING_SCENARIOS.includes(scenario) && random.chance(0.5)
}

/** Scenarios whose first phase is longer, to fit several maintenances, pauses or stalls in a row. */
const FAULTS_MS_MIN: Partial<Record<ScenarioName, number>> = {
  maintenance: 12_000,
  'paused-masters': 5_000,
  'dishonest-master': 4_000,
  'faulty-replicas': 6_000,
  'dropped-blocks': 6_000,
  'replica-outage': 6_000,
  stalls: 32_000,
  power: 20_000,
  throttled: 6_000,
  'local-proving': 8_000,
  'unknown-forks': 5_000,
  gaps: 8_000,
  zones: 18_000,
}

/**
 * Returns the duration of the fault phase: the requested one, or the scenario's minimum if that is longer.
 */
export function faultsMsOf({ scenario, faultsMs }: ScenarioOptions): number {
  return Math.max(faultsMs, FAULTS_MS_MIN[scenario] ?? 0)
}

/** The scenarios in which no request may fail need a timeout that outlasts their longest wait. */
const REQUEST_TIMEOUT_MS: Partial<Record<ScenarioName, number>> = {
  'replica-outage': 4_500,
  stalls: 10_000,
  // Until it has measured the block time, a replica defers a shorter branch for 2 s. A request may be held for a sixth
  // longer, as on mainnet with the default timeout (24 s and 28 s).
  'dropped-blocks': 3_100,
}

/** Returns the gateways' request timeout in a scenario. */
export function requestTimeoutMsOf({ scenario }: ScenarioOptions): number {
  return REQUEST_TIMEOUT_MS[scenario] ?? 2_000
}

/**
 * Block times for the maintenance scenario, in which the length of a maintenance window does not depend on
 * the block time.
 */
const MAINTENANCE_BLOCK_MS = [250, 2_000, 12_000]

/** Minimum number of masters, by scenario. */
const MASTERS_MIN: Partial<Record<ScenarioName, number>> = {
  maintenance: 2,
  'paused-masters': 2,
  'dishonest-master': 2,
}

const ZONES_SIZES = { masters: 2, replicas: 3, blockMs: 2_000, heartbeatMs: 1_000 }

/** Draws the sizes that the options leave unspecified: 1 to 3 masters and 1 to 3 replicas. */
export function drawSizes(options: ScenarioOptions, random: Prng): Sizes {
  const { scenario, masters, replicas, blockMs, rhythm } = options
  const drawn = { masters: random.between(1, 3), replicas: random.between(1, 3) }
  const isMaintenance = scenario === 'maintenance'
  const sizes = {
    masters: masters ?? Math.max(MASTERS_MIN[scenario] ?? 1, drawn.masters),
    // One may be wrong while another one is stalled.
    replicas: replicas ?? (scenario === 'faulty-replicas' ? 3 : drawn.replicas),
    blockMs: random.pick([170, 280, 450]),
    heartbeatMs: random.pick([230, 560]),
    streams: random.between(1, 2),
    partBytesMax: random.pick([600, 1_100, 900_000]),
  }
  if (['zones', 'hosts', 'status'].includes(scenario)) Object.assign(sizes, ZONES_SIZES)
  if (scenario === 'status') sizes.streams = 1 // its runs are long
  // The nodes must keep the state of the served head until it follows them.
  if (scenario === 'stalls') sizes.blockMs = 1_200
  if (scenario === 'power') sizes.blockMs *= 3
  if (scenario === 'gaps') Object.assign(sizes, { blockMs: 240, heartbeatMs: 560, replicas: replicas ?? 1 })
  const paced = isMaintenance ? { ...sizes, blockMs: random.pick(MAINTENANCE_BLOCK_MS) } : sizes
  if (rhythm !== undefined) return { ...paced, ...RHYTHMS[rhythm] }
  return blockMs === undefined ? paced : { ...paced, blockMs }
}

/** Returns true if the gateways of a scenario follow the node when the pipeline stalls. */
export function followsNode(scenario: ScenarioName): boolean {
  return scenario === 'stalls' || scenario === 'status' || scenario === 'power'
}
