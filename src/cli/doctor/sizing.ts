/**
 * Forecasts the disk space, the feed's volume and the cores that following a chain takes, from its average
 * block (docs/production/requirements.md#your-own-chain). Serving requests comes on top.
 */
import { parseHorizon } from '#base/lib/units.ts'
import { assert } from '#base/lib/assert.ts'
import { HEARTBEAT_MS } from '#master/options.ts'
import type { ProverName } from '#master/prove/prover.ts'
import { DEFAULT_BLOCK_DAYS, defaultBlockBytesMax } from '#replica/backfill/options.ts'
import { replicaOptions } from '#replica/rpc/options.ts'
import { formatDuration, formatSize } from '#service/snapshot/progress.ts'
import { estimateStore } from '#store/size-estimate.ts'
import { TRIE_BYTES_PER_LEAF } from '#store/trie/limits.ts'
import { type ChainSample, DAY_SECONDS } from './chain-sample.ts'

/** The size of sealed state history, as a share of its size in a store. From the benchmark `history`. */
export const SEALED_SHARE = 0.4

/**
 * The CPU time of each role for an empty block and for a million gas, in ms, fitted to benchmarks such as `chains`,
 * on cores on which geth imports 140 Mgas/s. A master's depends on whether it executes a block, proves the changes
 * that the node lists, or compares two tries.
 */
const CPU_MS = {
  executingMaster: { block: 50, mgas: 8 },
  listedMaster: { block: 50, mgas: 10.5 },
  comparingMaster: { block: 50, mgas: 12.5 },
  replica: { block: 23, mgas: 2.5 },
  gateway: { block: 15, mgas: 0.8 },
} as const

/** The feed's records besides the frames, in bytes: those of each block, and a master's heartbeat. */
const BLOCK_RECORDS_BYTES = 650
const HEARTBEAT_BYTES = 280

/** What is added to each kind of data, in bytes. A figure that could not be measured is null. */
interface Growth {
  /** A replica's blocks, receipts, logs and their indexes, until `--block-history` is full. */
  readonly blocks: number | null
  /** Its state history, until `--state-history` is full. */
  readonly stateHistory: number | null
  /** Its own rows of the state, until the next snapshot. It is an upper bound. */
  readonly state: number | null
  /** A master's local store: the same rows, and the trie. */
  readonly localStore: number | null
  /** The feed of one master, at each broker. */
  readonly feed: number | null
}

/** The `sizing` of `drover doctor --json`. A figure that could not be measured is null. */
export interface Sizing {
  readonly sampled: ChainSample['sampled']
  readonly blockTimeMs: number | null
  readonly gasPerBlock: number
  readonly bytesPerBlock: Growth
  readonly bytesPerDay: Growth
  /** A replica's disk: the state, 30 days of blocks, and the default state history. */
  readonly replicaBytes: Readonly<Record<'state' | 'blocks' | 'stateHistory', number | null>>
  readonly cores: Readonly<Record<'master' | 'replica' | 'gateway', number>> | null
}

/**
 * Scales the average block to a day, to the default windows and to cores.
 *
 * @param chain.sources the sources that have proven the sampled blocks
 */
export function sizeChain(
  { sampled, blockTimeMs, gas, contents, changes }: ChainSample,
  chain: {
    readonly genesisHash: string
    readonly hasRules: boolean
    readonly sources: readonly ProverName[]
  },
): Sizing {
  // A master sends two heartbeats for each block, and more on a slow chain.
  const heartbeats = Math.max(2, (blockTimeMs ?? 0) / HEARTBEAT_MS)
  const recordBytes = BLOCK_RECORDS_BYTES + heartbeats * HEARTBEAT_BYTES
  const stateHistory = changes && SEALED_SHARE * changes.stateHistory
  const perBlock = {
    blocks: contents?.blocks,
    stateHistory,
    state: changes?.state,
    localStore: changes && changes.state + Math.max(0, changes.leaves) * TRIE_BYTES_PER_LEAF,
    feed: contents && changes && contents.frame + changes.frame + recordBytes,
  }

  const blocksPerDay = blockTimeMs && (1_000 * DAY_SECONDS) / blockTimeMs
  const growthIn = (blocks: number | undefined): Growth => ({
    blocks: times(perBlock.blocks, blocks),
    stateHistory: times(perBlock.stateHistory, blocks),
    state: times(perBlock.state, blocks),
    localStore: times(perBlock.localStore, blocks),
    feed: times(perBlock.feed, blocks),
  })

  const coresOf = ({ block, mgas }: (typeof CPU_MS)[keyof typeof CPU_MS]): number =>
    (block + (mgas * gas) / 1e6) / (blockTimeMs as number)
  const master = CPU_MS[kindOfMaster(chain)]

  return {
    sampled,
    blockTimeMs: blockTimeMs ?? null,
    gasPerBlock: Math.round(gas),
    bytesPerBlock: growthIn(1),
    bytesPerDay: growthIn(blocksPerDay),
    replicaBytes: {
      state: estimateStore(chain.genesisHash).stateBytes || null,
      blocks: growthIn(blocksPerDay && DEFAULT_BLOCK_DAYS * blocksPerDay).blocks,
      stateHistory: stateHistory === undefined ? null : defaultStateHistoryBytes(stateHistory),
    },
    cores: blockTimeMs
      ? { master: coresOf(master), replica: coresOf(CPU_MS.replica), gateway: coresOf(CPU_MS.gateway) }
      : null,
  }
}

