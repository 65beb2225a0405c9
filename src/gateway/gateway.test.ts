import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { fromHex, fromUtf8, joinParts, toHex, utf8 } from '#base/lib/bytes.ts'
import { type HttpRequest, type HttpResponse, isStream, bodyToBytes } from '#base/io/net/http.ts'
import { createDirectory } from '#cluster/link/directory.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { openScope } from '#base/lib/scope.ts'
import { createMemoryTransport } from '#base/io/testing/memory-transport.ts'
import { poison } from '#base/io/testing/poison.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { startGateway } from './gateway.ts'
import { type StubMaster, startStubMaster } from './testing/stub-master.ts'
import { resultText } from '#ethereum/rpc/server/errors.ts'
import { sessionDeps, SocketSession } from '#ethereum/rpc/subscriptions/socket/socket-session.ts'
import { createTestSocket, UPGRADE } from '#ethereum/rpc/subscriptions/testing/test-socket.ts'
import { GATEWAY_DEFAULTS } from '#gateway/testing/defaults.ts'
import { block, echoHead, headAt, SECRET, startStubReplica } from './testing/stub-replica.ts'

type Master = StubMaster['respond']

/**
 * Starts a full gateway in front of stub replicas and masters, on virtual time. A master handler that returns
 * undefined simulates a node that is down.
 */
async function rig(
  options: {
    masters?: Record<string, Master>
    replicas?: number
    ranges?: readonly { historyFrom: number; chainFrom: number }[]
    inFlightMax?: number
    queuedMax?: number
  } = {},
) {
  const clock = createVirtualClock()
  const transport = createMemoryTransport(clock)
  const scope = openScope('test')
  const masters = options.masters ?? {}
  const requested: string[] = []
  const stubs: Record<string, StubMaster> = {}
  for (const [address, response] of Object.entries(masters)) {
    const stub = await startStubMaster(address, { transport, clock })
    stub.respond = (method, params) => {
      requested.push(`${address} ${method}`)
      return response(method, params)
    }
    stubs[address] = stub
  }
  const addresses = Array.from({ length: options.replicas ?? 2 }, (_, i) => `replica-${i}:1`)
  const replicas = await Promise.all(
    addresses.map((address, i) =>
      startStubReplica({ address, at: headAt(5), ...options.ranges?.[i] }, { transport, clock }),
    ),
  )
  const directory = createDirectory({ replica: addresses, master: Object.keys(masters) })
  const meter = createMeterRegistry()
  const gateway = startGateway(
    {
      ...GATEWAY_DEFAULTS,
      id: 'test',
      secret: SECRET,
      bodyBytesMax: 10_000,
      requestTimeMaxMs: 5_000,
      callerRequestsMax: 512,
      trustedProxies: ['192.0.2.1'],
      requestsInFlightMax: options.inFlightMax ?? 100,
      requestsQueuedMax: options.queuedMax ?? 100,
    },
    {
      transport,
      directory,
      clock,
      random: { bytes: (n) => new Uint8Array(n), unit: () => 0.5 },
      log: silent,
      meter,
    },
    scope,
  )
  await clock.advance(50)
  const released: string[] = []
  const post = async (body: string, headers: Record<string, string> = {}, ms = 1): Promise<HttpResponse> => {
    const request: HttpRequest = {
      method: 'POST',
      target: '/',
      headers: { 'content-type': 'application/json', ...headers },
      body: utf8(body),
      remote: '192.0.2.1',
      signal: new AbortController().signal,
      releaseBody() {
        released.push(body)
        poison(request.body)
      },
    }
    const response = Promise.resolve(gateway.handle(request))
    await clock.advance(ms)
    return response
  }
  const call = async (method: string, params: unknown[] = [], ms = 1) =>
    JSON.parse(textOf(await post(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }), {}, ms)))
  return {
    clock,
    transport,
    scope,
    addresses,
    directory,
    replicas,
    masters: stubs,
    gateway,
    meter,
    post,
    call,
    requested,
    released,
  }
}

function textOf(response: HttpResponse): string {
  return fromUtf8(bodyToBytes(response))
}

const RAW = `0x02${'11'.repeat(40)}`
const HASH = toHex(keccak256(fromHex(RAW)))

