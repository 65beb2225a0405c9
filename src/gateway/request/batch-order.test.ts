/** A gateway and the masters' real forwarders, in front of nodes that are ahead of the served head. */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { createForwarder } from '#master/forwarding/forwarder.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import { openHarness, rpc, type StubHandler } from '#gateway/testing/harness.ts'
import type { StubResponse } from '#gateway/testing/stub-master.ts'
import { block, headAt, type StubReplica } from '#gateway/testing/stub-replica.ts'
import { transactionHash } from '#gateway/transactions/raw-transaction.ts'
import type { ClientProfile } from '#master/profile/profile.ts'

const PROFILE = {
  traceFormat: 'reth',
  witness: { kind: 'refused' },
  stateproofs: { kind: 'offered' },
} as ClientProfile
const FEED_FROM = 100
/** The served head is block 105 at first. */
const OLD = block(95)
const NEXT = block(106)
const SIBLING = block(106, 1)
const ADDRESS = `0x${'11'.repeat(20)}`
const RAW = '0x02c0'
/** A transaction that the replica has in its first head, and in no later one. */
const REORGED = block(104, 1).hash
const SEND = 'eth_sendRawTransaction'
const NAMED = ['eth_sendBundle', 'mev_sendBundle']
const RECEIPT = 'eth_getTransactionReceipt'
/** A call that the stub replica answers itself, with the number of its head. */
const READ = rpc('eth_getBalance', [ADDRESS, 'latest'])
const PENDING_NONCE = rpc('eth_getTransactionCount', [ADDRESS, 'pending'])

const failure = (message: string, code = -32000): StubResponse => ({ error: { code, message } })
const headerOf = ({ number, hash }: BlockRef) => ({ number: quantityText(number), hash })
const accepted = (raw: unknown): StubResponse => ({ result: transactionHash([raw]) })
const numberOf = (hash: unknown): string => quantityText(Math.floor(Number(hash) / 16))

/** A node. A block's hash also stands for the hash of a transaction in it. */
class Client {
  head = NEXT
  delayMs = (_method: string): number => 1
  answer: StubHandler = () => ({ result: '0x1' })
  /** The calls in the order in which they took effect. */
  readonly calls: [method: string, first: unknown][] = []
  receipt: unknown = null

  handle(method: string, params: readonly unknown[]): ReturnType<StubHandler> {
    const [first] = params
    this.calls.push([method, first])
    if (method === 'eth_getBlockByNumber' && first !== 'pending')
      return { result: headerOf(first === 'latest' ? this.head : block(Number(first))) }
    if (method === 'eth_getBlockByHash') return { result: { number: numberOf(first) } }
    if (method === 'eth_getTransactionByHash') return { result: { blockNumber: numberOf(first) } }
    return method === RECEIPT ? { result: this.receipt } : this.answer(method, params)
  }

  received(method: string): unknown[] {
    return this.calls.filter(([name]) => name === method).map(([, first]) => first)
  }
}

