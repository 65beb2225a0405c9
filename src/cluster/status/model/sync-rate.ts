/** Measures how fast a member's head advances, to estimate when it will have caught up with the chain. */

/** The period over which the rate is measured. */
const WINDOW_MS = 5_000
/** The minimum time that the samples must span, because a member that has just started is slower at first. */
const SPAN_MS_MIN = 3_000
/**
 * The minimum gain, in blocks per block time, that counts as catching up. A smaller gain may be only jitter.
 */
const GAIN_MIN = 0.5

export interface SyncRate {
  /** Records the member's head at a time. */
  add(head: number, atMs: number): void
  /**
   * Returns the blocks per millisecond that the member gains on a chain with this block time, or undefined if
   * unknown.
   */
  gain(blockTimeMs: number): number | undefined
}

export function createSyncRate(): SyncRate {
  let heads: readonly { readonly head: number; readonly atMs: number }[] = []
  return {
    add(head, atMs) {
      if (heads.at(-1)?.head === head) return
      heads = [...heads.filter((each) => each.atMs > atMs - WINDOW_MS), { head, atMs }]
    },

    gain(blockTimeMs) {
      const first = heads[0]
      const last = heads.at(-1)
      if (first === undefined || last === undefined || last.atMs - first.atMs < SPAN_MS_MIN) return undefined
      return (last.head - first.head) / (last.atMs - first.atMs) - 1 / blockTimeMs
    },
  }
}

/**
 * Estimates the milliseconds until a member that lags by `behind` blocks has caught up. Returns null unless it is
 * known to be gaining.
 */
export function estimateCatchUpMs(
  behind: number | null,
  rate: SyncRate,
  blockTimeMs: number | null,
): number | null {
  if (behind === null || behind === 0 || blockTimeMs === null) return null
  const gain = rate.gain(blockTimeMs) ?? 0
  return gain * blockTimeMs < GAIN_MIN ? null : behind / gain
}
