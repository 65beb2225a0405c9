/** Where a process sends its traces. Nothing is traced, and nothing is loaded, where `--otlp-endpoint` is not given. */
import { createHttpClient } from '#io/node/http/client.ts'
import type { OptionTable, OptionValues } from '#lib/options.ts'
import type { Scope } from '#lib/scope.ts'
import { startTracer, type Tracer, type TracerParts } from '#telemetry/tracing/tracer.ts'

export const traceOptions = {
  otlpEndpoint: {
    flag: 'otlp-endpoint',
    type: 'text',
    secret: 'url',
    value: 'url',
    group: 'Telemetry',
    help: 'Export request traces to this OTLP/HTTP endpoint, such as http://127.0.0.1:4318/v1/traces',
  },
  otlpSampleRatio: {
    flag: 'otlp-sample-ratio',
    type: 'ratio',
    default: '1',
    group: 'Telemetry',
    help: 'Fraction of requests to trace. Requests with a traceparent header follow its sampling decision',
  },
} as const satisfies OptionTable

export type TraceSettings = OptionValues<typeof traceOptions>

/** @param service name in the traces, as `drover-gateway`. @returns undefined where traces are off */
export function tracerFor(
  { id, otlpEndpoint, otlpSampleRatio }: TraceSettings & { readonly id: string },
  service: string,
  { scope, ...parts }: Omit<TracerParts, 'http'> & { readonly scope: Scope },
): Tracer | undefined {
  if (otlpEndpoint === undefined) return undefined
  const http = createHttpClient()
  scope.defer(() => http.close())
  return startTracer(
    { url: otlpEndpoint, sampleRatio: otlpSampleRatio, service, instance: id },
    { ...parts, http },
    scope,
  )
}