test('the gateway serves a mixed batch in order, at one head and with exact ids, including unknown methods', async () => {
  const { post, replicas, scope } = await rig({
    masters: { 'm1:1': () => ({ result: { pending: '0x1' } }) },
  })
  const batch = [
    '{"jsonrpc":"2.0","id":9007199254740993,"method":"eth_getBalance","params":[]}',
    '{"jsonrpc":"2.0","id":"t","method":"txpool_status","params":[]}',
    '{"jsonrpc":"2.0","method":"eth_getBalance","params":[]}',
    '{"jsonrpc":"2.0","id":3,"method":"eth_nope"}',
    '5',
    '{"jsonrpc":"2.0","id":4,"method":"eth_blockNumber"}',
  ]
  for (const replica of replicas) {
    replica.respond = async (body, { head }) => ({
      ...echoHead(body, head),
      items: (JSON.parse(fromUtf8(body)) as { id?: unknown }[]).map(({ id }) =>
        id === undefined
          ? { kind: 'silent' as const }
          : {
              kind: 'responded' as const,
              json: `{"jsonrpc":"2.0","id":9007199254740993,"result":"${head.head.number}"}`,
            },
      ),
    })
  }
  const response = await post(`[${batch.join(',')}]`)
  assert.equal(response.status, 200)
  assert.equal(
    textOf(response),
    '[{"jsonrpc":"2.0","id":9007199254740993,"result":"105"},' +
      '{"jsonrpc":"2.0","id":"t","result":{"pending":"0x1"}},' +
      '{"jsonrpc":"2.0","id":3,"error":{"code":-32601,"message":"the method eth_nope does not exist/is not available"}},' +
      '{"jsonrpc":"2.0","id":null,"error":{"code":-32600,"message":"invalid request"}},' +
      '{"jsonrpc":"2.0","id":4,"result":"0x69"}]',
  )
  assert.equal(response.headers['x-block-number'], '105')
  assert.equal(response.headers['x-drover-forwarded'], '1')
  assert.equal(
    replicas.reduce((sum, { received }) => sum + received.length, 0),
    1,
    'one sub-batch, at one head',
  )
  await scope.close()
})

test('the gateway parses a body if the replica response contradicts the method scan', async () => {
  const { post, requested, scope, replicas } = await rig({
    masters: { 'm1:1': () => ({ result: HASH }) },
  })
  for (const replica of replicas)
    replica.respond = (body, { head }) => {
      const text = fromUtf8(body)
      if (!text.endsWith('}')) return { batch: false, items: [{ kind: 'responded', json: 'no calls' }] }
      if (!text.includes('Raw')) return echoHead(body, head)
      const item = { kind: 'forward', reason: 'pending', blocks: [], otherwise: 'no node' } as const
      return { batch: false, items: [item], block: head.head }
    }
  const hidden = `{"jsonrpc":"2.0","id":7,"method":"eth_call","meth\\u006fd":"eth_sendRawTransaction","params":["${RAW}"]}`
  assert.equal(textOf(await post(hidden)), `{"jsonrpc":"2.0","id":7,"result":"${HASH}"}`)
  assert.deepEqual(requested, ['m1:1 eth_sendRawTransaction'])
  const cut = await post('{"jsonrpc":"2.0","id":7,"method":"eth_call"')
  assert.match(textOf(cut), /"code":-32700/)
  assert.equal(cut.headers['x-block-number'], undefined)
  const plain = await post('{"jsonrpc":"2.0","id":7,"method":"eth_call"}')
  assert.equal(plain.headers['x-block-number'], '105')
  await scope.close()
})

test('a transaction goes to every master, tolerates one that is down or already knows it, and returns the real rejection', async () => {
  const known: Master = () => ({ error: { code: -32000, message: 'already known' } })
  const low: Master = () => ({ error: { code: -32000, message: 'nonce too low: next nonce 5, tx nonce 4' } })
  const takes: Master = () => ({ result: HASH })
  const send = async (masters: Record<string, Master>) => {
    const { call, requested, scope } = await rig({ masters })
    const response = await call('eth_sendRawTransaction', [RAW], 300)
    await scope.close()
    return { response, requested: requested.length }
  }
  assert.deepEqual(await send({ 'a:1': takes, 'b:1': () => undefined }), {
    response: { jsonrpc: '2.0', id: 1, result: HASH },
    requested: 2,
  })
  const knownAfterLoss = [
    { 'a:1': known, 'b:1': () => undefined },
    { 'a:1': () => undefined, 'b:1': known },
  ]
  const outcomes = await Promise.all(knownAfterLoss.map(send))
  assert.deepEqual(
    outcomes.map(({ response }) => String(response.result ?? response.error.message)).sort(),
    [HASH, 'already known'],
    'only a node that was asked first may have passed it on',
  )
  assert.match((await send({ 'a:1': low, 'b:1': low })).response.error.message, /nonce too low/)
  assert.equal((await send({ 'a:1': () => undefined })).response.error.code, -32005)
})

