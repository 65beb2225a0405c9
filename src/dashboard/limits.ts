/** Limits of the dashboard, as data. */
import type { LimitTable } from '#lib/limit.ts'

export const dashboardLimits = {
  browsersMax: {
    value: 64,
    unit: 'connections',
    what: 'pages that are open at once',
    over: 'refused with 503',
  },
  updateEveryMs: {
    value: 100,
    unit: 'ms',
    what: 'time between two updates of a page',
    over: 'what changes in between is sent together',
  },
  answerTimeMaxMs: {
    value: 2_000,
    unit: 'ms',
    what: 'time in which a gateway, replica or master answers for its status and metrics',
    over: 'it is asked again',
  },
  answerBytesMax: {
    value: 4 * 1024 * 1024,
    unit: 'bytes',
    what: 'a status or metrics page that is read',
    over: 'it is not read',
  },
  unlistedKeptMs: {
    value: 900_000,
    unit: 'ms',
    what: 'time for which a member is remembered that the gateway names no more',
    over: 'its history is forgotten',
  },
  orderBytesMax: {
    value: 1_024,
    unit: 'bytes',
    what: 'body of a request to the dashboard',
    over: 'refused with 413',
  },
} as const satisfies LimitTable
