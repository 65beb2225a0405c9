import assert from 'node:assert/strict'
import { test } from 'node:test'
import { utf8 } from '#lib/bytes.ts'
import { REDACTED } from '#lib/url-format.ts'
import { silent } from '#io/logger.ts'
import { createMeterRegistry } from '#telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { createGatewayMetrics } from '#gateway/metrics.ts'
import { Endpoint } from './endpoint.ts'

const KEY = 'n0t-a-real-key'

function responseTo(body: string) {
  const endpoint = new Endpoint(
    `https://relay.example/${KEY}`,
    { kind: 'relay', index: 0 },
    {
      http: { request: async () => ({ status: 200, headers: {}, body: utf8(body) }) },
      clock: createVirtualClock(),
      log: silent,
      metrics: createGatewayMetrics(createMeterRegistry()),
    },
  )
  return endpoint.request('eth_chainId', [], { untilMs: 1_000, caller: new AbortController() })
}

test('Endpoint redacts the key of its URL from values and property names of an error, and keeps the JSON valid', async () => {
  const errorWith = (key: string) => ({
    code: 1,
    message: `no "${key}"`,
    data: { [key]: `\n${KEY.slice(1)}` }, // as JSON, the escape and the rest spell the key
  })
  const response = await responseTo(JSON.stringify({ error: errorWith(KEY) }))
  assert.deepEqual(JSON.parse(response?.json ?? ''), errorWith(REDACTED))
})

test('Endpoint treats a result that is nested too deeply as a failure', async () => {
  assert.equal(await responseTo(`{"result":${'['.repeat(100_000)}${']'.repeat(100_000)}}`), undefined)
})
