/**
 * Tracks which master is the leader, from the producer of each frame on the feed.
 *
 * Masters may alternate during a burst of blocks, which is not a change of leader. Another master counts as
 * the leader only after the current one has published nothing for a while.
 */
const QUIET_MS = 1_500

export interface LeaderTracker {
  /** Records a published frame. @returns the previous leader, if `master` has taken over */
  published(master: string, atMs: number, blockTimeMs: number | null): string | undefined
  /**
   * Records the leader that the masters report through the gateway. It applies until the first frame is seen.
   */
  claimed(master: string): void
  name(): string | undefined
}

export function createLeaderTracker(): LeaderTracker {
  let leader: string | undefined
  let lastMs = 0
  let isProven = false
  return {
    published(master, atMs, blockTimeMs) {
      const before = leader
      if (master === before || !isProven || atMs - lastMs > Math.max(QUIET_MS, 2 * (blockTimeMs ?? 0))) {
        leader = master
        lastMs = atMs
      }
      const isNew = isProven && leader !== before
      isProven = true
      return isNew ? before : undefined
    },
    claimed(master) {
      if (!isProven) leader = master
    },
    name: () => leader,
  }
}
