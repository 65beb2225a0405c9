/** Limits of connections between processes, below the door. */
import type { LimitTable } from '#lib/limit.ts'

export const netLimits = {
  tlsHandshakeTimeMaxMs: {
    value: 4_000,
    unit: 'ms',
    what: 'the TLS handshake of a caller, where there is TLS',
    over: 'the connection ends',
  },
  connectionCloseTimeMaxMs: {
    value: 5_000,
    unit: 'ms',
    what: 'time in which the other end must take what was sent before a connection was closed',
    over: 'the rest is dropped',
  },
} as const satisfies LimitTable