async function rig({
  masters = 1,
  outside,
  idempotentSends = false,
}: {
  masters?: number
  idempotentSends?: boolean
  outside?: 'upstream' | 'relay'
} = {}) {
  const server = new Client()
  const stage = await openHarness({
    replicas: [{ respond: () => undefined, chainFrom: FEED_FROM }],
    masters: Array(masters).fill(() => undefined),
    forwardMethods: [...NAMED, 'txpool_*'],
    sends: { idempotentSends },
    ...(outside && {
      [outside]: [
        (method: string, params: readonly unknown[]) =>
          method === 'eth_chainId' ? { result: '0x539' } : server.handle(method, params),
      ],
    }),
  })
  const clients = stage.masters.map((master) => {
    const client = new Client()
    const request = async (method: string, params: readonly unknown[]) => {
      await stage.clock.sleep(client.delayMs(method))
      return (await client.handle(method, params)) as StubResponse
    }
    const metrics = createMasterMetrics(createMeterRegistry())
    master.forward = createForwarder({
      client: { request },
      callsMax: 64,
      clientState: () => 'connected',
      profile: () => PROFILE,
      metrics,
    })
    return client
  })
  const replica = stage.replicas[0] as StubReplica
  /** The block that includes the transaction `RAW`. */
  const chain = { includedIn: Infinity }
  replica.respond = async (body, { head: { head } }) => {
    const calls = JSON.parse(fromUtf8(body))
    const items = [calls].flat().map(({ id, method, params }): ResponseItem => {
      const text = (result: unknown): string => JSON.stringify({ jsonrpc: '2.0', id, result })
      const responded = (result: unknown): ResponseItem => ({ kind: 'responded', json: text(result) })
      if (params[1] === 'latest') return responded(head.number)
      if (method === 'eth_getHeaderByNumber') return responded(headerOf(block(Number(params[0]))))
      if (method === RECEIPT && chain.includedIn <= head.number) return responded({ block: chain.includedIn })
      if (params[0] === REORGED && head.number < NEXT.number) return responded({ blockHash: head.hash })
      return { kind: 'forward', reason: 'old_block', blocks: [], otherwise: text(null) }
    })
    return { batch: Array.isArray(calls), items, block: head }
  }
  /** Sends a body, and returns a function that reports its results or messages, or `held` if it is still waiting. */
  const start = (body: unknown) => {
    let outcome: unknown = 'held'
    void stage.begin(body).then(({ json }) => {
      const all = [json].flat().map(({ result, error }) => error?.message ?? result)
      outcome = Array.isArray(json) ? all : all[0]
    })
    return async (afterMs = 100): Promise<unknown> => {
      await stage.clock.advance(afterMs)
      return outcome
    }
  }
  return { ...stage, clients, client: clients[0] as Client, server, replica, chain, start }
}

const POOL_ERRORS = [
  'nonce too low: next nonce 1, tx nonce 0',
  'nonce too high',
  'insufficient funds for gas * price + value: balance 0, tx cost 1, overshot 1',
  'replacement transaction underpriced',
  'transaction underpriced',
  'max fee per gas less than block base fee',
  'exceeds block gas limit',
  'txpool is full',
  'in-flight transaction limit reached for delegated accounts',
  'a reason that no table has',
]

type Case = readonly [call: ReturnType<typeof rpc>, answer?: StubResponse]
const byHash = ({ hash }: BlockRef): Case[] => [
  [rpc('eth_getBlockByHash', [hash, true])],
  [rpc('eth_getBlockReceipts', [hash]), { result: [{ blockNumber: numberOf(hash) }] }],
  [rpc('eth_getBlockReceipts', [hash]), { result: [] }],
  [rpc('eth_getBlockTransactionCountByHash', [hash])],
  [rpc('eth_getLogs', [{ blockHash: hash }]), { result: [] }],
  [rpc('eth_getStorageAt', [ADDRESS, OLD.hash, { blockHash: hash }])],
  [rpc('eth_call', [{}, hash]), failure('execution reverted')],
  [rpc('debug_getRawBlock', [hash])],
  [rpc('debug_traceBlockByHash', [hash, { tracer: 'callTracer' }])],
  [rpc('debug_traceTransaction', [hash, { tracer: 'callTracer' }])],
  [rpc('trace_replayTransaction', [hash, []])],
  [rpc('eth_getBorBlockReceipt', [hash])],
]
const logsUpTo = (toBlock: number) =>
  rpc('eth_getLogs', [{ fromBlock: '0x1', toBlock: quantityText(toBlock) }])

