import assert from 'node:assert/strict'
import { once } from 'node:events'
import test, { type TestContext } from 'node:test'
import '#test/support/wasm.ts'
import { silent } from '#base/io/logger.ts'
import { createHttpServer } from '#base/io/node/http/server.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { fromHex, toHex, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { HALTING_CONDITIONS } from '#base/telemetry/condition-table.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { PASS_THROUGH } from '#ethereum/rpc/pass-through/table.ts'
import type { RpcHandlerOptions } from '#replica/rpc/batch/rpc-handler.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'
import { createTestHandler, type TestHandler } from '#replica/testing/test-handler.ts'
import { openStore } from '#store/open-store.ts'
import { createSharedStatus, SHARED_STATUS_BYTES } from '#store/progress/shared-status.ts'
import type { StoreWriter } from '#store/store.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { createTestPort } from './testing/test-port.ts'

const ALICE = makeAddress(0xa11ce)
const alice = toHex(ALICE)
const UNKNOWN = `0x${'55'.repeat(32)}`
const NUMBER = call('eth_blockNumber')

interface Setup extends Partial<RpcHandlerOptions> {
  readonly holds?: 'all' | 'state'
  readonly opened?: Promise<void>
}

/** A replica at block 1, and its port. Alice's balance at block n is n. */
function replica(t: TestContext, { holds = 'all', opened, ...options }: Setup = {}) {
  const chain = createChainBuilder()
  const store = openStore(memoryKeyValue(), { compress: stored, holds })
  store.initialise(chain.identity, chain.genesis)
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  sharedStatus.setReady()

  const clock = createVirtualClock()
  const logged: string[] = []
  const log = {
    ...silent,
    error: (message: string) => logged.push(message),
    warn: (message: string) => logged.push(message),
  }
  const handler: TestHandler = createTestHandler(
    { ...REPLICA_DEFAULTS, clientVersion: 'test', cacheBytes: 0, ...options },
    { store, sharedStatus, config: chain.genesis.config, clock, log, meter: createMeterRegistry() },
  )
  const port = createTestPort(t, handler, opened)

  /** Commits without telling this thread, as the applier has done for a moment. */
  const write = (change: (writer: StoreWriter) => void): void =>
    sharedStatus.setSequence(store.commit(change))
  const grow = (): Frame => {
    const balance = BigInt(handler.head().head.number + 1)
    const frame = chain.next({
      accounts: [{ address: ALICE, after: { nonce: 0n, balance, codeHash: fromHex(EMPTY_CODE_HASH) } }],
    })
    write((writer) => writer.apply(frame))
    return frame
  }
  const add = (): Frame => {
    const join = handler.head().head
    const frame = grow()
    const change = { join, removed: [], added: [refOf(frame.block.header)] }
    port.committed([{ position: sharedStatus.sequence(), change }])
    return frame
  }

  const get = async (target: string) => {
    const { status, body } = await port.request({ method: 'GET', target })
    return [status, body]
  }
  return { ...port, first: add(), get, grow, add, write, handler, sharedStatus, clock, logged }
}

function call(method: string, ...params: unknown[]) {
  return { jsonrpc: '2.0', id: 1, method, params }
}

function balanceAt(block: string) {
  return call('eth_getBalance', alice, block)
}

test('probes and scrapes do not start the gateway', async (t) => {
  const { get, handler, clock, logged } = replica(t)
  const settings = t.mock.method(handler, 'settings')

  assert.deepEqual(await get('/'), [200, ''])
  assert.deepEqual(await get('/live'), [200, 'live'])
  assert.deepEqual(await get('/ready'), [200, 'ready'])
  assert.match(`${await get('/metrics?x=1')}`, /^200,[^]*^drover_replica_responses_aborted_total 0$/m)
  for (const path of ['/toString', '/status']) assert.equal((await get(path))[0], 404)

  await clock.advance(2_000)
  assert.deepEqual([settings.mock.callCount(), logged], [0, []])
})

test("the port's gateway appears in no metric and no log line, but its retryable errors are counted", async (t) => {
  const { postInTime, meter, clock, logged } = replica(t)
  await postInTime(NUMBER, { 'x-min-block': '9' })
  await clock.advance(60_000)

  assert.doesNotMatch(meter.render(), /drover_gateway/)
  assert.match(meter.render(), /^drover_rpc_retryable_errors_total\{reason="below_min_block"\} 1$/m)
  assert.deepEqual(logged, [])
})

