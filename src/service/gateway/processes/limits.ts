/** Limits of a gateway with `--processes`. */
import type { LimitTable } from '#base/lib/limit.ts'

export const processLimits = {
  waitingConnectionsMax: {
    value: 8_192,
    unit: 'connections',
    what: 'with --processes: new connections that wait for a worker; one caller may use 80 %',
    over: 'further ones are closed',
  },
  workerTimeoutMs: {
    value: 10_000,
    unit: 'ms',
    what: 'with --processes: time for which a worker does not respond to the primary',
    over: 'it is killed and replaced',
  },
} as const satisfies LimitTable