const REVEALING: readonly Case[] = [
  ...POOL_ERRORS.flatMap((message): Case[] => [
    [rpc(SEND, [RAW]), failure(message)],
    [rpc('eth_sendRawTransactionSync', [RAW]), failure(message)],
  ]),
  [PENDING_NONCE],
  [rpc('eth_getBlockByNumber', ['pending', false])],
  [rpc('eth_getBalance', [ADDRESS, 'pending'])],
  [rpc('eth_call', [{}, 'pending'])],
  [rpc('eth_estimateGas', [{}, { blockNumber: 'pending' }]), failure('insufficient funds for transfer')],
  [rpc('eth_feeHistory', ['0x1', 'pending', []])],
  [rpc('eth_fillTransaction', [{ from: ADDRESS }])],
  [rpc('eth_gasPrice')],
  ...['status', 'content', 'inspect'].map((name): Case => [rpc(`txpool_${name}`)]),
  [rpc('txpool_contentFrom', [ADDRESS])],
  [rpc('eth_getTransactionBySenderAndNonce', [ADDRESS, '0x0'])],
  [logsUpTo(106), { result: [] }],
  [logsUpTo(200), failure('block range extends beyond current head block: requested 200, head 106', -32602)],
  ...byHash(NEXT),
]

const HARMLESS: readonly Case[] = [
  [rpc(SEND, [RAW]), accepted(RAW)],
  [rpc(SEND, [RAW]), failure('already known')],
  ...['rlp: too short', 'invalid sender', 'intrinsic gas too low', 'oversized data'].map(
    (message): Case => [rpc(SEND, [RAW]), failure(message)],
  ),
  [rpc('net_peerCount')],
  [rpc('eth_getTransactionByHash', [OLD.hash])],
  [rpc('eth_getRawTransactionByHash', [NEXT.hash])],
  [rpc('eth_getCode', [ADDRESS, 'earliest'])],
  [rpc('debug_getRawHeader', ['0x1'])],
  [logsUpTo(105), { result: [] }],
  ...byHash(OLD),
]

test('a response that may reveal a block is held until that block is served', async () => {
  await using stage = await rig()
  const outcomes = []
  for (const [call, answer = { result: '0x1' }] of REVEALING) {
    stage.client.answer = () => answer
    const outcome = stage.start(call)
    assert.equal(await outcome(20), 'held', JSON.stringify([call, answer]))
    outcomes.push({ call, answer, outcome })
  }
  await stage.grow()
  for (const { call, answer, outcome } of outcomes) {
    const released = await outcome(0)
    if ('error' in answer) assert.equal(released, answer.error.message)
    else assert(typeof released === 'object' || released === '0x1', `${call.method}: ${released}`)
  }
})

test('a forwarded lookup that finds nothing in the served blocks waits only if the node is ahead', async () => {
  for (const method of [RECEIPT, 'eth_getTransactionByHash', 'eth_getBlockTransactionCountByHash']) {
    await using stage = await rig()
    stage.client.answer = () => ({ result: null })
    const outcome = stage.start(rpc(method, [NEXT.hash]))
    assert.equal(await outcome(), 'held', method)
    await stage.grow()
    assert.notEqual(await outcome(), 'held', method)
    assert.notEqual(await stage.start(rpc(method, [NEXT.hash]))(), 'held', method)
  }
})

test("a response that reveals no block is not held, and costs no read of the node's head", async () => {
  await using stage = await rig()
  for (const [call, answer = { result: '0x1' }] of HARMLESS) {
    stage.client.answer = () => answer
    assert.notEqual(await stage.start(call)(), 'held', JSON.stringify([call, answer]))
  }
  assert(!stage.client.received('eth_getBlockByNumber').includes('latest'))
})

test('a held response becomes a retryable error before its deadline', async () => {
  await using stage = await rig()
  const { status, json, ms } = await stage.post(rpc('eth_getBalance', [ADDRESS, 'pending']))
  assert.deepEqual([status, json.error.code], [503, -32005])
  assert.match(json.error.message, /ahead of the served head .*not served; the head is block 105/)
  assert(ms > 3_000 && ms < 5_000, `${ms} ms`)
})

