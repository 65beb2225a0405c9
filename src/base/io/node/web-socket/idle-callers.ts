/** Detects dead WebSocket callers. An idle caller gets a ping, and is disconnected if it stays silent. */
import { webSocketLimits } from './limits.ts'

const IDLE_MS_MAX = webSocketLimits.webSocketIdleTimeoutMs.value

export interface MonitoredCaller {
  readonly ping: () => void
  readonly cut: () => void
  /**
   * Returns the bytes of messages that the system has accepted for the caller. An increase counts as activity:
   * as in geth, a caller that keeps receiving messages is not pinged, and need not send anything.
   */
  readonly acceptedBytes: () => number
  /** The time of the last activity, or of the last ping. */
  lastActiveMs: number
  isPinged: boolean
  /** The value of `acceptedBytes` at the previous check. */
  acceptedBefore: number
}

/**
 * Pings an idle caller, or disconnects it if the previous ping got no reaction. Call it about once a second.
 */
export function checkIdle(caller: MonitoredCaller, nowMs: number): void {
  const accepted = caller.acceptedBytes()
  if (accepted > caller.acceptedBefore) markActive(caller, nowMs)
  caller.acceptedBefore = accepted

  if (nowMs < caller.lastActiveMs + IDLE_MS_MAX) return
  if (caller.isPinged) return caller.cut()

  caller.isPinged = true
  caller.lastActiveMs = nowMs
  caller.ping()
}

export function markActive(caller: MonitoredCaller, nowMs: number): void {
  caller.lastActiveMs = nowMs
  caller.isPinged = false
}
