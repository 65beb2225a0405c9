/** Limits of the dashboard. */
import type { LimitTable } from '#base/lib/limit.ts'

export const dashboardLimits = {
  browsersMax: {
    value: 64,
    unit: 'connections',
    what: 'browser tabs connected to the dashboard',
    over: 'rejected with 503',
  },
} as const satisfies LimitTable
