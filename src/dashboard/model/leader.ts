/**
 * Which master publishes. The feed tells who wrote each frame. In a rush masters take turns, which is not a
 * change of leader. Another master leads only after the current one has been quiet for a while.
 */
const QUIET_MS = 1_500

export interface Leader {
  /** @returns the master that led until now, if this one takes over */
  published(master: string, atMs: number, blockTimeMs: number | null): string | undefined
  /** The masters' word, as the gateway passes it on. It counts until the feed tells more. */
  claimed(master: string): void
  name(): string | undefined
}

export function createLeader(): Leader {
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
