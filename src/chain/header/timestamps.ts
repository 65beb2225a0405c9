/** Says when the timestamps of headers tell a chain's block time. */

/** Faster chains must count a whole second for each block, so their timestamps run ahead of every clock. */
const STAMPED_MS_MIN = 1_500
/** A longer time comes from a clock that was set, as in chains for tests. */
const STAMPED_MS_MAX = 60_000

/** @param stampedMs milliseconds for each block, by the timestamps */
export function isBlockTime(stampedMs: number): boolean {
  return stampedMs >= STAMPED_MS_MIN && stampedMs <= STAMPED_MS_MAX
}
