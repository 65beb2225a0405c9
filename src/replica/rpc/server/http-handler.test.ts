import assert from 'node:assert/strict'
import test from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { silent } from '#base/io/logger.ts'
import type { HttpRequest } from '#base/io/net/http.ts'
import type { RpcResponse, ResponseItem } from '#ethereum/rpc/server/response.ts'
import { createResponseRenderer } from '#ethereum/rpc/server/http.ts'
import { createReplicaHttpHandler } from './http-handler.ts'
import type { RequestContext } from '#replica/rpc/batch/batch.ts'

const HASH = `0x${'ab'.repeat(32)}` as BlockHash

function edge(
  items: readonly ResponseItem[] = [],
  { batch = false, isReady = true, fails = false, awaitsState = false } = {},
) {
  const requested: RequestContext[] = []
  const logged: string[] = []
  const handle = createReplicaHttpHandler({
    rpcHandler: {
      async handle(_body, context) {
        requested.push(context)
        if (fails) throw new Fault('store/damaged', 'the store is damaged')
        return { batch, items, block: { number: 7, hash: HASH }, verifiedNumber: 5 } satisfies RpcResponse
      },
      served: () => assert.fail('nobody asks'),
      settings: () => assert.fail('nobody asks'),
      releaseIdleView: () => {},
    },
    log: { ...silent, error: (message, fields) => logged.push(`${message}: ${fields?.['error']}`) },
    notReadyReason: () => (isReady ? undefined : 'the disk is full'),
    awaitsState: () => awaitsState,
    metrics: () => 'drover_up 1\n',
  })
  const request = (request: Partial<HttpRequest> = {}) =>
    handle({
      method: 'POST',
      target: '/',
      headers: { 'content-type': 'application/json' },
      body: utf8('{}'),
      remote: '192.0.2.1',
      signal: new AbortController().signal,
      ...request,
    })
  return { request, requested, logged }
}
const responded = (json: string): ResponseItem => ({ kind: 'responded', json })
const retry = (json: string): ResponseItem => ({ kind: 'retry', cause: 'early', json })
const forward: ResponseItem = { kind: 'forward', reason: 'pending', blocks: [], otherwise: '"otherwise"' }
const silentItem: ResponseItem = { kind: 'silent' }

test('a body is released as soon as the handler has returned', async () => {
  const { request, requested } = edge([responded('1')])
  const handledAtRelease: number[] = []
  const response = request({ releaseBody: () => void handledAtRelease.push(requested.length) })
  assert.deepEqual(handledAtRelease, [1])
  assert.equal((await response).body, '1')
})

test('a response reports its block in its headers', async () => {
  const { status, headers, body } = await edge([responded('1')]).request()
  assert.equal(status, 200)
  assert.equal(body, '1')
  assert.equal(headers['x-block-number'], '7')
  assert.equal(headers['x-block-hash'], HASH)
  assert.equal(headers['x-verified-number'], '5')
  assert.equal(headers['content-type'], 'application/json')
})

test('/ready waits for the full state only if the query asks for it', async () => {
  for (const [query, replica, status] of [
    ['', { awaitsState: true }, 200],
    ['?state=full', { awaitsState: true }, 503],
    ['?state=full', { isReady: false }, 503],
    ['?state=full', {}, 200],
    ['?state=ful', {}, 400],
  ] as const) {
    const response = await edge([], replica).request({ method: 'GET', target: `/ready${query}` })
    assert.equal(response.status, status, `${query} ${JSON.stringify(replica)}`)
  }
})

test('responses at the same block each report their own verified number', () => {
  const render = createResponseRenderer()
  const facts = { batch: false, jsons: ['1'], retry: false, block: { number: 7, hash: HASH } }
  const named = [5, 6, 4, undefined].map(
    (verifiedNumber) => render({ ...facts, verifiedNumber }).headers['x-verified-number'],
  )
  assert.deepEqual(named, ['5', '6', '4', undefined])
})

