/** Detects dead WebSocket clients. An idle client gets a ping, and is disconnected if it stays silent. */
import { webSocketLimits } from './limits.ts'

const QUIET_MS_MAX = webSocketLimits.webSocketIdleTimeoutMs.value

export interface QuietClient {
  readonly ping: () => void
  readonly cut: () => void
  /**
   * Returns the bytes sent but not yet read. A decrease counts as activity, because a ping may be queued
   * behind a large response.
   */
  readonly unreadBytes: () => number
  /** The time of the last activity, or of the last ping. */
  heardMs: number
  isAsked: boolean
  unreadBefore: number
}

/**
 * Pings an idle client, or disconnects it if the previous ping got no reaction. Call it about once a second.
 */
export function checkQuiet(client: QuietClient, nowMs: number): void {
  const unread = client.unreadBytes()
  if (unread < client.unreadBefore) hear(client, nowMs)
  client.unreadBefore = unread
  if (nowMs < client.heardMs + QUIET_MS_MAX) return
  if (client.isAsked) return client.cut()
  client.isAsked = true
  client.heardMs = nowMs
  client.ping()
}

export function hear(client: QuietClient, nowMs: number): void {
  client.heardMs = nowMs
  client.isAsked = false
}
