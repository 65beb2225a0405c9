/**
 * Quorum timeout: how long a head that one replica has may wait for the other replicas. It is a fraction of
 * the block time, which is estimated from the served heads.
 */

/** The timeout as a fraction of the block time. */
const QUORUM_TIMEOUT_BLOCK_TIMES = 0.25
export const QUORUM_TIMEOUT_MS_MIN = 25
/** The upper bound, which also applies until the block time is known. */
export const QUORUM_TIMEOUT_MS_MAX = 100
/** The number of recent block intervals whose median is the block time. */
const INTERVALS_KEPT = 16
/** The fewest intervals that give an estimate, because the first few may come from a burst after a stall. */
const INTERVALS_MIN = 4

export interface BlockTimeEstimate {
  /** The highest served block number, and when it was first served. */
  highest: { readonly number: number; readonly ms: number } | undefined
  /** Intervals between the newest blocks, in milliseconds. */
  readonly intervals: number[]
}

export function createBlockTimeEstimate(): BlockTimeEstimate {
  return { highest: undefined, intervals: [] }
}

/** Records that a block is served. Only a block above all earlier ones adds an interval. */
export function observeBlock(estimate: BlockTimeEstimate, number: number, nowMs: number): void {
  const { highest, intervals } = estimate
  if (highest !== undefined && number <= highest.number) return

  estimate.highest = { number, ms: nowMs }
  if (highest !== undefined) intervals.push((nowMs - highest.ms) / (number - highest.number))
  if (intervals.length > INTERVALS_KEPT) intervals.shift()
}

/** Returns the quorum timeout for the estimated block time. */
export function quorumTimeoutMs({ intervals }: BlockTimeEstimate): number {
  if (intervals.length < INTERVALS_MIN) return QUORUM_TIMEOUT_MS_MAX

  const blockMs = intervals.toSorted((a, b) => a - b)[intervals.length >> 1] as number
  return Math.min(
    Math.max(QUORUM_TIMEOUT_BLOCK_TIMES * blockMs, QUORUM_TIMEOUT_MS_MIN),
    QUORUM_TIMEOUT_MS_MAX,
  )
}
