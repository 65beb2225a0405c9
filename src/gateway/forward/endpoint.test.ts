import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { REDACTED } from '#base/lib/url-format.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { createGatewayMetrics } from '#gateway/metrics.ts'
import type { Links } from '#gateway/routing/links.ts'
import { Endpoint, type EndpointDeps } from './endpoint.ts'
import { Upstream } from './upstreams.ts'
import { collectBody } from '#base/io/net/http.ts'
import { Fault } from '#base/lib/fault.ts'
import { ownCall } from '#gateway/calls/calls.ts'
import { success } from './success.ts'

const KEY = 'n0t-a-real-key'

function responseTo(body: string, method = 'eth_chainId', traceFormat?: 'geth') {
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
  return endpoint.request(method, [], { untilMs: 1_000, caller: new AbortController(), traceFormat })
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

test("Endpoint keeps the error codes of geth's trace_* methods", async () => {
  const error = { code: -32001, message: 'block not found' }
  const response = await responseTo(JSON.stringify({ error }), 'trace_filter', 'geth')
  assert.deepEqual(JSON.parse(response?.json ?? ''), error)
})

test('Endpoint treats a result that is nested too deeply as a failure', async () => {
  assert.equal(await responseTo(`{"result":${'['.repeat(100_000)}${']'.repeat(100_000)}}`), undefined)
})

test('Endpoint accepts a call trace of the greatest depth that the EVM allows', async () => {
  const json = `${'{"calls":['.repeat(1_024)}{"logs":[{"topics":[]}]}${']}'.repeat(1_024)}`
  assert.deepEqual(await responseTo(`{"result":${json}}`), { kind: 'result', json })
})

test('an upstream serves eth_getAccountInfo through three other methods, or not at all', async () => {
  const results = new Map(
    Object.entries({
      eth_chainId: '0x1',
      eth_getBalance: '0x7',
      eth_getTransactionCount: '0x2',
      eth_getCode: '0xfe',
    }),
  )
  const deps: EndpointDeps = {
    http: {
      async request(_url, options) {
        const result = results.get(JSON.parse(fromUtf8(options?.body as Uint8Array)).method)
        const response = result ? { result } : { error: { code: -32000, message: 'header not found' } }
        return { status: 200, headers: {}, body: utf8(JSON.stringify(response)) }
      },
    },
    clock: createVirtualClock(),
    log: silent,
    metrics: createGatewayMetrics(createMeterRegistry()),
  }
  const endpoint = new Endpoint('https://archive.example', { kind: 'upstream', index: 0 }, deps)
  const links = { identity: () => ({ chainId: 1 }) } as Pick<Links, 'identity'>
  const upstream = new Upstream(endpoint, { ...deps, links })
  const read = () =>
    upstream.request(
      { method: 'eth_getAccountInfo' },
      { untilMs: 1_000, caller: new AbortController() },
      'last',
    )
  const json = '{"balance":"0x7","nonce":"0x2","code":"0xfe"}'
  assert.deepEqual((await read()).value, { kind: 'result', json, isUpstream: true })
  results.delete('eth_getCode')
  assert.deepEqual(await read(), { kind: 'lacks' })
})

test("an upstream's large result is passed on within the size limit, if the gateway need not read it", async () => {
  const read = async (responseBytesMax: number, mayStream: boolean) => {
    const deps: EndpointDeps = {
      http: {
        async request(_url, { overflow }) {
          const sink = overflow?.()
          if (sink === undefined) throw new Fault('net/response-too-large', 'too large')
          for (const piece of ['{"result":[1,', '2],"id":1}']) sink.write(utf8(piece))
          sink.end()
          return { status: 200, headers: {}, body: new Uint8Array(0) }
        },
      },
      sizeLimits: { responseBytesMax },
      clock: createVirtualClock(),
      log: silent,
      metrics: createGatewayMetrics(createMeterRegistry()),
    }
    const endpoint = new Endpoint('https://archive.example', { kind: 'upstream', index: 0 }, deps)
    const response = await endpoint.request('trace_block', [], {
      untilMs: 1_000,
      caller: new AbortController(),
      mayStream,
    })
    const { json: body = '' } = success(ownCall('trace_block', [], '7'), response ?? assert.fail())
    return JSON.parse(fromUtf8(await collectBody({ body })))
  }
  assert.deepEqual(await read(100, true), { jsonrpc: '2.0', id: 7, result: [1, 2] })
  assert.equal((await read(20, true)).error.code, -32003)
  assert.equal((await read(100, false)).error.code, -32003)
})