test('eth_sendRawTransactionSync waits until a served block includes the transaction', async () => {
  const { call, clock, replicas, requested, scope } = await rig({
    masters: { 'a:1': () => ({ result: HASH }) },
  })
  const receipt = { transactionHash: HASH, blockNumber: '0x6a' }
  for (const replica of replicas)
    replica.respond = (_, { head }) => {
      const result = (head?.head.number ?? 0) > 105 ? receipt : null
      const json = JSON.stringify({ jsonrpc: '2.0', id: 1, result })
      return { batch: false, items: [{ kind: 'responded', json }], block: head?.head as BlockRef }
    }
  const waits = call('eth_sendRawTransactionSync', [RAW])
  await clock.advance(700)
  for (const replica of replicas) replica.apply(headAt(6))
  await clock.advance(100)
  assert.deepEqual((await waits).result, receipt)
  assert.deepEqual(requested, ['a:1 eth_sendRawTransaction'])

  for (const replica of replicas)
    replica.respond = () => ({ batch: false, items: [{ kind: 'responded', json: '{"result":null}' }] })
  assert.deepEqual((await call('eth_sendRawTransactionSync', [RAW, 1_500], 3_000)).error, {
    code: 4,
    data: HASH,
    message: "The transaction was added to the transaction pool but wasn't processed in 1.5s",
  })
  for (const timeout of ['1', 1e29])
    assert.match(
      (await call('eth_sendRawTransactionSync', [RAW, timeout])).error.message,
      /invalid argument 1/,
    )
  await scope.close()
})

test('many calls can wait for their receipts at once, and replicas can distinguish callers', async () => {
  const masters = { 'a:1': () => ({ result: HASH }) }
  const { post, replicas, scope } = await rig({ masters, inFlightMax: 1_000 })
  const clients = new Set<unknown>()
  for (const replica of replicas)
    replica.respond = (_, { callerKey }) => {
      clients.add(callerKey)
      return { batch: false, items: [{ kind: 'responded', json: '{"result":null}' }] }
    }
  const body = `{"jsonrpc":"2.0","id":1,"method":"eth_sendRawTransactionSync","params":["${RAW}",100]}`
  const codeOf = async (client: string, ms: number): Promise<number> =>
    JSON.parse(textOf(await post(body, { 'x-forwarded-for': client }, ms))).error.code
  const flood = Array.from({ length: 400 }, () => codeOf('198.51.100.1', 0))
  assert.equal(await codeOf('198.51.100.2', 2_000), 4, 'it waited until its timeout')
  assert.equal((await Promise.all(flood)).filter((code) => code === 4).length, 400)
  assert.equal(clients.size, 2)
  await scope.close()
})

test('a lookup of a transaction in no block goes to a master, and never returns null if no master is available', async () => {
  const forward = () => ({
    batch: false,
    items: [
      {
        kind: 'forward' as const,
        reason: 'unknown_transaction' as const,
        blocks: [],
        otherwise: '{"jsonrpc":"2.0","id":1,"result":null}',
      },
    ],
  })
  const request = async (masters: Record<string, Master>) => {
    const { call, replicas, scope } = await rig({ masters })
    for (const replica of replicas) replica.respond = forward
    const response = await call('eth_getTransactionByHash', [HASH], 300)
    await scope.close()
    return response
  }
  assert.match((await request({})).error.message, /--masters/)
  assert.equal((await request({ 'a:1': () => undefined })).error.code, -32005)
  assert.equal((await request({ 'a:1': () => ({ result: null }) })).result, null)
  const ahead = { hash: HASH, blockNumber: '0x70', blockHash: `0x${'1'.repeat(64)}`, transactionIndex: '0x0' }
  assert.equal(
    (await request({ 'a:1': () => ({ result: ahead }) })).result.blockNumber,
    null,
    'a block above the served head is not shown',
  )
  const elsewhere = { ...ahead, blockNumber: '0x1' }
  assert.equal(
    (await request({ 'a:1': () => ({ result: elsewhere }) })).result.blockHash,
    null,
    'nor is one of a branch that is not served, which replicas would have found',
  )
})

