/**
 * Traces of OpenTelemetry: a span for each request, sent as OTLP over HTTP in JSON. Spans wait in a bounded queue, and what does not fit or
 * cannot be delivered is dropped and counted, so that a collector that is slow or away costs users nothing.
 *
 * Trace and span ids travel as the `traceparent` of W3C Trace Context.
 */
import { toHex } from '#lib/bytes.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import type { LimitTable } from '#lib/limit.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { Meter } from '#io/meter.ts'
import type { HttpClient } from '#io/net/http.ts'
import type { Random } from '#io/random.ts'
import type { Scope } from '#lib/scope.ts'
import { type EndedSpan, otlpOf, type SpanFacts } from './otlp.ts'

export const traceLimits = {
  spansQueuedMax: {
    value: 4_096,
    unit: 'spans',
    what: 'spans that wait to be sent (`--otlp-endpoint`)',
    over: 'dropped, and counted in `drover_tracing_spans_dropped_total`',
  },
  spansSendEveryMs: {
    value: 1_000,
    unit: 'ms',
    what: 'time between two batches of spans',
    over: 'they wait in the queue',
  },
  spansSendTimeMaxMs: {
    value: 5_000,
    unit: 'ms',
    what: 'time in which a collector takes a batch of spans',
    over: 'the batch is dropped and counted',
  },
} as const satisfies LimitTable

export interface Tracer {
  /**
   * @param traceparent of the caller; undefined begins a trace
   * @returns undefined for a request that is not traced
   */
  begin(traceparent: string | undefined): Span | undefined
}

export interface Span {
  /** For the next process: this span is its parent. */
  readonly traceparent: string
  end(facts: SpanFacts): void
}

export interface TracerParts {
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly meter: Meter
  readonly http: HttpClient
}

/**
 * Sends until the scope ends.
 * @param options.sampleRatio the fraction of requests without a `traceparent` that is traced
 */
export function startTracer(
  options: {
    readonly url: string
    readonly sampleRatio: number
    readonly service: string
    readonly instance: string
  },
  { clock, random, log, meter, http }: TracerParts,
  scope: Scope,
): Tracer {
  const dropped = meter.counter(
    'drover_tracing_spans_dropped_total',
    'Dropped trace spans: those that did not fit in the queue or could not be exported.',
  )
  let waiting: EndedSpan[] = []
  let untraced = 0
  let isTold = false

  const send = async (spans: readonly EndedSpan[]): Promise<void> => {
    try {
      const { status } = await http.request(options.url, {
        ...{ method: 'POST', headers: { 'content-type': 'application/json' } },
        ...{ body: JSON.stringify(otlpOf(options, spans)), responseBytesMax: 65_536 },
        timeoutMs: traceLimits.spansSendTimeMaxMs.value,
      })
      if (status >= 300) throw new Fault('trace/refused', `the collector answers with HTTP ${status}`)
      isTold = false
    } catch (thrown) {
      if (!(thrown instanceof Fault)) throw thrown
      dropped.add(spans.length)
      if (!isTold) log.warn('traces cannot be sent', { url: options.url, error: messageOf(thrown) })
      isTold = true
    }
  }
  scope.spawn('send traces', async (signal) => {
    while (!signal.aborted) {
      await clock.sleep(traceLimits.spansSendEveryMs.value, signal).catch(() => {}) // aborted: the rest is sent
      const batch = waiting
      waiting = []
      if (batch.length > 0) await send(batch)
    }
  })
  return {
    begin(given) {
      const parent = readTraceparent(given)
      if (parent === undefined && !isSampled(untraced++, options.sampleRatio)) return undefined
      if (parent?.isSampled === false) return undefined
      const traceId = parent?.traceId ?? toHex(random.bytes(16)).slice(2)
      const spanId = toHex(random.bytes(8)).slice(2)
      const [wallMs, startMs] = [clock.wallMs(), clock.nowMs()]
      return {
        traceparent: `00-${traceId}-${spanId}-01`,
        end(facts) {
          if (waiting.length >= traceLimits.spansQueuedMax.value) return dropped.add(1)
          const durationMs = clock.nowMs() - startMs
          waiting.push({ traceId, spanId, parentId: parent?.spanId, wallMs, durationMs, ...facts })
        },
      }
    },
  }
}

/** Undefined for text that is no `traceparent`: the trace then begins here (W3C Trace Context, 4.3). */
function readTraceparent(text = '') {
  const found = /^(?!ff)[\da-f]{2}-(?!0{32})([\da-f]{32})-(?!0{16})([\da-f]{16})-([\da-f]{2})(-.*)?$/.exec(
    text,
  )
  if (found === null) return undefined
  const [, traceId = '', spanId = '', flags = ''] = found
  return { traceId, spanId, isSampled: (Number.parseInt(flags, 16) & 1) === 1 }
}

/** Samples evenly, beginning with request 0. */
const isSampled = (request: number, ratio: number): boolean =>
  Math.floor(request * ratio) > Math.floor((request - 1) * ratio)
