/** What an answer thread counts. */
import type { Meter } from '#io/meter.ts'
import { CODE } from '#rpc/errors.ts'
import { METHODS } from '#rpc/method-table.ts'

const SECONDS = [0.000_1, 0.001, 0.01, 0.1, 1]
/** Users can send any method name, so only names from the table get their own series. */
const OTHER = { method: 'other' }
const BY_METHOD: ReadonlyMap<string, { readonly method: string }> = new Map(
  Object.keys(METHODS).map((method) => [method, { method }]),
)

export interface AnswerMetrics {
  /** One call was answered; `errorCode` if it failed. */
  count(method: string, seconds: number, errorCode: number | undefined): void
}

export function declareAnswerMetrics(meter: Meter): AnswerMetrics {
  const requests = meter.counter('drover_replica_requests_total', 'JSON-RPC calls answered, by method', {
    method: [...BY_METHOD.keys(), OTHER.method],
  })
  const errors = meter.counter(
    'drover_replica_errors_total',
    'JSON-RPC calls answered with an error, by code',
    { code: Object.values(CODE).map(String) },
  )
  const times = meter.histogram('drover_replica_request_seconds', 'time to answer one call', SECONDS)
  return {
    count(method, seconds, errorCode) {
      const labels = BY_METHOD.get(method) ?? OTHER
      requests.add(1, labels)
      times.observe(seconds, labels)
      if (errorCode !== undefined) errors.add(1, { code: String(errorCode) })
    },
  }
}