test('X-Min-Block waits for the requested head, and fails with a retryable code on timeout', async () => {
  const { post, replicas, clock, scope } = await rig()
  clock.after(20, () => {
    for (const replica of replicas) replica.apply(headAt(6))
  })
  const body = '{"jsonrpc":"2.0","id":1,"method":"eth_getBalance","params":[]}'
  assert.equal(JSON.parse(textOf(await post(body, { 'x-min-block': '106' }, 100))).result, 106)
  const late = await post(body, { 'x-min-block': '107' }, 1_000)
  assert.equal(late.status, 503)
  assert.equal(late.headers['retry-after'], '1')
  assert.equal(JSON.parse(textOf(late)).error.code, -32005)
  assert.equal((await post(body, { 'x-min-block': 'soon' })).status, 400)
  await scope.close()
})

test('the gateway rejects requests and keeps running with oversized bodies, too many requests or no backends', async () => {
  const { post, replicas, transport, addresses, clock, gateway, scope } = await rig({
    inFlightMax: 1,
    queuedMax: 1,
  })
  const body = '{"jsonrpc":"2.0","id":1,"method":"eth_getBalance","params":[]}'
  assert.equal((await post('x'.repeat(10_001))).status, 413)
  for (const replica of replicas)
    replica.respond = (text, { head }) => clock.sleep(100).then(() => echoHead(text, head))
  const all = await Promise.all([post(body, {}, 0), post(body, {}, 0), post(body, {}, 300)])
  assert.deepEqual(
    all.map(({ status }) => status),
    [200, 200, 503],
  )
  assert.equal(JSON.parse(textOf(all[2])).id, 1)
  for (const address of addresses) transport.cut(address)
  await clock.advance(100)
  assert.equal(gateway.isReady(), false)
  await post(body, {}, 6_000) // it waits out the first seconds of the outage
  const rejected = await post(body, {}, 1_000)
  assert.equal(rejected.status, 503)
  assert.equal(gateway.status().head?.number, 105, 'the head stays while nobody can answer at it')
  await scope.close()
})

test("a request that outwaits its deadline in the queue gets geth's timeout error", async () => {
  const { post, replicas, clock, scope } = await rig({ inFlightMax: 1 })
  for (const replica of replicas) replica.respond = () => new Promise(() => {})
  const body = '[{"jsonrpc":"2.0","id":7,"method":"eth_getBalance","params":[]}]'
  const all = Promise.all([1, 2, 3].map(() => post(body, {}, 0)))
  await clock.advance(30_000)
  const timedOut = [{ jsonrpc: '2.0', id: 7, error: { code: -32002, message: 'request timed out' } }]
  for (const response of await all)
    assert.deepEqual([response.status, JSON.parse(textOf(response))], [200, timedOut])
  await scope.close()
})

test('a request that hangs replicas reaches only two of them, and light reads continue', async () => {
  const { clock, transport, replicas, addresses, post, scope } = await rig({ replicas: 4 })
  const taken = new Set<number>()
  for (const [i, replica] of replicas.entries())
    replica.respond = (body, { head }) => {
      if (!fromUtf8(body).includes('eth_feeHistory')) return echoHead(body, head)
      taken.add(i)
      const address = addresses[i] as string
      transport.stall(address)
      return replica.block(3_000).then(() => {
        transport.heal(address)
        return echoHead(body, head)
      })
    }
  const heavy = post('{"jsonrpc":"2.0","id":1,"method":"eth_feeHistory","params":[]}', {}, 0)
  const light: Promise<HttpResponse>[] = []
  for (let i = 0; i < 300; i++) {
    light.push(post('{"jsonrpc":"2.0","id":1,"method":"eth_getBalance","params":[]}', {}, 0))
    await clock.advance(10)
  }
  await clock.advance(5_000)
  assert.equal(taken.size, 2)
  assert.equal((await heavy).status, 503)
  const rejected = (await Promise.all(light)).filter(({ status }) => status !== 200)
  assert(rejected.length < 30, `${rejected.length} of 300 light reads were refused`)
  await scope.close()
})

test('a forwarded read goes to no further master once one has responded', async () => {
  const { call, requested, clock, scope } = await rig({
    masters: {
      'm1:1': () => new Promise(() => {}),
      'm2:1': () => ({ result: '0x2' }),
      'm3:1': () => ({ result: '0x3' }),
    },
  })
  assert.equal((await call('txpool_status', [], 300)).result, '0x2')
  await clock.advance(1_000)
  assert.deepEqual(requested, ['m1:1 txpool_status', 'm2:1 txpool_status'])
  await scope.close()
})

