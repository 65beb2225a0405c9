/** Limits of WebSocket connections. */
import type { LimitTable } from '#lib/limit.ts'

export const webSocketLimits = {
  webSocketIdleTimeoutMs: {
    value: 30_000, // as in geth
    unit: 'ms',
    what: 'time that a WebSocket neither sends nor accepts any data',
    over: 'it is pinged, and closed after the same time again',
  },
  unsentMessagesBytesMax: {
    value: 256 * 1024 * 1024,
    unit: 'bytes',
    what: 'messages that wait for slow WebSockets, across all connections; shared bytes count once',
    over: 'the connection with the largest backlog is closed',
  },
} as const satisfies LimitTable
