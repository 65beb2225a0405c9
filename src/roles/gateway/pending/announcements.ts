/**
 * Deduplicates the announcements of several execution clients. Each client announces a transaction once, and
 * again when a reorganisation takes it out of the chain. So the n-th announcement of one client is news
 * unless another client has made its n-th before.
 */
import type { Hex } from '#kernel/bytes.ts'

export interface Announcements<Client> {
  /** Whether users should hear of the transaction now. */
  isNews(client: Client, hash: Hex): boolean
  /**
   * Forgets a client. It may come back and announce all its transactions again, which does not count as news.
   */
  lost(client: Client): void
}

/** @param keptMax newest transactions that are remembered, for each client */
export function createAnnouncements<Client>(keptMax: number): Announcements<Client> {
  const heard: Counts = new Map()
  const byClient = new Map<Client, Counts>()
  const count = (counts: Counts, hash: Hex, times: number): void => {
    counts.delete(hash) // a transaction that is announced again counts as new
    counts.set(hash, times)
    if (counts.size <= keptMax) return
    const [oldest] = counts.keys()
    counts.delete(oldest as Hex)
  }
  return {
    isNews(client, hash) {
      const own: Counts = byClient.get(client) ?? new Map()
      byClient.set(client, own)
      const times = (own.get(hash) ?? 0) + 1
      count(own, hash, times)
      if (times <= (heard.get(hash) ?? 0)) return false
      count(heard, hash, times)
      return true
    },
    lost: (client) => void byClient.delete(client),
  }
}
type Counts = Map<Hex, number>