test('a forwarded read does not wait for a hung master', async () => {
  const hangs: Master = () => new Promise(() => {})
  const { call, scope, clock } = await rig({ masters: { 'a:1': hangs, 'b:1': () => ({ result: '0x1' }) } })
  for (let i = 0; i < 3; i++) {
    assert.equal((await call('txpool_status', [], 299)).result, '0x1')
    await clock.advance(3_000)
  }
  await scope.close()
})

test('a forwarded read skips a node that lacks the block if another one has it', async () => {
  const without: Master = () => ({ error: { code: -32000, message: 'header for hash not found' } })
  const state = new Map<string, Master>([['b:1', () => ({ result: '0x5' })]])
  const { call, replicas, scope } = await rig({
    masters: { 'a:1': without, 'b:1': (...requested) => (state.get('b:1') as Master)(...requested) },
  })
  const otherwise = '{"jsonrpc":"2.0","id":1,"error":{"code":-32005,"message":"try again"}}'
  const forwards = (...blocks: BlockRef[]): void => {
    for (const replica of replicas)
      replica.respond = (_, { head }) => ({
        batch: false,
        items: [{ kind: 'forward', reason: 'missing_state', blocks, otherwise }],
        block: head.head,
      })
  }
  const { head } = headAt(5)
  forwards(head)
  assert.equal((await call('eth_getBalance', ['0xaa', 'latest'])).result, '0x5')
  state.set('b:1', without)
  const held = await call('eth_getBalance', ['0xaa', { blockHash: head.hash }], 5_000)
  assert.equal(held.error.code, -32005, 'the replica has the block, so it comes')
  const waiting = call('eth_getBalance', ['0xaa', { blockHash: head.hash }], 5_000)
  let refusals = 2
  state.set('b:1', (...requested) => (refusals-- > 0 ? without(...requested) : { result: '0x6' }))
  assert.equal((await waiting).result, '0x6', 'the read is held until a node has the block')
  state.set('b:1', without)
  forwards()
  const unknown = await call('eth_getBalance', ['0xaa', { blockHash: head.hash }])
  assert.equal(unknown.error.message, 'header for hash not found', 'nobody has it')
  await scope.close()
})

test('a "method not found" from a node does not replace the response of a replica', async () => {
  const unknown = 'the method trace_transaction does not exist/is not available'
  const geth: Master = () => ({ error: { code: -32601, message: unknown } })
  let other = geth
  const { call, replicas, scope } = await rig({
    masters: { 'a:1': geth, 'b:1': (...requested) => other(...requested) },
  })
  const otherwise = '{"jsonrpc":"2.0","id":1,"error":{"code":-32005,"message":"try again"}}'
  for (const replica of replicas)
    replica.respond = (_, { head }) => ({
      batch: false,
      items: [{ kind: 'forward', reason: 'missing_state', blocks: [], otherwise }],
      block: head.head,
    })
  assert.equal((await call('trace_transaction', ['0xaa'])).error.code, -32005)
  assert.equal((await call('txpool_status')).error.code, -32601, 'only a node answers this')
  other = () => ({ result: [] })
  assert.deepEqual((await call('trace_transaction', ['0xaa'])).result, [])
  await scope.close()
})

test('reads of pending skip masters that lag, are under maintenance, unresponsive or down, regardless of configured order', async () => {
  const { call, masters, requested, clock, scope } = await rig({
    masters: { 'a:1': () => ({ result: 'a' }), 'b:1': () => ({ result: 'b' }) },
  })
  const a = masters['a:1'] as StubMaster
  const b = masters['b:1'] as StubMaster
  for (const client of [
    { state: 'connected', number: 104, behind: 1 },
    { state: 'maintenance', number: 105, behind: 0 },
    { state: 'silent', number: 105, behind: 0 },
    { state: 'unreachable', number: 105, behind: 0 },
  ] as const) {
    a.client = client
    a.changed()
    await clock.advance(1)
    assert.equal((await call('txpool_status', [], 600)).result, 'b', client.state)
  }
  assert(!requested.includes('a:1 txpool_status'))
  b.client = { state: 'connected', number: 104, behind: 1 }
  b.changed()
  await clock.advance(5_000) // until then, it waits for a node to catch up
  assert.equal((await call('txpool_status', [], 1_000)).error.code, -32005, 'pending is never below latest')
  await scope.close()
})

