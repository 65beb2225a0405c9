/** Spans as OTLP in JSON: `ExportTraceServiceRequest` of opentelemetry-proto, with ids in hex and 64-bit numbers as text. */

export interface SpanFacts {
  readonly name: string
  /** Undefined where the request was answered. */
  readonly failure?: string | undefined
  readonly attributes: Readonly<Record<string, string | number>>
}

export interface EndedSpan extends SpanFacts {
  readonly traceId: string
  readonly spanId: string
  readonly parentId: string | undefined
  /** Start, in milliseconds since 1970. */
  readonly wallMs: number
  readonly durationMs: number
}

const SERVER = 2
const ERROR = 2

export function otlpOf(
  { service, instance }: { readonly service: string; readonly instance: string },
  spans: readonly EndedSpan[],
): object {
  const resource = { attributes: listed({ 'service.name': service, 'service.instance.id': instance }) }
  const scopeSpans = [{ scope: { name: 'drover' }, spans: spans.map(spanOf) }]
  return { resourceSpans: [{ resource, scopeSpans }] }
}

function spanOf(span: EndedSpan): object {
  const { traceId, spanId, parentId, name, wallMs, durationMs, attributes, failure } = span
  return {
    ...{ traceId, spanId, name, kind: SERVER, attributes: listed(attributes) },
    ...(parentId !== undefined && { parentSpanId: parentId }),
    ...{ startTimeUnixNano: nanoseconds(wallMs), endTimeUnixNano: nanoseconds(wallMs + durationMs) },
    ...(failure !== undefined && { status: { code: ERROR, message: failure } }),
  }
}

function listed(attributes: SpanFacts['attributes']): readonly object[] {
  return Object.entries(attributes).map(([key, value]) => ({
    key,
    value: typeof value === 'number' ? { intValue: String(value) } : { stringValue: value },
  }))
}

function nanoseconds(ms: number): string {
  return String(BigInt(Math.round(ms * 1_000)) * 1_000n)
}