test("calls that finish together share a read of the node's head, which starts after their responses", async () => {
  await using stage = await rig()
  const { client } = stage
  client.head = block(105)
  client.delayMs = (method) => (method === 'txpool_status' ? 1 : 10)
  await stage.post(Array(16).fill(rpc('txpool_status')))
  assert(client.received('eth_getBlockByNumber').length <= 2)

  // The first read has seen block 105, and its response is still on its way.
  const handle = client.handle.bind(client)
  client.delayMs = () => 1
  client.handle = async (...call) => {
    const response = await handle(...call)
    if (call[0] === 'eth_getBlockByNumber') await stage.clock.sleep(50)
    return response
  }
  const first = stage.start(rpc('txpool_status'))
  await stage.clock.advance(20)
  client.head = NEXT
  assert.deepEqual([await stage.start(rpc('txpool_status'))(200), await first()], ['held', '0x1'])
})

test("a call is sent again if the node's head is replaced, but not if the served head only passes it", async () => {
  for (const [served, nodeHead, expected] of [
    [SIBLING, SIBLING, transactionHash([RAW])],
    [block(108), block(108), 'nonce too low'],
  ] as const) {
    await using stage = await rig()
    stage.client.answer = () => (stage.client.head === NEXT ? failure('nonce too low') : accepted(RAW))
    const outcome = stage.start(rpc(SEND, [RAW]))
    assert.equal(await outcome(), 'held')
    stage.client.head = nodeHead
    stage.replica.apply(headAt(6, served))
    assert.equal(await outcome(), expected)
  }
})

test('a response from a branch that is not served yet waits for the reorg, also below the served head', async () => {
  await using stage = await rig()
  stage.client.head = block(104, 1)
  const outcome = stage.start(PENDING_NONCE)
  assert.equal(await outcome(500), 'held')
  stage.replica.apply(headAt(6, stage.client.head))
  assert.equal(await outcome(), '0x1')
  assert.equal(stage.client.received(PENDING_NONCE.method).length, 2)
})

test('with idempotent sends, a resent transaction that is in a block gets its hash at once, or its receipt when it is served', async () => {
  await using stage = await rig({ idempotentSends: true })
  stage.client.answer = () => failure('nonce too low')
  stage.client.receipt = { blockNumber: quantityText(NEXT.number) }
  stage.chain.includedIn = NEXT.number
  assert.equal(await stage.start(rpc(SEND, [RAW]))(), transactionHash([RAW]))
  const outcome = stage.start(rpc('eth_sendRawTransactionSync', [RAW]))
  assert.equal(await outcome(), 'held')
  await stage.grow()
  assert.deepEqual(await outcome(), { block: NEXT.number })

  stage.chain.includedIn = Infinity
  stage.client.receipt = { blockNumber: quantityText(OLD.number) }
  assert.deepEqual(await stage.start(rpc('eth_sendRawTransactionSync', [RAW]))(), stage.client.receipt)
  assert.equal(stage.gateway.status().pendingTransactions, 0)
})

test('the responses of an upstream and of a relay are held until their head is served', async () => {
  const raw = await new Wallet('sender').sign({})
  for (const [outside, call, expected] of [
    ['upstream', rpc('debug_traceTransaction', [NEXT.hash]), 'from outside'],
    ['relay', rpc('drover_sendPrivateRawTransaction', [raw]), 'nonce too low'],
  ] as const) {
    await using stage = await rig({ outside })
    stage.client.head = block(105)
    stage.client.answer = () => failure('method not found', -32601)
    stage.server.answer = () => (outside === 'relay' ? failure(expected) : { result: expected })
    const outcome = stage.start(call)
    assert.equal(await outcome(), 'held', outside)
    await stage.grow()
    assert.equal(await outcome(), expected)
  }
})