test('a rejection by a node at the head outweighs an acceptance by a lagging one', async () => {
  const low: Master = () => ({ error: { code: -32000, message: 'nonce too low' } })
  const { call, masters, clock, scope } = await rig({
    masters: { 'a:1': (method) => ({ result: method.startsWith('eth_send') ? HASH : null }), 'b:1': low },
  })
  const a = masters['a:1'] as StubMaster
  a.client = { state: 'connected', number: 85, behind: 20 }
  a.changed()
  await clock.advance(1)
  const { error } = await call('eth_sendRawTransaction', [RAW], 1_000)
  assert.equal(error?.message, 'nonce too low')
  assert.deepEqual(a.received, [], 'a rejected transaction is in no pool')
  await scope.close()
})

test('a transaction is rebroadcast after a full pool, and no longer once its nonce is used', async () => {
  const responses = [HASH, 'txpool is full', 'txpool is full', 'nonce too low']
  let sent = 0
  const { call, replicas, gateway, clock, scope } = await rig({
    masters: {
      'a:1'() {
        const response = responses[sent++] ?? 'asked too often'
        return response === HASH ? { result: HASH } : { error: { code: -32000, message: response } }
      },
    },
  })
  for (const replica of replicas)
    replica.respond = (body) => ({
      batch: true,
      items: (JSON.parse(fromUtf8(body)) as unknown[]).map(() => ({
        kind: 'responded',
        json: '{"result":null}',
      })),
    })
  assert.equal((await call('eth_sendRawTransaction', [RAW])).result, HASH)
  const kept: number[] = []
  for (let position = 6; position < 12; position++) {
    for (const replica of replicas) replica.apply(headAt(position))
    await clock.advance(1_100)
    kept.push(gateway.status().pendingTransactions)
  }
  assert.equal(sent, 4)
  assert.deepEqual([kept[1], kept.at(-1)], [1, 0])
  await scope.close()
})

test('a queued request reaches no replica if its caller disconnects or it times out', async () => {
  const { gateway, replicas, clock, scope } = await rig({ replicas: 1, inFlightMax: 1 })
  for (const replica of replicas)
    replica.respond = (body, { head }) => clock.sleep(8_000).then(() => echoHead(body, head))
  const users = Array.from({ length: 20 }, () => new AbortController())
  let responded = 0
  for (const { signal } of users)
    void Promise.resolve(
      gateway.handle({
        method: 'POST',
        target: '/',
        headers: { 'content-type': 'application/json' },
        body: utf8('{"jsonrpc":"2.0","id":1,"method":"eth_getBalance","params":[]}'),
        remote: '192.0.2.1',
        signal,
      }),
    ).then(() => responded++)
  await clock.advance(10)
  for (const user of users.slice(1, 11)) user.abort()
  await clock.advance(1)
  assert.equal(responded, 10, 'those that left wait no more')
  await clock.advance(6_000)
  assert.equal(responded, 20)
  assert.equal(
    replicas.reduce((sum, { received }) => sum + received.length, 0),
    1,
  )
  await scope.close()
})

test('members can join and leave at runtime, and /status lists those in the directory', async () => {
  const { directory, transport, clock, gateway, replicas, call, scope } = await rig({ replicas: 1 })
  const [old] = replicas
  const young = await startStubReplica({ address: 'young:1', at: headAt(5) }, { transport, clock })
  const master = await startStubMaster('m:1', { transport, clock })
  master.respond = () => ({ result: 'm' })
  directory.set({ replica: ['replica-0:1', 'young:1'], master: ['m:1'] })
  await clock.advance(50)
  assert.equal((await call('txpool_status')).result, 'm')
  if (old) old.respond = (body, { head }) => clock.sleep(400).then(() => echoHead(body, head))
  const inFlight = Promise.all([call('eth_getBalance', [], 0), call('eth_getBalance', [], 0)])
  await clock.advance(10)
  directory.set({ replica: ['young:1'], master: [] })
  await clock.advance(500)
  assert.deepEqual(
    (await inFlight).map(({ result }) => result),
    [105, 105],
    'requests under way end first',
  )
  const before = old?.received.length
  for (let i = 0; i < 4; i++) assert.equal((await call('eth_getBalance')).result, 105)
  assert.equal(old?.received.length, before)
  assert(young.received.length >= 4)
  const { replicas: lines, masters } = gateway.status()
  assert.deepEqual([lines.map(({ address }) => address), masters], [['young:1'], []])
  assert.equal(old?.port.inFlight(), 0)
  await scope.close()
})

