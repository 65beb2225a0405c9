/** Limits of a feed host. */
import type { LimitTable } from '#lib/limit.ts'

export const feedHostLimits = {
  feedConnectionsMax: {
    value: 1_024,
    unit: 'connections',
    what: 'masters and replicas connected to a feed host',
    over: 'a new connection is rejected',
  },
} as const satisfies LimitTable
