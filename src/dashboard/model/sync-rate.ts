/** Measures how fast a member's head advances, to estimate when it will have caught up with the chain. */

const WINDOW_MS = 5_000

export interface SyncRate {
  add(head: number, atMs: number): void
  /**
   * Returns the blocks per millisecond that the member gains on a chain with this block time, or undefined if
   * unknown.
   */
  gain(blockTimeMs: number): number | undefined
  /** Returns true if the head has advanced in the last few seconds. */
  moves(nowMs: number): boolean
}

export function createSyncRate(): SyncRate {
  let heads: readonly { readonly head: number; readonly atMs: number }[] = []
  return {
    add(head, atMs) {
      if (heads.at(-1)?.head === head) return
      heads = [...heads.filter((each) => each.atMs > atMs - WINDOW_MS), { head, atMs }]
    },
    gain(blockTimeMs) {
      const [first, last] = [heads[0], heads.at(-1)]
      if (first === undefined || last === undefined || last.atMs <= first.atMs) return undefined
      return (last.head - first.head) / (last.atMs - first.atMs) - 1 / blockTimeMs
    },
    moves: (nowMs) => heads.length > 1 && (heads.at(-1)?.atMs ?? 0) > nowMs - WINDOW_MS,
  }
}

/**
 * Estimates the milliseconds until a member that lags by `behind` blocks has caught up. Returns null if it is
 * not gaining.
 */
export function estimateCatchUpMs(
  behind: number | null,
  rate: SyncRate,
  blockTimeMs: number | null,
): number | null {
  const gain = rate.gain(blockTimeMs ?? Number.POSITIVE_INFINITY)
  return behind === null || behind === 0 || gain === undefined || gain <= 0 ? null : behind / gain
}
