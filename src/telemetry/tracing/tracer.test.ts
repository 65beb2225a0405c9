import assert from 'node:assert/strict'
import test from 'node:test'
import { Fault } from '#lib/fault.ts'
import { createPrng } from '#lib/prng.ts'
import { silent } from '#io/logger.ts'
import { createMeterRegistry } from '#telemetry/metrics/meter-registry.ts'
import type { HttpClient } from '#io/net/http.ts'
import { openScope } from '#lib/scope.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { startTracer, traceLimits } from './tracer.ts'

const PARENT = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01'
const facts = { name: 'eth_call', attributes: { 'rpc.system': 'jsonrpc' } }

interface Sent {
  readonly resourceSpans: readonly {
    readonly scopeSpans: readonly { readonly spans: readonly Record<string, unknown>[] }[]
  }[]
}

function rig({
  sampleRatio = 1,
  answers = async () => 200,
}: {
  sampleRatio?: number
  answers?: () => Promise<number>
} = {}) {
  const clock = createVirtualClock()
  const meter = createMeterRegistry()
  const spans: Record<string, unknown>[] = []
  const http: HttpClient = {
    async request(_, { body }) {
      const { resourceSpans } = JSON.parse(String(body)) as Sent
      spans.push(...(resourceSpans[0]?.scopeSpans[0]?.spans ?? []))
      return { status: await answers(), headers: {}, body: new Uint8Array() }
    },
  }
  const scope = openScope('test')
  const tracer = startTracer(
    { url: 'http://collector', sampleRatio, service: 'drover-gateway', instance: 'g1' },
    { clock, random: createPrng(1), log: silent, meter, http },
    scope,
  )
  const dropped = (): number =>
    Number(/^drover_tracing_spans_dropped_total (\d+)$/m.exec(meter.render())?.[1])
  return { clock, tracer, spans, scope, dropped }
}

test('a span goes on with the trace of its caller, and is sent with its times', async () => {
  const { clock, tracer, spans, scope } = rig()
  const span = tracer.begin(PARENT)
  const startedMs = clock.wallMs()
  await clock.advance(12)
  span?.end(facts)
  await clock.advance(1_000)
  const [sent] = spans
  assert.deepEqual(
    [sent?.['traceId'], sent?.['parentSpanId'], sent?.['name'], sent?.['kind']],
    ['0af7651916cd43dd8448eb211c80319c', 'b7ad6b7169203331', 'eth_call', 2],
  )
  assert.equal(span?.traceparent, `00-${String(sent?.['traceId'])}-${String(sent?.['spanId'])}-01`)
  assert.equal(sent?.['startTimeUnixNano'], `${startedMs}000000`)
  assert.equal(sent?.['endTimeUnixNano'], `${startedMs + 12}000000`)
  await scope.close()
})

test('a caller that does not sample is not traced, and text that is no traceparent begins a trace', () => {
  const { tracer } = rig()
  assert.equal(tracer.begin(PARENT.replace(/01$/, '00')), undefined)
  for (const text of [
    '',
    'x',
    PARENT.replace('b7ad6b7169203331', '0'.repeat(16)),
    PARENT.replace(/^00/, 'ff'),
  ])
    assert.doesNotMatch(tracer.begin(text)?.traceparent ?? '0af765', /0af765/)
})

test('of many requests one in so many is traced', () => {
  const { tracer } = rig({ sampleRatio: 0.1 })
  const traced = Array.from({ length: 100 }, () => tracer.begin(undefined)).filter(Boolean)
  assert.equal(traced.length, 10)
})

test('spans that do not fit, and those that the collector does not take, are counted', async () => {
  let status = 503
  const { clock, tracer, dropped, scope } = rig({
    async answers() {
      if (status === 0) throw new Fault('net/unreachable', 'nobody answers')
      return status
    },
  })
  const limit = traceLimits.spansQueuedMax.value
  for (let i = 0; i < limit + 3; i++) tracer.begin(undefined)?.end(facts)
  assert.equal(dropped(), 3)
  await clock.advance(1_000)
  assert.equal(dropped(), limit + 3)
  status = 0
  tracer.begin(undefined)?.end(facts)
  await clock.advance(1_000)
  assert.equal(dropped(), limit + 4)
  await scope.close()
})
