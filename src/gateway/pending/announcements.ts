/**
 * Deduplicates the announcements of several execution clients. Each client announces a transaction once, and
 * again when a reorganisation takes it out of the chain. So the n-th announcement of one client is news
 * unless another client has made its n-th before.
 */
import { LRUCache } from 'lru-cache'
import type { Hex } from '#lib/bytes.ts'

export interface Announcements<Client> {
  /** Whether users should hear of the transaction now. */
  isNews(client: Client, hash: Hex, when: { readonly nowMs: number; readonly ageMs: number }): boolean
  /**
   * Forgets a client. It may come back and announce all its transactions again, which does not count as news.
   */
  lost(client: Client): void
}

/** @param keptMax newest transactions that are remembered, for each client */
export function createAnnouncements<Client>(keptMax: number): Announcements<Client> {
  /** When the newest of the forgotten transactions was announced. */
  let forgottenMs = Number.NEGATIVE_INFINITY
  // A size of 1 for each entry bounds the count, without the memory that `max` would preallocate.
  const bound = { maxSize: keptMax, sizeCalculation: () => 1 }
  const heard = new LRUCache<Hex, { readonly times: number; readonly atMs: number }>({
    ...bound,
    dispose({ atMs }, _hash, reason) {
      if (reason === 'evict') forgottenMs = Math.max(forgottenMs, atMs)
    },
  })
  const byClient = new Map<Client, LRUCache<Hex, number>>()
  return {
    isNews(client, hash, { nowMs, ageMs }) {
      const own = byClient.get(client) ?? new LRUCache<Hex, number>(bound)
      byClient.set(client, own)
      const times = (own.peek(hash) ?? 0) + 1
      own.set(hash, times)
      if (times <= (heard.peek(hash)?.times ?? 0)) return false
      // A client that is back may repeat more than is remembered. As news, each of those would push out the next.
      // Clients hear of a transaction at different times, so the older half of the remembered time counts too.
      if (ageMs > (nowMs - forgottenMs) / 2) return false
      heard.set(hash, { times, atMs: nowMs - ageMs })
      return true
    },
    lost: (client) => void byClient.delete(client),
  }
}