test('the reads of a batch move to the block that it reveals, unless they would see a later transaction', async () => {
  const rejected = rpc(SEND, ['0x01'])
  const sent = rpc(SEND, [RAW])
  const hash = transactionHash([RAW])
  for (const [batch, expected, includedIn] of [
    [
      [READ, PENDING_NONCE, rpc('eth_blockNumber')],
      [106, '0x1', '0x6a'],
    ],
    [
      [READ, rejected, READ],
      [106, 'nonce too low', 106],
    ],
    [
      [sent, rejected, READ],
      [hash, 'nonce too low', 106],
    ],
    [
      [READ, PENDING_NONCE, sent, READ],
      [106, '0x1', hash, 106],
    ],
    [
      [rpc('eth_blockNumber'), sent, rejected],
      ['0x6a', hash, 'nonce too low'],
    ],
    [[READ, PENDING_NONCE, sent, READ], [105, '0x1', hash, 105], NEXT.number],
    [[READ, sent, rejected, READ], [105, hash, 'nonce too low', 105], NEXT.number],
    [[sent, rejected, READ], [hash, 'nonce too low', 106], NEXT.number],
  ] as const) {
    await using stage = await rig()
    stage.chain.includedIn = includedIn ?? Infinity
    stage.client.answer = (method, [raw]) => {
      if (method !== SEND) return { result: '0x1' }
      return raw === RAW ? accepted(raw) : failure('nonce too low')
    }
    const outcome = stage.start(batch)
    assert.equal(await outcome(), 'held')
    assert.equal(stage.client.received(SEND).length, batch.filter(({ method }) => method === SEND).length)
    await stage.grow()
    assert.deepEqual(await outcome(), expected)
    assert(stage.client.received(PENDING_NONCE.method).length <= 1)
  }
})

test('a lookup before a send names no block that the head of its batch has lost', async () => {
  await using stage = await rig()
  stage.client.answer = (method, [raw]) => (method === SEND ? accepted(raw) : { result: '0x1' })
  const outcome = stage.start([rpc('eth_getTransactionByHash', [REORGED]), PENDING_NONCE, rpc(SEND, [RAW])])
  assert.equal(await outcome(), 'held')
  await stage.grow()
  const [found] = (await outcome()) as { blockHash: unknown }[]
  assert.equal(found?.blockHash, null)
})

test('neither a resent transaction nor a filter keeps the receipt from a batch with `nonce too low`', async () => {
  for (const effect of [rpc(SEND, [RAW]), rpc('eth_newBlockFilter')]) {
    await using stage = await rig({ idempotentSends: true })
    stage.client.answer = () => failure('nonce too low')
    stage.client.receipt = { blockNumber: quantityText(NEXT.number) }
    stage.chain.includedIn = NEXT.number
    const outcome = stage.start([READ, effect, rpc(SEND, ['0x']), rpc(RECEIPT, [transactionHash([RAW])])])
    assert.equal(await outcome(2_000), 'held')
    await stage.grow()
    const results = (await outcome()) as unknown[]
    assert.deepEqual(results.toSpliced(1, 1), [106, 'nonce too low', { block: 106 }], effect.method)
  }
})

test('a shutdown ends the holds, and a batch keeps the hash of its accepted transaction', async () => {
  await using stage = await rig()
  stage.client.answer = (method, [raw]) => (method === SEND ? accepted(raw) : { result: '0x1' })
  const outcome = stage.start([READ, PENDING_NONCE, rpc(SEND, [RAW])])
  assert.equal(await outcome(), 'held')
  void stage.gateway.answerWaiting()
  assert.deepEqual(await outcome(300), [105, 'server is shutting down, try again', transactionHash([RAW])])
})

test('a read whose block is replaced is not repeated after a later transaction of its batch', async () => {
  await using stage = await rig()
  stage.client.answer = (method, [raw]) => (method === SEND ? accepted(raw) : { result: '0x1' })
  const outcome = stage.start([PENDING_NONCE, rpc(SEND, [RAW])])
  await outcome()
  stage.client.head = SIBLING
  stage.replica.apply(headAt(6, SIBLING))
  assert.match(String(await outcome()), /^the node is ahead .*,0x/)
})

