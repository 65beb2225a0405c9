/**
 * Deduplicates the pending-transaction announcements of several nodes. Each node announces a
 * transaction once, and again whenever a reorg removes it from the chain. So a node's n-th announcement is
 * new unless another node has already made its n-th.
 */
import { LRUCache } from 'lru-cache'
import type { Hex } from '#lib/bytes.ts'

export interface Announcements<Client> {
  /** Records an announcement, and returns whether subscribers should be notified of it. */
  isNew(client: Client, hash: Hex, when: { readonly nowMs: number; readonly ageMs: number }): boolean
  /** Forgets a node. If it reconnects and announces all its transactions again, they do not count as new. */
  lost(client: Client): void
}

/**
 * Creates the deduplicator.
 *
 * @param keptMax number of recent transactions to remember for each node
 */
export function createAnnouncements<Client>(keptMax: number): Announcements<Client> {
  /** When the newest evicted transaction was announced. */
  let forgottenMs = Number.NEGATIVE_INFINITY
  // A size of 1 for each entry bounds the count, without the memory that `max` would preallocate.
  const bound = { maxSize: keptMax, sizeCalculation: () => 1 }
  const seen = new LRUCache<Hex, { readonly times: number; readonly atMs: number }>({
    ...bound,
    dispose({ atMs }, _hash, reason) {
      if (reason === 'evict') forgottenMs = Math.max(forgottenMs, atMs)
    },
  })
  const byClient = new Map<Client, LRUCache<Hex, number>>()
  return {
    isNew(client, hash, { nowMs, ageMs }) {
      const own = byClient.get(client) ?? new LRUCache<Hex, number>(bound)
      byClient.set(client, own)
      const times = (own.peek(hash) ?? 0) + 1
      own.set(hash, times)
      if (times <= (seen.peek(hash)?.times ?? 0)) return false
      // A reconnected node may replay more than is remembered. If those counted as new, each would evict
      // the next. Nodes receive a transaction at different times, so the older half of the remembered
      // period is ignored too.
      if (ageMs > (nowMs - forgottenMs) / 2) return false
      seen.set(hash, { times, atMs: nowMs - ageMs })
      return true
    },
    lost: (client) => void byClient.delete(client),
  }
}
