/** Detects dead WebSocket clients. An idle client gets a ping, and is disconnected if it stays silent. */
import { webSocketLimits } from './limits.ts'

const QUIET_MS_MAX = webSocketLimits.quietTimeMaxMs.value

export interface QuietClient {
  readonly ping: () => void
  readonly cut: () => void
  /**
   * Bytes sent but not yet read. A decrease is a sign of life, because a ping may be queued behind a long
   * answer.
   */
  readonly unreadBytes: () => number
  heardMs: number
  isAsked: boolean
  unreadBefore: number
}

/** Each second or so. */
export function sweep(clients: Iterable<QuietClient>, nowMs: number): void {
  for (const client of clients) {
    const unread = client.unreadBytes()
    if (unread < client.unreadBefore) hear(client, nowMs)
    client.unreadBefore = unread
    if (nowMs < client.heardMs + QUIET_MS_MAX) continue
    if (nowMs >= client.heardMs + 2 * QUIET_MS_MAX) client.cut()
    else if (!client.isAsked) {
      client.isAsked = true
      client.ping()
    }
  }
}

export function hear(client: QuietClient, nowMs: number): void {
  client.heardMs = nowMs
  client.isAsked = false
}
