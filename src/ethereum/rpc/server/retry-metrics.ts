/** Counts the retryable errors that a gateway or replica sends to its callers, by reason. */
import type { Meter } from '#base/io/meter.ts'
import { CODE } from './errors.ts'
import { errorCodeIn } from './response-error.ts'
import { RETRY_REASONS } from './retry-reasons.ts'

/** Counts a response object, given as text or as parts, if it is a retryable error. */
export type RetryCounter = (response: string | object) => void

const REASON_BY_MESSAGE: ReadonlyMap<string, string> = new Map(
  Object.entries(RETRY_REASONS).map(([reason, { message }]) => [message, reason]),
)
const MESSAGE = /"message":"([^"(]*?)(?: \(|, try again")/

/** Declares the metric on `meter`. The reason is read from the message, so it may come from another process. */
export function createRetryCounter(meter: Meter): RetryCounter {
  const errors = meter.counter(
    'drover_rpc_retryable_errors_total',
    'Retryable errors that were sent to callers, by reason.',
    { reason: Object.keys(RETRY_REASONS) },
  )

  return (response) => {
    // Look only at strings, because a retryable error is short, and so is never encoded as bytes or streamed.
    const text: unknown = Array.isArray(response) && response.length === 1 ? response[0] : response
    if (typeof text !== 'string' || errorCodeIn(text) !== CODE.limit) return

    const reason = REASON_BY_MESSAGE.get(MESSAGE.exec(text)?.[1] ?? '')
    if (reason !== undefined) errors.add(1, { reason })
  }
}
