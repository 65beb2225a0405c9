/** Limits of routing, and of the calls to servers outside the cluster. */
import type { LimitTable } from '#lib/limit.ts'
import { PATIENCE_MS } from '#link/requests.ts'

export const routeLimits = {
  hedgeAfterMs: {
    value: PATIENCE_MS,
    unit: 'ms',
    what: "time for a replica's answer to a light read",
    over: 'a second replica is asked too, and the first answer counts',
  },
  hedgedPercentMax: {
    value: 5,
    unit: 'percent',
    what: 'light reads that go to a second replica, after a burst of 100',
    over: 'they wait for their first replica',
  },
  hedgedBodyBytesMax: {
    value: 4_096,
    unit: 'bytes',
    what: 'body that may go to a second replica',
    over: 'it waits for its first replica',
  },
  breakerFailuresMax: {
    value: 5,
    unit: 'attempts',
    what: 'failures in a row of an answer thread or an upstream; a lost race with a second replica counts',
    over: 'its circuit breaker opens: it gets one probe after each pause',
  },
  breakerPauseMaxMs: {
    value: 8_000,
    unit: 'ms',
    what: 'pause of an open circuit breaker; it begins at one second and doubles',
    over: 'it stays so long',
  },
  referralsMax: {
    value: 3,
    unit: 'attempts',
    what: 'further replicas that are asked for the calls that the first one cannot answer',
    over: 'these calls go to a master or an upstream',
  },
  endpointCallsMax: {
    value: 32,
    unit: 'calls',
    what: 'calls under way at one upstream or private relay; one client gets four fifths',
    over: 'it is not asked',
  },
  endpointTimeMaxMs: {
    value: 20_000,
    unit: 'ms',
    what: 'time for its answer',
    over: 'the next one is asked',
  },
  endpointAnswerBytesMax: {
    value: 16 * 1024 * 1024,
    unit: 'bytes',
    what: 'its answer',
    over: 'refused with -32003',
  },
} as const satisfies LimitTable
