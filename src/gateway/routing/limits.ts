/** Limits of a gateway's routing, hedging, circuit breakers and upstreams. */
import type { LimitTable } from '#base/lib/limit.ts'
import { linkClientLimits } from '#cluster/link/limits.ts'
import { SLOW_REQUEST_MS } from '#cluster/link/requests.ts'

export const routingLimits = {
  hedgeDelayMs: {
    value: SLOW_REQUEST_MS,
    unit: 'ms',
    what: 'response time of a replica for a light read, plus the round trip to it or to the next replica, whichever is longer',
    over: 'the read is also sent to a second replica, and the first response wins',
  },
  breakerFailuresMax: {
    value: 5,
    unit: 'attempts',
    what: 'consecutive failures of an RPC thread or upstream, including lost hedges',
    over: 'its circuit breaker opens and lets one probe through after each backoff',
  },
  completeExcessLoadMax: {
    value: 64,
    unit: 'requests',
    what: "load of a complete replica's RPC thread beyond that of an on-demand replica's",
    over: 'the on-demand replica also receives reads that it serves less well',
  },
  tracingExcessLoadMax: {
    value: 8,
    unit: 'requests',
    what: "load of the replica that gets the traces of recent blocks beyond another one's",
    over: 'the other replica also traces them',
  },
  localHeavyLoadMax: {
    value: 4,
    unit: 'requests',
    what: "heavy requests that are queued or running at the replica in a gateway's own thread",
    over: 'a further one goes to another thread or replica, if that has less than half of the load',
  },
  completeWaitMaxMs: {
    value: 3_000,
    unit: 'ms',
    what: 'time for which the complete replicas are silent or lack the served head',
    over: 'nodes serve the calls for which another replica lacks the state',
  },
  upstreamCallsMax: {
    value: 32,
    unit: 'calls',
    what: 'calls in flight to one upstream or private relay; one caller may use 80 %',
    over: 'a further call goes to another upstream, or waits',
  },
  upstreamTimeoutMs: {
    value: 20_000,
    unit: 'ms',
    what: 'response time of an upstream other than the last, which has the rest of --request-timeout',
    over: 'the next one is tried',
  },
  upstreamResponseBytesMax: {
    value: 16 * 1024 * 1024,
    unit: 'bytes',
    what: 'size of a response from an upstream or private relay that is parsed',
    over: "an upstream's result is passed on as it is, if there is memory for it; struct logs are rejected with -32003, unless `--forward-methods` has `unboundedCalls`",
  },
  ...linkClientLimits,
} as const satisfies LimitTable
