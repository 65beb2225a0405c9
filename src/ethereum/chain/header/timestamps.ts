/** Estimates a chain's block time, and decides whether an estimate from header timestamps can be trusted. */

/**
 * The shortest plausible block interval. Timestamps advance at least one second per block, so on faster
 * chains they run ahead of the wall clock.
 */
const STAMPED_MS_MIN = 1_500
/**
 * The longest plausible block interval. A longer one indicates that the clock was adjusted, as happens on
 * test chains.
 */
const STAMPED_MS_MAX = 60_000

/**
 * Returns whether a block interval derived from header timestamps is plausible as the chain's real block
 * time.
 *
 * @param stampedMs milliseconds per block
 */
export function isPlausibleBlockTime(stampedMs: number): boolean {
  return stampedMs >= STAMPED_MS_MIN && stampedMs <= STAMPED_MS_MAX
}

/**
 * Computes the median interval between blocks in milliseconds, which a chain halt does not skew.
 *
 * @param times in milliseconds, oldest first
 * @returns null for fewer than two times
 */
export function medianGapMs(times: readonly number[]): number | null {
  return medianMs(times.slice(1).map((at, i) => at - (times[i] as number)))
}

/** Returns the median of the intervals in whole milliseconds, or null if there are none. */
export function medianMs(gapsMs: readonly number[]): number | null {
  const median = gapsMs.toSorted((a, b) => a - b)[gapsMs.length >> 1]
  return median === undefined ? null : Math.round(median)
}