test('/status keeps the name of an unreachable member', async () => {
  const { addresses, transport, clock, gateway, scope } = await rig({ replicas: 1 })
  const lines = () => gateway.status().replicas.map(({ id, phase }) => [id, phase])
  const [[name] = []] = lines()
  assert.notEqual(name, addresses[0])
  for (const address of addresses) transport.cut(address)
  await clock.advance(100)
  assert.deepEqual(lines(), [[name, 'unreachable']])
  await scope.close()
})

test('subscribers are notified of every head of the cluster, and never before it is served', async () => {
  const { clock, gateway, replicas, scope } = await rig({ replicas: 2 })
  const base = block(105)
  const b106 = block(106)
  const b107 = block(107)
  const other107 = block(107, 1)
  const socket = createTestSocket()
  new SocketSession(socket, gateway.sockets.gate.messagesOf(UPGRADE), sessionDeps(gateway.sockets), () => {})
  const subscribe = { jsonrpc: '2.0', id: 1, method: 'eth_subscribe', params: ['newHeads'] }
  socket.emitMessage([subscribe, { jsonrpc: '2.0', id: 2, method: 'eth_blockNumber' }])
  await clock.advance(10)
  const [[granted, number]] = socket.received as [[{ result: string }, { result: string }]]
  assert.equal(number.result, '0x69')
  const served: (number | undefined)[] = []
  for (const replica of replicas) {
    replica.moves.push(
      { position: 6, change: { join: base, removed: [], added: [b106] } },
      { position: 7, change: { join: b106, removed: [], added: [b107] } },
      { position: 8, change: { join: b106, removed: [b107], added: [other107] } },
    )
    replica.respond = async (body) => {
      served.push(gateway.status().head?.number)
      const [hash] = (JSON.parse(fromUtf8(body)) as { params: string[] }).params
      return { batch: false, items: [{ kind: 'responded', json: resultText('1', JSON.stringify({ hash })) }] }
    }
    replica.apply(headAt(8, other107))
  }
  await clock.advance(50)
  const heads = socket.received.slice(1) as { params: { subscription: string; result: { hash: string } } }[]
  assert.deepEqual(
    heads.map(({ params }) => [params.subscription, params.result.hash]),
    [b106, other107].map(({ hash }) => [granted.result, hash]),
  )
  assert.deepEqual(served, [107, 107])
  await scope.close()
})

test('the buffer of a large response is reused only after it was written to the caller', async () => {
  const { post, replicas, scope } = await rig()
  const text = JSON.stringify({ jsonrpc: '2.0', id: 1, result: 'ab'.repeat(100_000) })
  for (const replica of replicas)
    replica.respond = async (body, { head }) => {
      const bytes = utf8(text)
      const item = { kind: 'encoded', parts: [bytes] } as const
      return { ...echoHead(body, head), items: [item], free: () => void bytes.fill(0) }
    }
  const response = await post('{"jsonrpc":"2.0","id":1,"method":"eth_getLogs","params":[{}]}', {}, 100)
  assert.equal(textOf(response), text)
  assert.ok(response.taken !== undefined, 'the answer lies in chunks')
  response.taken()
  assert.notEqual(textOf(response), text)
  await scope.close()
})

for (const [how, method, isReleased] of [
  ['sent once', 'eth_call', true],
  ['hedged', 'eth_getBalance', false],
  ['retried', 'eth_call', false],
  ['abandoned', 'eth_call', false],
] as const)
  test(`a body that was ${how} is ${isReleased ? 'released' : 'kept, because a link may still write it'}`, async () => {
    const { clock, post, replicas, released, scope } = await rig()
    let attempts = 0
    for (const replica of replicas)
      replica.respond = async (body, { head }) => {
        const response = echoHead(body, head)
        const isFirst = ++attempts === 1
        if (how === 'retried' && isFirst) return { kind: 'overloaded' }
        if (how === 'abandoned' || (how === 'hedged' && isFirst)) await clock.sleep(6_000)
        return response
      }

    const response = await post(`{"jsonrpc":"2.0","id":1,"method":"${method}","params":[]}`, {}, 7_000)
    assert.equal('result' in JSON.parse(textOf(response)), how !== 'abandoned')
    assert.equal(attempts, how === 'hedged' || how === 'retried' ? 2 : 1)
    assert.equal(released.length, isReleased ? 1 : 0)
    await scope.close()
  })

