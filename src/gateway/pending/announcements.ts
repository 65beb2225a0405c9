/**
 * Deduplicates the announcements of several execution clients. Each client announces a transaction once, and
 * again when a reorganisation takes it out of the chain. So the n-th announcement of one client is news
 * unless another client has made its n-th before.
 */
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
  const heard = new Map<Hex, { readonly times: number; readonly atMs: number }>()
  const byClient = new Map<Client, Map<Hex, number>>()
  /** When the newest of the forgotten transactions was announced. */
  let forgottenMs = Number.NEGATIVE_INFINITY
  /** Returns the value that has made room. */
  const keep = <T>(map: Map<Hex, T>, hash: Hex, value: T): T | undefined => {
    map.delete(hash) // a transaction that is announced again counts as new
    map.set(hash, value)
    const [oldest] = map.size > keptMax ? map : []
    if (oldest !== undefined) map.delete(oldest[0])
    return oldest?.[1]
  }
  return {
    isNews(client, hash, { nowMs, ageMs }) {
      const own = byClient.get(client) ?? new Map<Hex, number>()
      byClient.set(client, own)
      const times = (own.get(hash) ?? 0) + 1
      keep(own, hash, times)
      if (times <= (heard.get(hash)?.times ?? 0)) return false
      // A client that is back may repeat more than is remembered. As news, each of those would push out the next.
      // Clients hear of a transaction at different times, so the older half of the remembered time counts too.
      if (ageMs > (nowMs - forgottenMs) / 2) return false
      forgottenMs = Math.max(
        forgottenMs,
        keep(heard, hash, { times, atMs: nowMs - ageMs })?.atMs ?? forgottenMs,
      )
      return true
    },
    lost: (client) => void byClient.delete(client),
  }
}
