/** Detects dead WebSocket clients. An idle client gets a ping, and is disconnected if it stays silent. */
import { webSocketLimits } from './limits.ts'

const QUIET_MS_MAX = webSocketLimits.webSocketIdleTimeoutMs.value

export interface QuietClient {
  readonly ping: () => void
  readonly cut: () => void
  /**
   * Bytes sent but not yet read. A decrease is a sign of life, because a ping may be queued behind a long
   * answer.
   */
  readonly unreadBytes: () => number
  /** Or when it was asked. */
  heardMs: number
  isAsked: boolean
  unreadBefore: number
}

/** For each client, every second or so. */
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
