/** Limits of WebSocket connections. */
import type { LimitTable } from '#base/lib/limit.ts'

export const webSocketLimits = {
  webSocketIdleTimeoutMs: {
    value: 30_000, // as in geth
    unit: 'ms',
    what: 'time that a WebSocket neither sends nor accepts any data',
    over: 'it is pinged, and closed after the same time again',
  },
  backlogBytesMax: {
    value: 1024 * 1024, // reading ahead lets the server see pings and a disconnect behind a burst
    unit: 'bytes',
    what: 'messages of one WebSocket that wait to be handled',
    over: 'the server stops reading from it',
  },
  receivedMessagesBytesMax: {
    value: 128 * 1024 * 1024,
    unit: 'bytes',
    what: 'messages that are incomplete or wait to be handled, across all WebSockets',
    over: 'the connection that holds the most is closed; from half of the limit on, none with a backlog is read',
  },
  unsentMessagesBytesMax: {
    value: 256 * 1024 * 1024,
    unit: 'bytes',
    what: 'messages that wait for slow WebSockets, across all connections; shared bytes count once',
    over: 'the connection with the largest backlog is closed',
  },
} as const satisfies LimitTable
