/** Detects dead WebSocket clients. An idle client gets a ping, and is disconnected if it stays silent. */
import { webSocketLimits } from './limits.ts'

const QUIET_MS_MAX = webSocketLimits.quietTimeMaxMs.value
/** Clients that came together would otherwise be asked together, and delay a block. This is enough for 30,000. */
const PINGS_PER_SWEEP_MAX = 1_000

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

/** Each second or so. */
export function sweep(clients: Iterable<QuietClient>, nowMs: number): void {
  let pings = 0
  for (const client of clients) {
    const unread = client.unreadBytes()
    if (unread < client.unreadBefore) hear(client, nowMs)
    client.unreadBefore = unread
    if (nowMs < client.heardMs + QUIET_MS_MAX) continue
    if (client.isAsked) client.cut()
    else if (pings++ < PINGS_PER_SWEEP_MAX) {
      Object.assign(client, { isAsked: true, heardMs: nowMs })
      client.ping()
    }
  }
}

export function hear(client: QuietClient, nowMs: number): void {
  client.heardMs = nowMs
  client.isAsked = false
}
