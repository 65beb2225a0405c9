/** Per-method metrics of the JSON-RPC calls that a replica serves. */
import { COARSE_LATENCY_BUCKETS } from '#base/telemetry/metrics/latency-buckets.ts'
import type { Meter } from '#base/io/meter.ts'
import { CODE } from '#ethereum/rpc/server/errors.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'

/**
 * The label for all methods outside the method table. Callers can send any name, and each would otherwise add
 * a series.
 */
const OTHER = { method: 'other' }
const BY_METHOD: ReadonlyMap<string, { readonly method: string }> = new Map(
  Object.keys(METHODS).map((method) => [method, { method }]),
)

const LOOKUP_LABELS = { hit: { outcome: 'hit' }, miss: { outcome: 'miss' } } as const

export interface CallMetrics {
  /** Records one completed call. `errorCode` is set if it failed. */
  count(method: string, seconds: number, errorCode: number | undefined): void
  /**
   * Records a run of a call that was discarded because it needed a page from disk. `next` is how the call
   * continues.
   */
  countTrial(next: 'trial' | 'blocking'): void
  /** Records whether a replica that started without the state had all the keys that a call read. */
  countLookup(outcome: 'hit' | 'miss'): void
}

export function declareCallMetrics(meter: Meter): CallMetrics {
  const methods = [...BY_METHOD.keys(), OTHER.method]
  const calls = meter.counter('drover_replica_calls_total', 'JSON-RPC calls, by method.', {
    method: methods,
  })
  const errors = meter.counter('drover_replica_call_errors_total', 'Failed JSON-RPC calls, by error code.', {
    code: Object.values(CODE).map(String),
  })
  const duration = meter.histogram(
    'drover_replica_call_duration_seconds',
    'Call latency, by method.',
    COARSE_LATENCY_BUCKETS,
    { method: methods },
  )
  const trials = meter.counter(
    'drover_replica_discarded_trials_total',
    'Discarded trials: runs of a call that met data on disk, by whether another trial follows or its reads may now block.',
    { next: ['trial', 'blocking'] },
  )
  const lookups = meter.counter(
    'drover_replica_partial_state_calls_total',
    'State hits and misses: the calls at a replica that started without the state. A miss had to fetch state, or was passed on for lack of it.',
    { outcome: ['hit', 'miss'] },
  )

  return {
    countLookup: (outcome) => lookups.add(1, LOOKUP_LABELS[outcome]),
    countTrial: (next) => trials.add(1, { next }),
    count(method, seconds, errorCode) {
      const labels = BY_METHOD.get(method) ?? OTHER
      calls.add(1, labels)
      duration.observe(seconds, labels)
      if (errorCode !== undefined) errors.add(1, { code: String(errorCode) })
    },
  }
}
