/** Tracing options, and the start of the tracer. The OpenTelemetry SDK is loaded only if tracing is enabled. */
import { Fault } from '#base/lib/fault.ts'
import type { OptionTable, OptionValues } from '#base/lib/options.ts'
import type { OtlpTracerDeps } from '#base/telemetry/node/otlp-tracer.ts'
import type { Tracer } from '#base/telemetry/tracing/tracer.ts'
import { ownBuild } from '#service/runtime/release.ts'

export const traceOptions = {
  otlpEndpoint: {
    flag: 'otlp-endpoint',
    type: 'text',
    address: 'http-service',
    secret: 'url',
    value: 'url',
    group: 'Telemetry',
    help: 'Export request traces to this OTLP/HTTP endpoint, such as http://127.0.0.1:4318/v1/traces',
  },
} as const satisfies OptionTable

export type TraceSettings = OptionValues<typeof traceOptions>

/**
 * Starts a tracer that runs until the scope closes.
 *
 * @param service the default `service.name`, such as `drover-gateway`
 * @returns undefined if tracing is disabled
 * @throws Fault options/invalid
 */
export async function tracerFor(
  { id, otlpEndpoint }: TraceSettings & { readonly id: string },
  service: string,
  deps: OtlpTracerDeps,
): Promise<Tracer | undefined> {
  if (!isTracingEnabled(otlpEndpoint, process.env)) return undefined

  const { startOtlpTracer } = await import('#base/telemetry/node/otlp-tracer.ts')
  const resource = { 'service.name': service, 'service.instance.id': id, 'service.version': ownBuild() }
  return startOtlpTracer({ url: otlpEndpoint, sampleRatio: readSampleRatio(process.env), resource }, deps)
}

/** The environment variables that can name the collector, in the SDK's order of precedence. */
const ENDPOINT_VARIABLES = ['OTEL_EXPORTER_OTLP_TRACES_ENDPOINT', 'OTEL_EXPORTER_OTLP_ENDPOINT']

/**
 * Checks whether `--otlp-endpoint` or, failing that, the standard `OTEL_*` variables enable tracing.
 *
 * @throws Fault options/invalid for a malformed endpoint, which the SDK would silently replace with localhost
 */
export function isTracingEnabled(otlpEndpoint: string | undefined, environment: NodeJS.ProcessEnv): boolean {
  if (otlpEndpoint !== undefined) {
    checkEndpoint(otlpEndpoint, '--otlp-endpoint')
    return true
  }

  const read = (name: string): string => environment[name]?.trim().toLowerCase() ?? ''
  if (read('OTEL_SDK_DISABLED') === 'true' || read('OTEL_TRACES_EXPORTER') === 'none') return false

  const variable = ENDPOINT_VARIABLES.find((name) => read(name) !== '')
  if (variable !== undefined) checkEndpoint(read(variable), variable)
  return variable !== undefined
}

/** Reads the fraction of requests to trace, which is 1 by default. @throws Fault options/invalid */
export function readSampleRatio(environment: NodeJS.ProcessEnv): number {
  const ratio = Number(environment['OTEL_TRACES_SAMPLER_ARG']?.trim() || 1)
  if (ratio >= 0 && ratio <= 1) return ratio
  throw new Fault('options/invalid', 'OTEL_TRACES_SAMPLER_ARG must be a number from 0 to 1')
}

function checkEndpoint(url: string, source: string): void {
  // The message omits the URL, which may contain credentials.
  if (!/^https?:$/.test(URL.parse(url)?.protocol ?? ''))
    throw new Fault(
      'options/invalid',
      `${source} must be an http:// or https:// URL of an OpenTelemetry collector`,
    )
}