test('a large response from a master is delivered, alone and in a batch', async () => {
  const pool = { pending: 'ab'.repeat(1_500_000) }
  const { post, scope } = await rig({ masters: { 'm1:1': () => ({ result: pool }) } })
  const call = '{"jsonrpc":"2.0","id":7,"method":"txpool_status","params":[]}'
  const response = JSON.stringify({ jsonrpc: '2.0', id: 7, result: pool })
  assert.equal(textOf(await post(call, {}, 100)), response)
  assert.equal(textOf(await post(`[${call}]`, {}, 100)), `[${response}]`)
  await scope.close()
})

test('a large response from a replica is delivered in a batch between responses from masters', async () => {
  const { post, replicas, scope, clock } = await rig({ masters: { 'm1:1': () => ({ result: '0x1' }) } })
  const long = JSON.stringify({ jsonrpc: '2.0', id: 1, result: 'ab'.repeat(1_500_000) })
  for (const replica of replicas)
    replica.respond = (body, { head }) => ({
      ...echoHead(body, head),
      items: [{ kind: 'encoded', parts: [utf8(long)] }],
    })
  const logs = '{"jsonrpc":"2.0","id":1,"method":"eth_getLogs","params":[{}]}'
  const pool = '{"jsonrpc":"2.0","id":2,"method":"txpool_status","params":[]}'
  const status = '{"jsonrpc":"2.0","id":2,"result":"0x1"}'
  for (const [batch, expected] of [
    [[logs], [long]],
    [
      [pool, logs, pool],
      [status, long, status],
    ],
  ] as const) {
    const { body } = await post(`[${batch.join()}]`, {}, 100)
    assert.ok(isStream(body), 'it is not held until it is whole')
    let text = ''
    for (;;) {
      const reading = Promise.resolve(body.next())
      await clock.advance(10)
      const parts = await reading
      if (parts === undefined) break
      text += fromUtf8(joinParts(parts))
    }
    assert.equal(text, `[${expected.join()}]`)
  }
  await scope.close()
})

test("eth_capabilities extends a replica's ranges by those of the other replicas and the reachable nodes", async () => {
  const { call, replicas, masters, clock, scope } = await rig({
    ranges: [
      { historyFrom: 50, chainFrom: 32 },
      { historyFrom: 90, chainFrom: 30 },
    ],
    masters: { 'a:1': () => undefined, 'b:1': () => undefined },
  })
  const from = (oldestBlock: string) => ({ disabled: false, oldestBlock })
  const own = {
    head: { number: '0x69' },
    state: { disabled: true },
    blocks: from('0x20'),
    logs: from('0x20'),
  }
  const otherwise = JSON.stringify({ jsonrpc: '2.0', id: 1, result: own })
  for (const replica of replicas)
    replica.respond = async () => ({
      batch: false,
      items: [{ kind: 'forward', reason: 'client_only', blocks: [], otherwise }],
    })
  const profile = { version: '', source: 'witness', sideChains: 'unknown' } as const
  for (const [address, state, oldest] of [
    ['a:1', 'connected', { state: 5, stateproofs: 106, blocks: 40, logs: 7 }],
    ['b:1', 'unreachable', { state: 0, stateproofs: 0, receipts: 0 }],
  ] as const) {
    const stub = masters[address] as StubMaster
    stub.client = { state, number: 106, behind: 0, profile: { ...profile, oldest } }
    stub.changed()
  }
  await clock.advance(100)
  assert.deepEqual((await call('eth_capabilities', [])).result, {
    ...own,
    state: from('0x5'),
    stateproofs: from('0x69'),
    logs: from('0x7'),
    blocks: from('0x1e'),
    receipts: from('0x1e'),
    tx: from('0x1e'),
  })

  const {
    stateFrom,
    stateCopies,
    replicas: ranges,
  } = (await call('drover_status', [])).result as Record<string, unknown>
  assert.deepEqual([stateFrom, stateCopies], ['0x32', 1])
  assert.deepEqual(ranges, [
    { stateFrom: '0x32', blocksFrom: '0x20' },
    { stateFrom: '0x5a', blocksFrom: '0x1e' },
  ])
  await scope.close()
})
