/**
 * Decides whether the next block is overdue. `head/stale` means that this replica's head is too old, whatever
 * the cause. `chain/stalled` names one cause: masters send heartbeats, but none has a new block.
 *
 * A block is overdue after five block times. On a public chain that is measured by the clock against the head's
 * timestamp, so it also catches a node that is still far behind. Other chains may have artificial timestamps, so the
 * time since the head last moved is used. A dev chain that mines on demand has no block time and is never overdue.
 */
import { DEV_CHAIN_IDS, publicBlockTimeMs } from '#ethereum/chain/fork/public-chains.ts'
import { medianMs } from '#ethereum/chain/header/timestamps.ts'
import { HASH_BYTES } from '#store/base-state/entries.ts'
import type { Clock } from '#base/io/clock.ts'
import { syncLimits } from '#replica/sync/limits.ts'
import type { ApplierMetrics, ReplicaCondition } from '#replica/sync/metrics.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import type { StoreView } from '#store/store-view.ts'
import type { Conditions } from '#base/telemetry/conditions.ts'
import { headerBlockTimeMs } from './state-history.ts'

const OVERDUE_BLOCK_TIMES = 5
const STALLED_MS_MIN = syncLimits.chainStalledMinMs.value
const STALE_MS_MIN = syncLimits.headStaleMinMs.value
/**
 * The shortest observed block time that counts on a dev chain. Faster blocks come from a script, not a timer.
 */
const DEV_BLOCK_TIME_MS_MIN = 900
/** How many blocks are examined to determine the block time. */
const RECENT_BLOCKS = 16
/**
 * The block number is checked only twice per second, so two equal intervals between blocks may seem to differ
 * by this much.
 */
const SAMPLING_ERROR_MS = 500
/** A longer gap between records counts as this much, because the rest is an outage of the masters or of the feed. */
const RECORD_GAP_MS_MAX = 1_500
/** A private chain whose head is older than this has artificial timestamps. */
const REAL_TIMESTAMP_AGE_MS_MAX = 7 * 86_400_000

/**
 * What the stored blocks show about the pace of the chain. `onDemand` is a dev chain that mines a block for
 * each transaction.
 */
export type ChainPace = { readonly headTimestampMs: number } & (
  | { readonly kind: 'public'; readonly blockTimeMs: number }
  | { readonly kind: 'private' | 'dev'; readonly blockTimeMs: number | undefined }
  | { readonly kind: 'onDemand' }
)

export interface ChainWatchDeps {
  readonly sharedStatus: SharedStatus
  readonly clock: Clock
  readonly metrics: ApplierMetrics
  readonly conditions: Conditions<ReplicaCondition>
  /** Number of the store's head. */
  readonly head: () => number
  /** Returns undefined until the store is open. */
  readonly pace: () => ChainPace | undefined
}

/** Creates the function that updates `chain/stalled` and `head/stale`. Call it twice per second. */
export function createChainWatch({ sharedStatus, clock, metrics, conditions, head, pace }: ChainWatchDeps) {
  const announced = new Arrivals(clock)
  const applied = new Arrivals(clock)
  let chain: ChainPace | undefined

  /** For how long masters have been reporting the announced block, up to their last record. */
  let reportedMs = 0
  let lastReceivedMs = clock.nowMs()

  /**
   * @param isReceiving whether the feed delivers records
   * @param receivedMs when it last delivered one
   */
  return (isReceiving: boolean, receivedMs: number): void => {
    const number = sharedStatus.announcedNumber()
    const own = head()

    // Count only the time that heartbeats cover, because the chain may advance while its masters restart.
    reportedMs += Math.min(receivedMs - lastReceivedMs, RECORD_GAP_MS_MAX)
    lastReceivedMs = receivedMs
    if (announced.observe(number) || !isReceiving) reportedMs = 0
    if (applied.observe(own) || chain === undefined) chain = pace()

    const ageMs = chain === undefined ? 0 : clock.wallMs() - chain.headTimestampMs
    const observedMs = announced.steadyBlockTimeMs()
    const limitMs = OVERDUE_BLOCK_TIMES * (blockTimeOf(chain, observedMs) ?? Number.POSITIVE_INFINITY)

    const isStalled = isReceiving && number > 0 && reportedMs > Math.max(STALLED_MS_MIN, limitMs)
    conditions.set('chain/stalled', isStalled, { number })

    // On a public chain, the wait for the next block is the age of the head's timestamp. On another chain, it
    // is the time since the store's head last moved, but at most that age. Such a chain can be stale only if
    // it seems to be running: its blocks arrive steadily, or its head has a recent timestamp.
    const isLive = observedMs !== undefined || ageMs < REAL_TIMESTAMP_AGE_MS_MAX
    let waitedMs = 0
    if (chain?.kind === 'public') waitedMs = ageMs
    else if (isLive) waitedMs = Math.min(ageMs, applied.idleMs())
    conditions.set('head/stale', waitedMs > Math.max(STALE_MS_MIN, limitMs), {
      number: own,
      ageSeconds: Math.floor(ageMs / 1_000),
    })

    metrics.headLag.set(Math.max(0, number - own))
  }
}

