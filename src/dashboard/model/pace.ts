/** How fast heads move: of the chain, and of a member that catches up. */

const REMEMBERED_MS = 5_000

export interface Pace {
  add(head: number, atMs: number): void
  /** Blocks that it gains on a chain with this block time, each millisecond; undefined while that is not known. */
  gain(blockTimeMs: number): number | undefined
  /** It has moved in the last seconds. */
  moves(nowMs: number): boolean
}

export function createPace(): Pace {
  let heads: readonly { readonly head: number; readonly atMs: number }[] = []
  return {
    add(head, atMs) {
      if (heads.at(-1)?.head === head) return
      heads = [...heads.filter((each) => each.atMs > atMs - REMEMBERED_MS), { head, atMs }]
    },
    gain(blockTimeMs) {
      const [first, last] = [heads[0], heads.at(-1)]
      if (first === undefined || last === undefined || last.atMs <= first.atMs) return undefined
      return (last.head - first.head) / (last.atMs - first.atMs) - 1 / blockTimeMs
    },
    moves: (nowMs) => heads.length > 1 && (heads.at(-1)?.atMs ?? 0) > nowMs - REMEMBERED_MS,
  }
}

/** Time until a member that is `behind` blocks behind has caught up; null if it is not gaining. */
export function levelInMs(behind: number | null, pace: Pace, blockTimeMs: number | null): number | null {
  const gain = pace.gain(blockTimeMs ?? Number.POSITIVE_INFINITY)
  return behind === null || behind === 0 || gain === undefined || gain <= 0 ? null : behind / gain
}
