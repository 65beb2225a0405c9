/**
 * The distributed tracing interface: one span for each request, linked across processes by the `traceparent` header
 * of W3C Trace Context. base/telemetry/node/otlp-tracer.ts implements it with OpenTelemetry.
 */
import type { LimitTable } from '#base/lib/limit.ts'

export const traceLimits = {
  spansQueuedMax: {
    value: 4_096,
    unit: 'spans',
    what: 'spans that are queued or being exported (`--otlp-endpoint`)',
    over: 'dropped, and counted in `drover_tracing_spans_dropped_total`',
  },
  spansSendEveryMs: {
    value: 1_000,
    unit: 'ms',
    what: 'time that a span waits for its batch to fill',
    over: 'the batch is exported as it is',
  },
  spansSendTimeMaxMs: {
    value: 5_000,
    unit: 'ms',
    what: 'time to export a batch of spans, including retries',
    over: 'the batch is dropped and counted',
  },
} as const satisfies LimitTable

export interface Tracer {
  /**
   * Starts a server span.
   *
   * @param traceparent the caller's header; if it is missing or malformed, the span starts a new trace
   * @returns undefined if the request is not sampled
   */
  begin(traceparent: string | undefined): Span | undefined
}

export interface Span {
  /** The header that makes this span the parent of the next process's span. */
  readonly traceparent: string
  end(result: SpanResult): void
}

export interface SpanResult {
  readonly name: string
  /** Describes the error, if the request failed. */
  readonly failure?: string | undefined
  readonly attributes: Readonly<Record<string, string | number>>
}
