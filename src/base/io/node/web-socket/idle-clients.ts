/** Detects dead WebSocket clients. An idle client gets a ping, and is disconnected if it stays silent. */
import { webSocketLimits } from './limits.ts'

const IDLE_MS_MAX = webSocketLimits.webSocketIdleTimeoutMs.value

export interface MonitoredClient {
  readonly ping: () => void
  readonly cut: () => void
  /**
   * Returns the bytes of messages that the system has accepted for the client. An increase counts as activity:
   * as in geth, a client that keeps receiving messages is not pinged, and need not send anything.
   */
  readonly acceptedBytes: () => number
  /** The time of the last activity, or of the last ping. */
  lastActiveMs: number
  isPinged: boolean
  acceptedBefore: number
}

/**
 * Pings an idle client, or disconnects it if the previous ping got no reaction. Call it about once a second.
 */
export function checkIdle(client: MonitoredClient, nowMs: number): void {
  const accepted = client.acceptedBytes()
  if (accepted > client.acceptedBefore) markActive(client, nowMs)
  client.acceptedBefore = accepted
  if (nowMs < client.lastActiveMs + IDLE_MS_MAX) return
  if (client.isPinged) return client.cut()
  client.isPinged = true
  client.lastActiveMs = nowMs
  client.ping()
}

export function markActive(client: MonitoredClient, nowMs: number): void {
  client.lastActiveMs = nowMs
  client.isPinged = false
}