/** Returns how a master would prove the chain's blocks. Without rules or a sample, it assumes the dearest way. */
function kindOfMaster({ hasRules, sources }: Parameters<typeof sizeChain>[1]): keyof typeof CPU_MS {
  if (hasRules) return 'executingMaster'

  const comparesTries = sources.length === 0 || sources.includes('walk') || sources.includes('hints')
  return comparesTries ? 'comparingMaster' : 'listedMaster'
}

function times(bytes: number | undefined, blocks: number | undefined): number | null {
  return bytes === undefined || blocks === undefined ? null : Math.round(bytes * blocks)
}

function defaultStateHistoryBytes(bytesPerBlock: number): number {
  const window = parseHorizon(replicaOptions.horizon.default)
  assert(window?.kind === 'blocks', 'the default state history is a number of blocks')
  return Math.min(window.bytes ?? Infinity, Math.round(window.blocks * bytesPerBlock))
}

/**
 * Describes a forecast, with a line for each subject, and says what is missing from it.
 *
 * @param context.roomBytes the free space above the floor on a new replica's volume
 * @param context.ageSeconds the age of the newest sampled block
 */
export function describeSizing(
  sizing: Sizing,
  context: { readonly roomBytes?: number | undefined; readonly ageSeconds: number },
): string {
  const { sampled, blockTimeMs, gasPerBlock, replicaBytes, cores } = sizing
  const { blocks, stateHistory, state, localStore, feed } = cores ? sizing.bytesPerDay : sizing.bytesPerBlock
  const unit = cores ? 'a day' : 'for each block'

  const rhythm = blockTimeMs === null ? ' each' : ` every ${Number((blockTimeMs / 1_000).toPrecision(2))} s`
  const gas = `${(gasPerBlock / 1e6).toFixed(1)} Mgas${rhythm}`
  const lines = [`from a sample of blocks ${sampled.from} to ${sampled.to}, with ${gas}:`]

  const disk = listSizes({
    'the state': replicaBytes.state,
    [`${DEFAULT_BLOCK_DAYS} days of blocks`]: replicaBytes.blocks,
    'the state history': replicaBytes.stateHistory,
  })
  if (disk) lines.push(`A replica's disk: ${disk}.`)
  if (context.roomBytes !== undefined) lines.push(...describeFit(sizing, context.roomBytes))

  const growth = listSizes({ blocks, 'state history': stateHistory, 'state at most': state })
  lines.push(`Its growth ${unit}, until its windows are full: ${growth}.`)
  if (localStore !== null && feed !== null)
    lines.push(
      `The feed grows by ${formatSize(feed)} ${unit}, and a master's local store by up to ${formatSize(localStore)}.`,
    )
  if (cores) {
    const each = Object.entries(cores).map(([role, count]) => `${role} ${Math.max(0.01, count).toFixed(2)}`)
    lines.push(`Cores to follow the chain, before any request: ${each.join(', ')}.`)
  }

  if (context.ageSeconds > DAY_SECONDS)
    lines.push(`These blocks are ${formatDuration(1_000 * context.ageSeconds)} old, so today's may differ.`)

  const missing = [
    replicaBytes.state === null && 'the size of the state, which nodes do not report',
    state === null && 'state changes and the feed, because no recent block with transactions was proven',
    blockTimeMs === null && 'daily figures and cores, because the blocks span too little time',
  ].filter(Boolean)
  if (missing.length > 0) lines.push(`Not measured: ${missing.join('; ')}.`)
  return lines.join('\n')
}

/** Says how many days of blocks a new replica keeps by default, if its volume has no room for all of them. */
function describeFit({ replicaBytes, bytesPerDay }: Sizing, roomBytes: number): string[] {
  if (!bytesPerDay.blocks) return []

  const otherBytes = (replicaBytes.state ?? 0) + (replicaBytes.stateHistory ?? 0)
  const days = defaultBlockBytesMax(roomBytes - otherBytes, 1) / bytesPerDay.blocks
  if (days >= DEFAULT_BLOCK_DAYS) return []
  return [`On this disk, its default block history stops after at most ${days.toFixed(1)} days.`]
}

/** Lists the sizes that are known, such as `blocks 1.5 GB`. */
function listSizes(sizes: Readonly<Record<string, number | null>>): string {
  return Object.entries(sizes)
    .flatMap(([name, bytes]) => (bytes === null ? [] : `${name} ${formatSize(bytes)}`))
    .join(', ')
}
