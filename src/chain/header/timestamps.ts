/** Finds a chain's block time in the times of its blocks, and says when the timestamps of headers tell it. */

/** Faster chains must count a whole second for each block, so their timestamps run ahead of every clock. */
const STAMPED_MS_MIN = 1_500
/** A longer time comes from a clock that was set, as in chains for tests. */
const STAMPED_MS_MAX = 60_000

/** @param stampedMs milliseconds for each block, by the timestamps */
export function isBlockTime(stampedMs: number): boolean {
  return stampedMs >= STAMPED_MS_MIN && stampedMs <= STAMPED_MS_MAX
}

/** The usual time between blocks, which a halt does not move. Null with fewer than two. @param times in ms, oldest first */
export function medianGapMs(times: readonly number[]): number | null {
  return medianMs(times.slice(1).map((at, i) => at - (times[i] as number)))
}

/** Null without any gap. */
export function medianMs(gapsMs: readonly number[]): number | null {
  const median = gapsMs.toSorted((a, b) => a - b)[gapsMs.length >> 1]
  return median === undefined ? null : Math.round(median)
}
