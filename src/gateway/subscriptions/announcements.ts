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

export interface Announcements<Client, One extends Announcement> {
  /**
   * Records an announcement. Returns it if subscribers should be notified of it, and otherwise the one that it repeats,
   * if that is remembered.
   */
  add(client: Client, one: One, nowMs: number): One | undefined
  /** Forgets a node. If it reconnects and announces all its transactions again, they do not count as new. */
  lost(client: Client): void
}

/**
 * Creates the deduplicator.
 *
 * @param keptMax number of recent transactions to remember for each node
 */
export function createAnnouncements<Client, One extends Announcement>(
  keptMax: number,
): Announcements<Client, One> {
  /** When the newest evicted transaction was announced. */
  let forgottenMs = Number.NEGATIVE_INFINITY
  // A size of 1 for each entry bounds the count, without the memory that `max` would preallocate.
  const bound = { maxSize: keptMax, sizeCalculation: () => 1 }
  const seen = new LRUCache<Hex, { readonly times: number; readonly first: One }>({
    ...bound,
    dispose({ first: { atMs } }, _hash, reason) {
      if (reason === 'evict') forgottenMs = Math.max(forgottenMs, atMs)
    },
  })
  const byClient = new Map<Client, LRUCache<Hex, number>>()
  return {
    add(client, one, nowMs) {
      const { hash, atMs } = one
      const own = byClient.get(client) ?? new LRUCache<Hex, number>(bound)
      byClient.set(client, own)
      const times = (own.peek(hash) ?? 0) + 1
      own.set(hash, times)
      const known = seen.peek(hash)
      if (known !== undefined && times <= known.times) return times === known.times ? known.first : undefined
      // A reconnected node may replay more than is remembered. If those counted as new, each would evict
      // the next. Nodes receive a transaction at different times, so the older half of the remembered
      // period is ignored too.
      if (nowMs - atMs > (nowMs - forgottenMs) / 2) return undefined
      seen.set(hash, { times, first: one })
      return one
    },
    lost: (client) => void byClient.delete(client),
  }
}
