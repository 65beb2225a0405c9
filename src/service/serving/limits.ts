/** Limits of the RPC threads of a gateway or a replica. */
import type { LimitTable } from '#base/lib/limit.ts'

export const threadLimits = {
  waitingConnectionsMax: {
    value: 8_192,
    unit: 'connections',
    what: 'new connections that wait for an RPC thread; one caller may use 80 %',
    over: 'further ones are closed',
  },
  threadTimeoutMs: {
    value: 10_000,
    unit: 'ms',
    what: 'time for which an RPC thread does not respond',
    over: 'it is replaced',
  },
} as const satisfies LimitTable