test('a held response does not blame the node if no replica can confirm its block', async () => {
  await using stage = await rig()
  stage.client.answer = (method, [raw]) => (method === SEND ? accepted(raw) : { result: '0x1' })
  const outcome = stage.start([PENDING_NONCE, rpc(SEND, [RAW])])
  await outcome()
  stage.replica.respond = async () => ({ batch: false, items: [] })
  stage.replica.apply(headAt(7))
  assert.match(String(await outcome(5_000)), /^no replica is available .*,0x/)
})

test('a method that the operator has named runs once, and its caller is not told to try again', async () => {
  for (const method of NAMED)
    for (const answer of [{ result: '0x1' }, failure('nonce too low'), failure('header not found')])
      for (const served of [NEXT, SIBLING, undefined]) {
        await using stage = await rig({ masters: 2 })
        for (const client of stage.clients) client.answer = () => answer
        const outcome = stage.start(rpc(method, [{}]))
        await outcome()
        if (served !== undefined) {
          for (const client of stage.clients) client.head = served
          stage.replica.apply(headAt(6, served))
        }
        const own = 'result' in answer ? answer.result : answer.error.message
        const isReleased = served === NEXT || (method === 'eth_sendBundle' && 'result' in answer)
        assert.deepEqual(
          [await outcome(10_000), stage.clients.flatMap((client) => client.received(method)).length],
          [isReleased ? own : 'request timed out', 1],
          `${method}: ${own}, at ${served?.hash}`,
        )
      }
})

test('a method that the operator has named goes to the next node if the first declines it', async () => {
  await using stage = await rig({ masters: 2 })
  let calls = 0
  for (const client of stage.clients)
    client.answer = () => (calls++ === 0 ? failure('node is syncing') : { result: '0x1' })
  assert.equal(await stage.start(rpc('eth_sendBundle', [{}]))(), '0x1')
})

test('each side effect of a batch runs between its neighbours, and its reads run concurrently', async () => {
  await using stage = await rig()
  const { client } = stage
  client.head = block(105)
  let delayMs = 60
  client.delayMs = (method) => (method === 'eth_getBlockByNumber' ? 0 : (delayMs -= 5))
  client.answer = (method, [raw]) =>
    method === SEND ? accepted(raw) : { result: quantityText(client.received(SEND).length) }
  const reads = [PENDING_NONCE, rpc('txpool_status'), rpc('eth_getRawTransactionByHash', [NEXT.hash])]
  const { id: _, ...notification } = rpc(SEND, ['0x02'])
  const { json, ms } = await stage.post([
    ...reads,
    rpc(SEND, ['0x01']),
    notification,
    ...reads,
    rpc(SEND, ['0x04']),
  ])
  assert.deepEqual(client.received(SEND), ['0x01', '0x02', '0x04'])
  assert.deepEqual(
    json.map(({ result }: { result: string }) => result).filter(({ length }: string) => length < 66),
    ['0x0', '0x0', '0x0', '0x2', '0x2', '0x2'],
  )
  assert(ms < 200, `${ms} ms`)
})

test('only a call that waits for inclusion moves the rest of its batch to a later block', async () => {
  await using stage = await rig()
  stage.client.answer = (_, [raw]) => accepted(raw)
  stage.client.delayMs = () => 100
  stage.chain.includedIn = 107
  const outcome = stage.start([
    READ,
    rpc(SEND, ['0x01']),
    READ,
    rpc('eth_sendRawTransactionSync', [RAW]),
    READ,
  ])
  await stage.grow(20)
  await stage.grow(300)
  assert.deepEqual(await outcome(), [105, transactionHash(['0x01']), 105, { block: 107 }, 107])
})

