/** Limits of WebSocket connections. */
import type { LimitTable } from '#lib/limit.ts'

export const webSocketLimits = {
  webSocketIdleTimeoutMs: {
    value: 30_000, // as in geth
    unit: 'ms',
    what: 'time without any data from a WebSocket',
    over: 'it is pinged, and closed after the same time again',
  },
} as const satisfies LimitTable
