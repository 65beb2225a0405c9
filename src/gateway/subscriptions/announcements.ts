/**
 * Deduplicates the pending-transaction announcements of several nodes. Each node announces a
 * transaction once, and again whenever a reorg removes it from the chain. So a node's n-th announcement is
 * new unless another node has already made its n-th.
 */
import { LRUCache } from 'lru-cache'
import type { Hex } from '#base/lib/bytes.ts'

interface Announcement {
  readonly hash: Hex
  readonly atMs: number
}

export interface Announcements<Node, One extends Announcement> {
  /**
   * Records an announcement. Returns that same object if subscribers should be notified. Otherwise it returns
   * the earlier announcement that this one repeats, or undefined if that is not remembered.
   */
  add(node: Node, announcement: One, nowMs: number): One | undefined
  /** Forgets a node. If it reconnects and announces all its transactions again, they do not count as new. */
  lost(node: Node): void
}

/**
 * Creates the deduplicator.
 *
 * @param keptMax number of recent transactions to remember for each node
 */
export function createAnnouncements<Node, One extends Announcement>(
  keptMax: number,
): Announcements<Node, One> {
  /** When the newest evicted transaction was announced. */
  let forgottenMs = Number.NEGATIVE_INFINITY

  // Bound the caches by giving each entry a size of 1, because the option `max` would preallocate their
  // memory.
  const bound = { maxSize: keptMax, sizeCalculation: () => 1 }
  /** For each transaction, the highest count of any node, and the announcement that first reached that count. */
  const seen = new LRUCache<Hex, { readonly times: number; readonly first: One }>({
    ...bound,
    dispose({ first: { atMs } }, _hash, reason) {
      if (reason === 'evict') forgottenMs = Math.max(forgottenMs, atMs)
    },
  })
  /** How often each node has announced each transaction. */
  const byNode = new Map<Node, LRUCache<Hex, number>>()

  return {
    add(node, announcement, nowMs) {
      const { hash, atMs } = announcement
      const own = byNode.get(node) ?? new LRUCache<Hex, number>(bound)
      byNode.set(node, own)
      const times = (own.peek(hash) ?? 0) + 1
      own.set(hash, times)

      const known = seen.peek(hash)
      if (known !== undefined && times <= known.times) return times === known.times ? known.first : undefined

      // Ignore an announcement from the older half of the remembered period, or from before it, because its
      // transaction may have been seen and evicted already. A reconnected node may replay more than is
      // remembered, and if those counted as new, each would evict the next. The margin of half the period
      // allows for nodes that receive a transaction at different times.
      if (nowMs - atMs > (nowMs - forgottenMs) / 2) return undefined

      seen.set(hash, { times, first: announcement })
      return announcement
    },
    lost(node) {
      byNode.delete(node)
    },
  }
}