test('/ready waits for the full state only if the query asks for it', async (t) => {
  const { get, sharedStatus } = replica(t)
  const statuses = () =>
    Promise.all(['', '?state=full', '?state=ful'].map(async (query) => (await get(`/ready${query}`))[0]))
  assert.deepEqual(await statuses(), [200, 200, 400])

  t.mock.method(sharedStatus, 'awaitsState', () => true)
  assert.deepEqual(await statuses(), [200, 503, 400])

  sharedStatus.setConditions(['store/disk-low'])
  assert.deepEqual(await statuses(), [503, 503, 400])
  assert.deepEqual(await get('/live'), [200, 'live'])
})

test('a response reports its block, and a public condition, in its headers', async (t) => {
  const { post, first, sharedStatus } = replica(t)
  sharedStatus.setConditions(['fork/no-rules'])

  for (const request of [balanceAt('latest'), NUMBER]) {
    const { status, headers, json } = await post(request)
    assert.deepEqual([status, json.result, headers['content-type']], [200, '0x1', 'application/json'])
    assert.deepEqual([headers['x-block-number'], headers['x-block-hash']], ['1', first.block.header.hash])
    assert.equal(headers['x-drover-condition'], 'fork/no-rules')
    assert.equal(headers['x-verified-number'], '0')
  }
})

test('a commit is served before this thread is told of it, so that all threads agree', async (t) => {
  const { post, grow } = replica(t)
  assert.equal((await post(NUMBER)).json.result, '0x1')
  grow()
  assert.deepEqual(
    [(await post(NUMBER)).json.result, (await post(balanceAt('latest'))).json.result],
    ['0x2', '0x2'],
  )
})

test('a batch omits notifications, and is empty if there are only notifications', async (t) => {
  const { post } = replica(t)
  const notification = { ...balanceAt('latest'), id: undefined }
  assert.equal((await post([NUMBER, notification, balanceAt('latest')])).json.length, 2)
  assert.equal((await post([notification])).body, '')
})

test("the replica's limit on a batch applies, also while it is not ready", async (t) => {
  const { post, sharedStatus } = replica(t, { batchRequestLimit: 2 })
  sharedStatus.setConditions(['feed/stale'])
  assert.match((await post([NUMBER, NUMBER, NUMBER])).body, /batch too large/)
  sharedStatus.setConditions([])
  assert.match((await post(Array(3).fill(balanceAt('latest')))).body, /batch too large/)
})

test("a call that needs a node gets the replica's own response at once", async (t) => {
  const { post } = replica(t)
  for (const [request, expected] of [
    [call('eth_getTransactionByHash', UNKNOWN), null],
    [call('eth_getBlockByHash', UNKNOWN, false), null],
    [call('net_peerCount'), '0x0'],
    [call('eth_pendingTransactions'), []],
    [call('eth_syncing'), false],
    [call('eth_getTransactionCount', alice, 'pending'), /^-32000 pending state is not available/],
    [call('eth_sendRawTransaction', '0x00'), /^-32000 this request needs a node: send it to a gateway/],
    [call('txpool_status'), /^-32000 this request needs a node: send it to a gateway/],
    [call('txpool_content'), /^-32000 this request needs a node: send it to a gateway/],
    [call('debug_traceBlockByNumber', '0x1', { tracer: '{}' }), /^-32000 a JavaScript tracer needs a node/],
    [call('eth_newBlockFilter'), /^-32601 replicas do not support filters/],
    [call('eth_getFilterLogs', '0x1'), /^-32601 replicas do not support filters/],
    [call('admin_peers'), /^-32601 the method admin_peers does not exist/],
  ] as const) {
    for (const body of [request, [NUMBER, request]]) {
      const { status, json } = await post(body)
      const { result, error } = [json].flat().at(-1)
      assert.equal(status, 200)
      if (expected instanceof RegExp) assert.match(`${error?.code} ${error?.message}`, expected)
      else assert.deepEqual(result, expected, request.method)
    }
  }
})

test('no error advises an option of gateways', async (t) => {
  const { post } = replica(t)
  for (const method of [...Object.keys(METHODS), ...PASS_THROUGH.keys()])
    assert.doesNotMatch((await post(call(method))).body, /--forward-methods|start it with --masters/, method)
})

