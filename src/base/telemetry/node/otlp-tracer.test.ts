import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type IncomingHttpHeaders } from 'node:http'
import type { AddressInfo } from 'node:net'
import { json } from 'node:stream/consumers'
import test, { type TestContext } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { openScope } from '#base/lib/scope.ts'
import { silent } from '#base/io/logger.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { traceLimits } from '#base/telemetry/tracing/tracer.ts'
import { type OtlpTracerOptions, startOtlpTracer } from './otlp-tracer.ts'

const PARENT = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01'
const RESULT = { name: 'eth_call', attributes: { 'rpc.system': 'jsonrpc' } }

interface ResourceSpans {
  readonly resource: {
    readonly attributes: readonly { readonly key: string; readonly value: { readonly stringValue: string } }[]
  }
  readonly scopeSpans: readonly { readonly spans: readonly Record<string, unknown>[] }[]
}

/** Starts a collector that responds with `statuses` in order, and repeats the last one. */
async function startCollector(t: TestContext, ...statuses: readonly number[]) {
  const requests: { path: string | undefined; headers: IncomingHttpHeaders; body: ResourceSpans }[] = []
  const server = createServer((request, response) => {
    void json(request).then((body) => {
      const [resourceSpans] = (body as { resourceSpans: [ResourceSpans] }).resourceSpans
      response.writeHead(statuses[requests.length] ?? statuses.at(-1) ?? 200).end('{}')
      requests.push({ path: request.url, headers: request.headers, body: resourceSpans })
    })
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const close = (): void => server.close().closeAllConnections()
  t.after(close)
  const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  const spans = () => requests.flatMap(({ body }) => body.scopeSpans.flatMap((scope) => scope.spans))
  return { origin, url: `${origin}/v1/traces`, requests, spans, close }
}

function setUp(options: Partial<OtlpTracerOptions> = {}) {
  const clock = createVirtualClock()
  const meter = createMeterRegistry()
  const scope = openScope('test')
  const warnings: string[] = []
  const tracer = startOtlpTracer(
    {
      url: 'http://127.0.0.1:1/v1/traces',
      sampleRatio: 1,
      resource: { 'service.name': 'drover-gateway', 'service.instance.id': 'g1' },
      ...options,
    },
    { clock, meter, scope, log: { ...silent, warn: (message) => void warnings.push(message) } },
  )
  const dropped = (): number =>
    Number(/^drover_tracing_spans_dropped_total (\d+)$/m.exec(meter.render())?.[1])
  return { clock, tracer, scope, dropped, warnings }
}

test("a span continues its caller's trace, and is exported with its times and status", async (t) => {
  const collector = await startCollector(t)
  const { clock, tracer, scope } = setUp({ url: collector.url })
  const span = tracer.begin(PARENT)
  const startedMs = clock.wallMs()
  await clock.advance(12)
  span?.end({ ...RESULT, failure: 'HTTP 503' })
  while (collector.requests.length === 0) await sleep(20, undefined, { signal: t.signal })
  const [sent = {}] = collector.spans()
  assert.deepEqual(
    [sent['traceId'], sent['parentSpanId'], sent['name'], sent['kind'], sent['status']],
    ['0af7651916cd43dd8448eb211c80319c', 'b7ad6b7169203331', 'eth_call', 2, { code: 2, message: 'HTTP 503' }],
  )
  assert.deepEqual(sent['attributes'], [{ key: 'rpc.system', value: { stringValue: 'jsonrpc' } }])
  assert.equal(span?.traceparent, `00-${String(sent['traceId'])}-${String(sent['spanId'])}-01`)
  assert.equal(sent['startTimeUnixNano'], `${startedMs}000000`)
  assert.equal(sent['endTimeUnixNano'], `${startedMs + 12}000000`)
  await scope.close()
})

test('an unsampled caller is not traced, and a malformed traceparent starts a new trace', () => {
  const { tracer } = setUp()
  assert.equal(tracer.begin(PARENT.replace(/01$/, '00')), undefined)
  for (const text of [
    '',
    'x',
    PARENT.replace('b7ad6b7169203331', '0'.repeat(16)),
    PARENT.replace(/^00/, 'ff'),
  ])
    assert.doesNotMatch(tracer.begin(text)?.traceparent ?? '0af76519', /0af76519/)
})

test('the sample ratio applies only to requests without a traceparent', () => {
  for (const sampleRatio of [0, 0.1, 0.75, 1]) {
    const { tracer } = setUp({ sampleRatio })
    const traced = Array.from({ length: 100 }, () => tracer.begin(undefined)).filter(Boolean)
    assert.equal(traced.length, 100 * sampleRatio)
    assert.notEqual(tracer.begin(PARENT), undefined)
  }
})

test('spans that overflow the queue or are rejected are counted, with one warning', async (t) => {
  const { tracer, dropped, scope, warnings } = setUp({ url: (await startCollector(t, 400)).url })
  const limit = traceLimits.spansQueuedMax.value
  for (let i = 0; i < limit + 3; i++) tracer.begin(undefined)?.end(RESULT)
  assert.equal(dropped(), 3)
  while (dropped() < limit + 3) await sleep(20, undefined, { signal: t.signal })

  tracer.begin(undefined)?.end(RESULT)
  assert.equal(dropped(), limit + 3, 'failed exports free their queue space')
  await scope.close()
  assert.equal(dropped(), limit + 4)
  assert.equal(warnings.length, 1)
})

test('spans for an unreachable collector are counted as dropped', async (t) => {
  const collector = await startCollector(t)
  collector.close()
  const { tracer, dropped, scope } = setUp({ url: collector.url })
  tracer.begin(undefined)?.end(RESULT)
  await scope.close()
  assert.equal(dropped(), 1)
})

test('an export is retried while the collector is unavailable', async (t) => {
  const collector = await startCollector(t, 503, 200)
  const { tracer, dropped, scope } = setUp({ url: collector.url })
  tracer.begin(undefined)?.end(RESULT)
  await scope.close()
  assert.deepEqual([collector.requests.length, dropped()], [2, 0])
})

test('the OTEL_* variables set the endpoint, headers, service name and resource attributes', async (t) => {
  const collector = await startCollector(t)
  const variables = {
    OTEL_EXPORTER_OTLP_ENDPOINT: collector.origin,
    OTEL_EXPORTER_OTLP_HEADERS: 'authorization=Bearer%20token',
    OTEL_SERVICE_NAME: 'edge',
    OTEL_RESOURCE_ATTRIBUTES: 'cloud.region=eu',
  }
  Object.assign(process.env, variables)
  t.after(() => Object.keys(variables).forEach((name) => delete process.env[name]))
  const { tracer, scope } = setUp({ url: undefined })
  tracer.begin(undefined)?.end(RESULT)
  await scope.close()
  const [request] = collector.requests
  assert.deepEqual([request?.path, request?.headers.authorization], ['/v1/traces', 'Bearer token'])
  const resource = new Map(
    request?.body.resource.attributes.map(({ key, value }) => [key, value.stringValue]),
  )
  assert.deepEqual(
    ['service.name', 'service.instance.id', 'cloud.region'].map((key) => resource.get(key)),
    ['edge', 'g1', 'eu'],
  )
})
