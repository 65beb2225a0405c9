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
/** A span of blocks that takes more than this many times as long as the median contains a pause. */
const PAUSE_FACTOR = 2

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
 * Sums the seconds and the blocks between consecutive samples, except where the chain has paused or its clock has
 * jumped. Their quotient is the block time. Unlike the median gap, it also suits chains with several blocks a second.
 *
 * @param samples oldest first, at any distance
 * @returns undefined if the timestamps do not advance
 */
export function steadyPace(
  samples: readonly { readonly number: number; readonly timestamp: number }[],
): { readonly seconds: number; readonly blocks: number } | undefined {
  const spans = samples.flatMap((to, i) => {
    const from = samples[i - 1]
    if (from === undefined || to.number <= from.number || to.timestamp < from.timestamp) return []
    return { seconds: to.timestamp - from.timestamp, blocks: to.number - from.number }
  })

  // Take the lower median, so that the slower of two spans is not the measure. Allow a second for rounding.
  const paces = spans.map(({ seconds, blocks }) => seconds / blocks).sort((a, b) => a - b)
  const median = paces[(paces.length - 1) >> 1] ?? 0
  const steady = spans.filter(({ seconds, blocks }) => seconds <= PAUSE_FACTOR * median * blocks + 1)

  const seconds = steady.reduce((sum, span) => sum + span.seconds, 0)
  const blocks = steady.reduce((sum, span) => sum + span.blocks, 0)
  return seconds > 0 ? { seconds, blocks } : undefined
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