test('a batch response omits notifications, and is empty if there are only notifications', async () => {
  const many = edge([responded('1'), silentItem, forward], { batch: true })
  assert.equal((await many.request()).body, '[1,"otherwise"]')
  assert.equal((await edge([silentItem], { batch: true }).request()).body, '')
})

test('the HTTP status is retryable only if every call failed with a retryable error', async () => {
  const all = await edge([retry('1'), silentItem, retry('2')], { batch: true }).request()
  assert.deepEqual([all.status, all.headers['retry-after'], all.body], [503, '1', '[1,2]'])
  const some = await edge([retry('1'), responded('2')], { batch: true }).request()
  assert.deepEqual([some.status, some.headers['retry-after']], [200, undefined])
})

test('X-Min-Block accepts decimal or hex, and HTTP callers cannot choose a head', async () => {
  const { request, requested } = edge([responded('1')])
  const type = { 'content-type': 'application/json' }
  for (const [header, minBlock] of [
    ['12', 12],
    ['0x1F', 31],
    [undefined, 0],
  ] as const) {
    await request({ headers: { ...type, 'x-min-block': header, 'x-head': `9:${HASH}` } })
    assert.equal(requested.at(-1)?.minBlock, minBlock)
    assert.equal(requested.at(-1)?.head, undefined)
  }
  for (const header of ['', '-1', '1.5', 'latest', '9'.repeat(30)])
    assert.equal((await request({ headers: { ...type, 'x-min-block': header } })).status, 400, header)
})

test('non-JSON-RPC requests are rejected as in geth', async () => {
  const { request, requested } = edge()
  for (const type of ['text/plain', 'application/jsonx', undefined]) {
    const { status, body } = await request({ headers: { 'content-type': type } })
    assert.deepEqual([status, body], [415, 'invalid content type, only application/json is supported'])
  }
  for (const method of ['PUT', 'DELETE', 'PATCH'])
    assert.deepEqual(pick(await request({ method })), [405, 'method not allowed'])
  for (const empty of ['', ' \r\n']) assert.deepEqual(pick(await request({ body: utf8(empty) })), [200, ''])
  assert.equal(requested.length, 0)
  await request({ body: utf8('\f') })
  assert.equal(requested.length, 1, 'a form feed is not whitespace in JSON')
  for (const type of ['application/json; charset=utf-8', 'application/json-rpc', 'application/jsonrequest'])
    assert.equal((await edge([responded('1')]).request({ headers: { 'content-type': type } })).status, 200)
})

test('a CORS preflight allows every requested header', async () => {
  const wanted = 'content-type,x-client,authorization'
  const asking = { 'access-control-request-headers': wanted }
  const { status, headers } = await edge().request({ method: 'OPTIONS', headers: asking })
  assert.equal(status, 204)
  assert.equal(headers['access-control-allow-headers'], wanted)
  assert.match(headers['access-control-allow-methods'] as string, /POST/)
})

test('the HTTP handler serves liveness, readiness and metrics endpoints', async () => {
  const get = async (target: string, isReady = true) =>
    pick(await edge([], { isReady }).request({ method: 'GET', target }))
  assert.deepEqual(await get('/'), [200, ''])
  assert.deepEqual(await get('/live', false), [200, 'live'])
  assert.deepEqual(await get('/ready'), [200, 'ready'])
  assert.deepEqual(await get('/ready', false), [503, 'the disk is full'])
  assert.deepEqual(await get('/metrics?x=1'), [200, 'drover_up 1\n'])
  assert.equal((await get('/toString'))[0], 404)
})

test('a store read error fails only that request and is logged', async () => {
  const { request, logged } = edge([], { fails: true })
  const { status, body } = await request()
  assert.equal(status, 500)
  assert.equal(JSON.parse(body as string).error.code, -32603)
  assert.deepEqual(logged, ['a request failed: the store is damaged'])
})

function pick({ status, body }: { status: number; body: unknown }): unknown[] {
  return [status, body]
}
