/**
 * A Tracer that exports spans with the OpenTelemetry SDK, as OTLP over HTTP in JSON. The SDK reads the standard
 * `OTEL_*` variables. Spans that overflow the queue or cannot be exported are dropped and counted, so a slow or
 * unreachable collector never delays a request.
 *
 * The SDK is slow to load: import this module dynamically, and only if tracing is enabled.
 */
import { once } from 'node:events'
import {
  type HrTime,
  ROOT_CONTEXT,
  type SpanContext,
  SpanKind,
  SpanStatusCode,
  TraceFlags,
  trace,
} from '@opentelemetry/api'
import { OTLPTraceExporter } from '@opentelemetry/exporter-trace-otlp-http'
import {
  defaultResource,
  detectResources,
  envDetector,
  resourceFromAttributes,
} from '@opentelemetry/resources'
import { BatchSpanProcessor, type SpanExporter, TracerProvider } from '@opentelemetry/sdk-trace'
import { messageOf } from '#base/lib/fault.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Meter } from '#base/io/meter.ts'
import { type Tracer, traceLimits } from '#base/telemetry/tracing/tracer.ts'

export interface OtlpTracerOptions {
  /** The collector's traces endpoint. If undefined, it comes from the `OTEL_EXPORTER_OTLP_*` variables. */
  readonly url: string | undefined
  /** The fraction of requests without a `traceparent` to trace. */
  readonly sampleRatio: number
  /** Resource attributes. `OTEL_SERVICE_NAME` and `OTEL_RESOURCE_ATTRIBUTES` override them. */
  readonly resource: Readonly<Record<string, string>>
}

export interface OtlpTracerDeps {
  readonly clock: Clock
  readonly log: Logger
  readonly meter: Meter
  readonly scope: Scope
}

/** Starts a tracer. Closing the scope exports the remaining spans. */
export function startOtlpTracer(options: OtlpTracerOptions, deps: OtlpTracerDeps): Tracer {
  const { clock, scope } = deps
  const exporter = createBoundedExporter(options.url, deps)
  const provider = new TracerProvider({
    resource: defaultResource()
      .merge(resourceFromAttributes(options.resource))
      .merge(detectResources({ detectors: [envDetector] })),
    spanProcessors: [
      new BatchSpanProcessor({
        exporter,
        maxQueueSize: traceLimits.spansQueuedMax.value,
        scheduledDelayMillis: traceLimits.spansSendEveryMs.value,
      }),
    ],
  })

  scope.spawn('flush spans at shutdown', async (signal) => {
    if (!signal.aborted) await once(signal, 'abort')
    // Ignore a rejection, which means that an export has failed: the exporter has already logged and counted
    // it.
    await Promise.allSettled([provider.shutdown()])
  })

  const tracer = provider.getTracer('drover')
  const sampleRoot = createSampler(options.sampleRatio)
  return {
    begin(traceparent) {
      // Sample before calling the SDK, so that an unsampled request allocates no random IDs and no span.
      const parent = parseTraceparent(traceparent)
      const isSampled = parent === undefined ? sampleRoot() : parent.traceFlags !== 0
      if (!isSampled) return undefined

      const wallMs = clock.wallMs()
      const startMs = clock.nowMs()
      const context = parent === undefined ? ROOT_CONTEXT : trace.setSpanContext(ROOT_CONTEXT, parent)
      const span = tracer.startSpan('request', { kind: SpanKind.SERVER, startTime: hrTime(wallMs) }, context)
      const { traceId, spanId } = span.spanContext()

      return {
        traceparent: `00-${traceId}-${spanId}-01`,
        end({ name, attributes, failure }) {
          if (!exporter.reserve()) return
          span.updateName(name).setAttributes(attributes)
          if (failure !== undefined) span.setStatus({ code: SpanStatusCode.ERROR, message: failure })
          span.end(hrTime(wallMs + (clock.nowMs() - startMs)))
        },
      }
    },
  }
}

interface BoundedExporter extends SpanExporter {
  /** Reserves queue space for one span until its export ends. Counts a drop and returns false if there is none. */
  reserve(): boolean
}

/** Wraps the OTLP exporter to count and log dropped spans, which the SDK would discard silently. */
function createBoundedExporter(url: string | undefined, { log, meter }: OtlpTracerDeps): BoundedExporter {
  const otlp = new OTLPTraceExporter({
    ...(url !== undefined && { url }),
    timeoutMillis: traceLimits.spansSendTimeMaxMs.value,
  })
  const dropped = meter.counter(
    'drover_tracing_spans_dropped_total',
    'Dropped trace spans: those that did not fit in the queue or could not be exported.',
  )

  let reserved = 0
  let isFailing = false

  return {
    reserve() {
      const fits = reserved < traceLimits.spansQueuedMax.value
      if (fits) reserved++
      else dropped.add(1)
      return fits
    },
    export(spans, done) {
      otlp.export(spans, (result) => {
        const { error } = result
        reserved -= spans.length
        if (error !== undefined) dropped.add(spans.length)
        if (error !== undefined && !isFailing)
          log.warn('cannot export traces: check the OTLP endpoint and the collector', {
            error: messageOf(error),
          })

        isFailing = error !== undefined
        log.recordJob?.('trace-export', isFailing ? 'failed' : 'succeeded')
        done(result)
      })
    },
    shutdown: () => otlp.shutdown(),
  }
}

/** Returns a function that is true for `ratio` of its calls, evenly spaced and starting with the first. */
function createSampler(ratio: number): () => boolean {
  let calls = 0
  return () => {
    const sampledBefore = Math.ceil(calls * ratio)
    calls++
    return sampledBefore < Math.ceil(calls * ratio)
  }
}

const TRACEPARENT = /^(?!ff)[\da-f]{2}-(?!0{32})([\da-f]{32})-(?!0{16})([\da-f]{16})-([\da-f]{2})(-.*)?$/

/** Parses a `traceparent` header (W3C Trace Context §3.2). Returns undefined if it is malformed. */
function parseTraceparent(header = ''): SpanContext | undefined {
  const match = TRACEPARENT.exec(header)
  if (match === null) return undefined
  const [, traceId = '', spanId = '', flags = ''] = match
  return { traceId, spanId, traceFlags: Number.parseInt(flags, 16) & TraceFlags.SAMPLED, isRemote: true }
}

/** Converts Unix milliseconds to the SDK's pair of seconds and nanoseconds. */
function hrTime(epochMs: number): HrTime {
  const microseconds = Math.round(epochMs * 1_000)
  return [Math.floor(microseconds / 1e6), (microseconds % 1e6) * 1_000]
}