test('a replica without the index names the option that a call needs', async (t) => {
  const { post } = replica(t, { holds: 'state' })
  assert.equal((await post(balanceAt('latest'))).json.result, '0x1')
  for (const method of ['eth_getTransactionReceipt', 'debug_traceTransaction'])
    assert.match((await post(call(method, UNKNOWN))).json.error.message, /needs a replica with --serve/)
})

test('a request for an announced block waits for it, and then the whole batch is read there', async (t) => {
  const { post, add, committed, sharedStatus, clock } = replica(t)
  await post(NUMBER)
  sharedStatus.announce(2)
  committed()

  const waiting = post([NUMBER, balanceAt('0x2')])
  await clock.advance(100)
  add()
  assert.deepEqual(
    (await waiting).json.map(({ result }: { result: string }) => result),
    ['0x2', '0x2'],
  )
})

test('X-Min-Block is decimal or hex, and waits briefly for its block', async (t) => {
  const { post, postInTime, add, clock } = replica(t)
  await post(NUMBER)
  const waiting = ['2', '0x2'].map((block) => post(NUMBER, { 'x-min-block': block }))
  await clock.advance(100)
  add()
  for (const response of waiting) assert.equal((await response).json.result, '0x2')

  const startMs = clock.nowMs()
  const { status, headers, json } = await postInTime(NUMBER, { 'x-min-block': '9' })
  assert.deepEqual([status, headers['retry-after'], json.error.code], [503, '1', -32005])
  assert.ok(clock.nowMs() - startMs < 1_000)

  for (const header of ['', '-1', '1.5', 'latest', '9'.repeat(30)])
    assert.equal((await post(NUMBER, { 'x-min-block': header })).status, 400, header)
})

test('a request waits for the end of a reorg that spans several transactions', async (t) => {
  const { post, add, write, clock } = replica(t)
  await post(NUMBER)
  write((writer) => writer.setCatchingUpTo(2))

  const waiting = post(balanceAt('latest'))
  await clock.advance(100)
  write((writer) => writer.setCatchingUpTo(undefined))
  add()
  assert.equal((await waiting).json.result, '0x2')
})

test('a replica without a store is not ready, and serves once it has one', async (t) => {
  const opening = Promise.withResolvers<void>()
  const { post, get, clock } = replica(t, { opened: opening.promise })
  assert.equal((await get('/ready'))[0], 503)
  for (const request of [NUMBER, balanceAt('0x0'), call('eth_chainId')]) {
    const { status, json } = await post(request)
    assert.match(`${status} ${json.error.message}`, /^503 not ready: catching up/)
  }

  opening.resolve()
  await clock.advance(1)
  assert.equal((await post(balanceAt('latest'))).json.result, '0x1')
})

test('a replica that starts over or has stopped following the feed serves only finalized blocks', async (t) => {
  const { post, get, first, add, write, sharedStatus } = replica(t)
  const finalized = refOf(first.block.header)
  add()
  write((writer) => writer.setFinality({ safe: finalized, finalized, verified: finalized }))

  for (const code of [...HALTING_CONDITIONS, 'replica/catching-up'] as const) {
    sharedStatus.setConditions([code])
    assert.match(`${await get('/ready')}`, new RegExp(`^503,.*${code}`))

    const why =
      code === 'replica/catching-up'
        ? 'catching up (at feed position 0 of 0)'
        : `this replica has stopped following the feed (${code})`
    for (const read of [NUMBER, call('eth_syncing'), balanceAt('latest'), balanceAt('0x2')]) {
      const { status, json } = await post(read)
      assert.deepEqual([status, json.error], [503, { code: -32005, message: `not ready: ${why}, try again` }])
    }

    // The HTTP status is retryable only if every call has failed.
    const { status, headers, json } = await post([balanceAt('0x1'), NUMBER])
    assert.deepEqual([status, json[0].result, json[1].error.code], [200, '0x1', -32005])
    assert.equal(headers['x-block-number'], undefined)
  }

  // It still follows the feed, or no replica can get a newer head.
  for (const code of ['replica/behind', 'feed/unreachable', 'feed/silent', 'feed/truncated'] as const) {
    sharedStatus.setConditions([code])
    assert.equal((await post(balanceAt('latest'))).json.result, '0x2', code)
  }
})