test('each node receives 200 transactions of a batch in order, and a slow one delays the batch only once unless it decides', async () => {
  const raws = Array.from({ length: 200 }, (_, i) => `0x01${(256 + i).toString(16).slice(1)}`)
  const areDelayed: boolean[] = []
  for (const slow of [0, 1]) {
    await using stage = await rig({ masters: 2 })
    for (const [i, client] of stage.clients.entries()) {
      let count = 0
      client.answer = (_, [raw]) => accepted(raw)
      client.delayMs = () => (i === slow && count++ % 64 === 0 ? 400 : 1)
    }
    const outcome = stage.start(raws.map((raw) => rpc(SEND, [raw])))
    areDelayed.push((await outcome(700)) === 'held')
    assert.deepEqual(
      await outcome(2_000),
      raws.map((raw) => transactionHash([raw])),
    )
    for (const client of stage.clients) assert.deepEqual(client.received(SEND), raws)

    for (const client of stage.clients) client.calls.length = 0
    await stage.grow()
    await stage.clock.advance(2_000)
    for (const client of stage.clients)
      assert.deepEqual(client.received(SEND), raws.slice(0, 64), 'rebroadcast')
  }
  assert.deepEqual(areDelayed.filter(Boolean), [true])
})

test('nodes that are all behind the served head delay a batch of transactions only once', async () => {
  const raws = Array.from({ length: 100 }, (_, i) => `0x01${(256 + i).toString(16).slice(1)}`)
  const hashes = raws.map((raw) => transactionHash([raw]))
  for (const secondDelayMs of [1, 200]) {
    await using stage = await rig({ masters: 2 })
    const moveClients = (number: number): Promise<void> => {
      for (const master of stage.masters) master.client = { ...master.client, number }
      for (const master of stage.masters) master.changed()
      return stage.clock.advance(100)
    }
    for (const [i, client] of stage.clients.entries()) {
      client.answer = (_, [raw]) => accepted(raw)
      client.delayMs = () => (i === 0 ? 1 : secondDelayMs)
    }
    await moveClients(104)
    assert.deepEqual(await stage.start(raws.map((raw) => rpc(SEND, [raw])))(1_000), hashes)

    await moveClients(105)
    await moveClients(104)
    stage.clock.pause(600)
    await stage.clock.advance(10)
    assert.equal(
      await stage.start(rpc(SEND, [RAW]))(),
      'held',
      'neither the last lag nor a pause uses up the wait',
    )
  }
})

test('reads of pending stay with a node that lags briefly, also if no request saw its last lag end', async () => {
  await using stage = await rig({ masters: 2 })
  for (const [i, client] of stage.clients.entries()) {
    client.head = block(105)
    client.answer = () => ({ result: i })
  }
  const read = rpc('txpool_status', [])
  const first = (await stage.start(read)()) as number
  const master = stage.masters[first] ?? assert.fail('no node has responded')
  const moveTo = (number: number): Promise<void> => {
    master.client = { ...master.client, number }
    master.changed()
    return stage.clock.advance(5)
  }
  await moveTo(104)
  const caller = new AbortController()
  void stage.begin(read, { signal: caller.signal })
  await stage.clock.advance(5)
  caller.abort()
  await stage.clock.advance(50)
  await moveTo(105)
  await stage.clock.advance(10_000)

  await moveTo(104)
  const outcome = stage.start(read)
  assert.equal(await outcome(), 'held')
  await moveTo(105)
  assert.equal(await outcome(), first)
})

test('the waits of many rejections in one batch overlap', async () => {
  await using stage = await rig()
  const { client } = stage
  client.answer = () => {
    client.head = block(client.head.number + 1)
    return failure('nonce too high')
  }
  const outcome = stage.start(Array(20).fill(rpc(SEND, [RAW])))
  await outcome(200)
  assert.equal(client.received(SEND).length, 20)
  stage.replica.apply(headAt(6, client.head))
  assert.deepEqual(await outcome(), Array(20).fill('nonce too high'))
})