/**
 * Returns the block time by which a block counts as overdue, or undefined if the chain has none. It comes
 * from the chain's known pace or its headers if possible, and otherwise from `observedMs`, the steady
 * interval at which masters have announced blocks.
 */
function blockTimeOf(chain: ChainPace | undefined, observedMs: number | undefined): number | undefined {
  switch (chain?.kind) {
    case 'public':
    case 'private':
      // Prefer the headers: the observed time is too short while a node or this replica catches up.
      return chain.blockTimeMs ?? observedMs
    case 'dev':
      return chain.blockTimeMs ?? ((observedMs ?? 0) >= DEV_BLOCK_TIME_MS_MIN ? observedMs : undefined)
    default:
      return undefined
  }
}

/**
 * Determines the kind of chain and its block time from the stored blocks. Returns undefined if the store
 * lacks the header of its head.
 *
 * @param isDevNode true if the feed comes from anvil or Hardhat, which may have forked a public chain
 */
export function readChainPace(
  storeView: StoreView,
  { isDevNode }: { isDevNode: boolean },
): ChainPace | undefined {
  const { number } = storeView.heads.head
  const timestamp = storeView.header(number)?.timestamp
  if (timestamp === undefined) return undefined

  const headTimestampMs = 1_000 * timestamp
  const identity = storeView.identity()
  if (isDevNode || DEV_CHAIN_IDS.includes(identity.chainId))
    return readDevChainPace(storeView, headTimestampMs)

  const blockTimeMs = publicBlockTimeMs(identity)
  if (blockTimeMs !== undefined) return { headTimestampMs, kind: 'public', blockTimeMs }
  return { headTimestampMs, kind: 'private', blockTimeMs: headerBlockTimeMs(storeView) }
}

/** Determines from its recent blocks whether a dev chain mines on demand or on a timer. */
function readDevChainPace(storeView: StoreView, headTimestampMs: number): ChainPace {
  const { number } = storeView.heads.head
  const recent = Array.from({ length: Math.min(number, RECENT_BLOCKS) }, (_, i) => number - i)

  // Assume mining on demand if half of the blocks have exactly one transaction, because each then gets its own block.
  const singles = recent.filter((each) => storeView.transactionHashes(each)?.length === HASH_BYTES)
  if (2 * singles.length >= recent.length) return { headTimestampMs, kind: 'onDemand' }

  // Use the headers' block time only if all intervals are equal, which shows that a timer produces the blocks.
  const times = recent.flatMap((each) => storeView.header(each)?.timestamp ?? [])
  const gaps = new Set(times.slice(1).map((time, i) => (times[i] as number) - time))
  const isTimed = times.length > 3 && gaps.size === 1
  return { headTimestampMs, kind: 'dev', blockTimeMs: isTimed ? headerBlockTimeMs(storeView) : undefined }
}

/** Records when a block number changes. */
class Arrivals {
  readonly #clock: Clock
  /** The time per block of the latest increases. */
  readonly #intervalsMs: number[] = []
  #number = 0
  #sinceMs: number

  constructor(clock: Clock) {
    this.#clock = clock
    this.#sinceMs = clock.nowMs()
  }

  /** Records the current block number. Returns whether it has changed. */
  observe(number: number): boolean {
    if (number === this.#number) return false

    // Skip the first interval, because it starts with this process and not at a block.
    if (number > this.#number && this.#number > 0)
      this.#intervalsMs.push(this.idleMs() / (number - this.#number))
    if (this.#intervalsMs.length > RECENT_BLOCKS) this.#intervalsMs.shift()

    this.#number = number
    this.#sinceMs = this.#clock.nowMs()
    return true
  }

  /** Returns the milliseconds since the number last changed. */
  idleMs(): number {
    return this.#clock.nowMs() - this.#sinceMs
  }

  /**
   * Returns the median interval if the blocks arrive steadily: at least eight of the recent intervals, and
   * three quarters of them, must be close to it.
   */
  steadyBlockTimeMs(): number | undefined {
    const median = medianMs(this.#intervalsMs) ?? 0
    const close = this.#intervalsMs.filter((ms) => Math.abs(ms - median) <= SAMPLING_ERROR_MS + median / 10)
    return close.length >= Math.max(RECENT_BLOCKS / 2, 0.75 * this.#intervalsMs.length) ? median : undefined
  }
}