test('a replica whose state may be wrong refuses only the calls that read state', async (t) => {
  const { post, sharedStatus } = replica(t)
  sharedStatus.setConditions(['feed/masters-differ'])

  const { status, json } = await post(balanceAt('latest'))
  assert.match(`${status} ${json.error.message}`, /^503 the state of the replicas may be wrong/)
  assert.equal((await post(NUMBER)).json.result, '0x1')
  assert.equal((await post(call('eth_getBlockByNumber', '0x1', false))).json.result.number, '0x1')
})

test('a store read error fails only that request and is logged', async (t) => {
  const { postInTime, handler, logged } = replica(t)
  const failing = t.mock.method(handler, 'handle', () => {
    throw new Fault('store/damaged', 'the store is damaged')
  })
  assert.equal((await postInTime(balanceAt('latest'))).status, 503)
  assert.deepEqual([...new Set(logged)], ['a request failed'])

  failing.mock.restore()
  assert.equal((await postInTime(balanceAt('latest'))).json.result, '0x1')
})

test('a result is discarded if the store turns out to be damaged while it is read', async (t) => {
  const { postInTime, handler, loseStore } = replica(t)
  const { handle } = handler
  t.mock.method(
    handler,
    'handle',
    (...request: Parameters<typeof handle>) => (loseStore(), handle(...request)),
  )

  for (const request of [balanceAt('latest'), NUMBER]) {
    const { status, json } = await postInTime(request)
    assert.deepEqual([status, json.error.code], [503, -32005])
  }
})

test('requests that are not JSON-RPC are rejected as in geth', async (t) => {
  const { request } = replica(t)
  const outcomeOf = async (given: Parameters<typeof request>[0]) => {
    const { status, body } = await request({ body: utf8(JSON.stringify(NUMBER)), ...given })
    return [status, body]
  }

  const invalidType = [415, 'invalid content type, only application/json is supported']
  for (const type of ['text/plain', 'application/jsonx', undefined])
    assert.deepEqual(await outcomeOf({ headers: { 'content-type': type } }), invalidType)
  for (const type of ['application/json; charset=utf-8', 'application/json-rpc', 'application/jsonrequest'])
    assert.equal((await outcomeOf({ headers: { 'content-type': type } }))[0], 200)

  for (const method of ['PUT', 'DELETE', 'PATCH'])
    assert.deepEqual(await outcomeOf({ method }), [405, 'method not allowed'])
  for (const empty of ['', ' \r\n']) assert.deepEqual(await outcomeOf({ body: utf8(empty) }), [200, ''])
  assert.match(
    `${await outcomeOf({ body: utf8('\f') })}`,
    /parse error/,
    'a form feed is not whitespace in JSON',
  )
})

test('a CORS preflight allows every requested header', async (t) => {
  const wanted = 'content-type,x-client,authorization'
  const asking = { 'access-control-request-headers': wanted }
  const { status, headers } = await replica(t).request({ method: 'OPTIONS', headers: asking })
  assert.deepEqual([status, headers['access-control-allow-headers']], [204, wanted])
  assert.match(headers['access-control-allow-methods'] as string, /POST/)
})

test('a WebSocket can be the first caller, gets new heads, and is refused pending transactions', async (t) => {
  const { port, add, meter } = replica(t)
  const listenAt = { host: '127.0.0.1', port: 0, bodyBytesMax: 1_000, gate: port.gate }
  const listener = await createHttpServer().listen(listenAt, port.handle)
  t.after(() => listener.close({ graceMs: 0 }))

  const socket = new WebSocket(`ws://127.0.0.1:${listener.port}`)
  const next = async (event: 'open' | 'message' = 'message') => {
    const [{ data = 'null' }] = await once(socket, event)
    return JSON.parse(data)
  }
  await next('open')

  socket.send(JSON.stringify(call('eth_subscribe', 'newPendingTransactions')))
  assert.match((await next()).error.message, /not available on a replica/)
  socket.send(JSON.stringify(call('eth_subscribe', 'newHeads')))
  assert.match((await next()).result, /^0x/)

  const { hash } = add().block.header
  assert.equal((await next()).params.result.hash, hash)
  assert.match(meter.render(), /^drover_subscription_active 1$/m)
  socket.close()
})
