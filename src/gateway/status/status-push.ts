/**
 * Streams `/status` over a WebSocket. The gateway sends its full status whenever the served head moves, and
 * twice per second otherwise, so silence means that the gateway has stopped. No timer runs while there are no
 * readers.
 */
import { utf8 } from '#lib/bytes.ts'
import type { Clock, Timer } from '#io/clock.ts'
import type { ServedWebSocket } from '#io/net/web-socket.ts'

/** WebSockets that receive /status pushes; more are closed with code 1013, and dashboards then poll. */
export const READERS_MAX = 16
const PAUSE_MS_MIN = 100
const PAUSE_MS_MAX = 500
/** Close codes of RFC 6455 §7.4.1 and its registry. */
const UNSUPPORTED_DATA = 1003
const TRY_AGAIN_LATER = 1013

export interface StatusPush {
  /**
   * Sends statuses to this socket until it disconnects. Closes it if there are too many readers, or if it
   * sends a message.
   */
  add(socket: ServedWebSocket): void
  changed(): void
}

export function createStatusPush(status: () => unknown, clock: Clock): StatusPush {
  const readers = new Set<ServedWebSocket>()
  let sentMs = Number.NEGATIVE_INFINITY
  let timer: Timer | undefined

  const sendAfter = (pauseMs: number): void => {
    timer?.cancel()
    if (readers.size > 0) timer = clock.after(Math.max(0, sentMs + pauseMs - clock.nowMs()), send)
  }
  const send = (): void => {
    sentMs = clock.nowMs()
    const message = [utf8(JSON.stringify(status()))]
    // A slow reader can skip a status, because each one is complete.
    for (const reader of readers) if (reader.unreadBytes() === 0) reader.send(message)
    sendAfter(PAUSE_MS_MAX)
  }
  return {
    add(socket) {
      if (readers.size >= READERS_MAX)
        return socket.close(TRY_AGAIN_LATER, 'too many status subscribers: use GET /status')
      readers.add(socket)
      socket.onMessage(() => socket.close(UNSUPPORTED_DATA, 'JSON-RPC is served at /'))
      socket.onLost(() => {
        readers.delete(socket)
        if (readers.size === 0) timer?.cancel()
      })
      sendAfter(PAUSE_MS_MIN)
    },
    changed: () => sendAfter(PAUSE_MS_MIN),
  }
}
