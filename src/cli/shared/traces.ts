/** Where a process sends its traces. Nothing is traced, and nothing is loaded, where `--traces` is not given. */
import { createHttpClient } from '#io/node/http/client.ts'
import type { OptionTable, OptionValues } from '#lib/options.ts'
import type { Scope } from '#lib/scope.ts'
import { startTracer, type Tracer, type TracerParts } from '#telemetry/tracing/tracer.ts'

export const traceOptions = {
  tracesUrl: {
    flag: 'traces',
    type: 'text',
    value: 'URL',
    secret: 'url',
    help: 'send traces of requests to this OpenTelemetry collector (OTLP over HTTP), for example http://127.0.0.1:4318/v1/traces',
  },
  tracesEvery: {
    flag: 'traces-every',
    type: 'integer',
    default: '1',
    min: 1,
    max: 1_000_000,
    help: 'trace one of so many requests. A request with a traceparent header is traced as that header says',
  },
} as const satisfies OptionTable

export type TraceSettings = OptionValues<typeof traceOptions>

/** @param service name in the traces, as `drover-gateway`. @returns undefined where traces are off */
export function tracerFor(
  { id, tracesUrl, tracesEvery }: TraceSettings & { readonly id: string },
  service: string,
  { scope, ...parts }: Omit<TracerParts, 'http'> & { readonly scope: Scope },
): Tracer | undefined {
  if (tracesUrl === undefined) return undefined
  const http = createHttpClient()
  scope.defer(() => http.close())
  return startTracer({ url: tracesUrl, every: tracesEvery, service, instance: id }, { ...parts, http }, scope)
}
