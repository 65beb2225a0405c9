/**
 * A second node that disagrees with the first, in virtual time. These tests assert the waits, and
 * test/differential/second-node/ compares the responses of real nodes.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import type { ClientStatus } from '#cluster/link/codec/master-status.ts'
import { METHOD_NAMES } from '#ethereum/rpc/compare/example-calls.ts'
import { methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import { chainAt } from './testing/client-chain.ts'
import { openHarness, rpc, type StubHandler } from './testing/harness.ts'
import type { StubMaster } from './testing/stub-master.ts'
import { block, type StubReplica } from './testing/stub-replica.ts'
import { transactionHash } from './transactions/raw-transaction.ts'

const SEND = 'eth_sendRawTransaction'
const UNSUPPORTED = { error: { code: -32601, message: 'the method x does not exist/is not available' } }
const at = (number: number, fork?: number): ClientStatus => ({
  state: 'connected',
  number,
  behind: 105 - number,
  chain: chainAt(number, { ...(fork && { fork }), clientId: 'second', finalized: block(0), safe: block(0) }),
})
/** The served head is block 105, and the replica has the blocks from 50 on. */
const WORSE = { 'two behind': at(103), 'on a sibling': at(105, 105), 'far behind': at(40) }
const rejecting = (message: string) => () => ({ error: { code: -32000, message } })
const accepting: StubHandler = (_, params) => ({ result: transactionHash(params) })
const hanging: StubHandler = () => new Promise(() => {})
const withIndexFrom = (tx: number) =>
  ({
    version: '',
    source: '',
    sideChains: 'kept',
    oldest: { blocks: 0, receipts: 0, tx },
    oldestReceipts: 0,
  }) as const
const account =
  (nonce: string, balance: string): StubHandler =>
  (method) => ({ result: method === 'eth_getBalance' ? balance : nonce })
const RICH = account('0x3', `0x${'f'.repeat(20)}`)

async function open(masters: StubHandler[], respond: StubHandler = () => undefined) {
  const stage = await openHarness({ replicas: [{ respond, chainFrom: 50 }], masters, timeoutMs: 30_000 })
  const report = (index: number, client: Partial<ClientStatus>, forMs = 1_000) => {
    const master = stage.masters[index] as StubMaster
    master.client = { ...master.client, ...client }
    master.changed()
    return stage.clock.advance(forMs)
  }
  for (const i of masters.keys()) await report(i, { number: 105 }, 10)
  return { ...stage, report }
}

for (const [name, status] of Object.entries(WORSE))
  for (const [behaviour, second] of Object.entries<StubHandler>({
    hangs: hanging,
    'has left': () => ({ retry: 'left' }),
  }))
    test(`no read waits a second for a node that is ${name} and ${behaviour}, once the good one has answered`, async () => {
      await using stage = await open([second, () => UNSUPPORTED])
      await stage.report(0, status, 1)
      const reads = METHOD_NAMES.filter(
        (method) => methodOf(method)?.forwarded && methodOf(method)?.repeatable,
      )
      const responses = Promise.all(reads.map((method) => stage.begin(rpc(method, ['0x69', '0x69', '0x69']))))
      await stage.clock.advance(31_000)
      assert.deepEqual(
        (await responses).flatMap(({ ms, json }, i) =>
          ms >= 1_000 || json.error?.code === -32005 ? `${reads[i]}` : [],
        ),
        [],
      )
    })

test('a node with a short index does not deny a transaction that a node which is down may have', async () => {
  for (const [oldest, status] of [
    [0, 503],
    [85, 200],
  ] as const) {
    await using stage = await open([() => ({ result: null }), hanging])
    await stage.report(0, { profile: withIndexFrom(90) })
    await stage.report(1, { profile: withIndexFrom(oldest) })
    await stage.masters[1]?.port.close()
    for (const method of ['eth_getTransactionReceipt', 'drover_transactionStatus', 'debug_traceTransaction'])
      assert.equal((await stage.post(rpc(method, [block(1).hash]))).status, status, method)
  }
})

test('nothing that a replica stores is reported as missing while that replica is down', async () => {
  const otherwise = JSON.stringify({ jsonrpc: '2.0', id: 1, error: { code: -32000, message: 'gone' } })
  const pruned = { error: { code: 4444, message: 'pruned history unavailable' } }
  for (const [method, params, reason, reply, chainFrom, isRetried] of [
    ['eth_getBlockByNumber', ['0x14', false], 'old_block', pruned, 10, true],
    ['eth_getBlockByNumber', ['0x14', false], 'old_block', pruned, 30, false],
    ['eth_getBlockByNumber', ['0x14', false], 'old_block', { result: {} }, 10, false],
    ['eth_getLogs', [{ fromBlock: '0x14', toBlock: '0x15' }], 'old_block', pruned, 10, true],
    ['eth_getTransactionByHash', [block(1).hash], 'old_block', { result: null }, 10, false],
    ['drover_getLogs', [{ cursor: '0x01' }], 'unknown_block', pruned, 50, true],
    ['drover_getStateChanges', [{ cursor: '0x01' }], 'unknown_block', pruned, 50, true],
  ] as const) {
    await using stage = await openHarness({
      replicas: [50, chainFrom].map((from) => ({ chainFrom: from, respond: () => undefined })),
      masters: [() => reply],
      timeoutMs: 30_000,
    })
    const [left, lost] = stage.replicas as [StubReplica, StubReplica]
    left.respond = () => ({ batch: false, items: [{ kind: 'forward', reason, blocks: [], otherwise }] })
    await stage.clock.advance(1_000)
    await lost.port.close()
    await stage.clock.advance(6_000)
    const { json, ms } = await stage.post(rpc(method, params))
    assert.deepEqual([json.error?.code === -32005, ms < 1_000], [isRetried, true], `${method} ${chainFrom}`)
  }
})

test('eth_capabilities leaves out a node that stays behind', async () => {
  await using stage = await open([hanging, hanging], () => undefined)
  const profile = (state: number) =>
    ({ version: '', source: '', sideChains: 'kept', oldest: { state } }) as const
  await stage.report(0, { ...at(40), profile: profile(0) })
  await stage.replicas[0]?.port.close()
  await stage.report(1, { profile: profile(30) })
  assert.equal((await stage.post(rpc('eth_capabilities'))).json.result.state.oldestBlock, '0x1e')
})

const RECEIPT = rpc('eth_getTransactionReceipt', [block(1).hash])

test('a node that has stopped early in its sync is not needed for a denial', async () => {
  for (const state of ['unreachable', 'silent'] as const) {
    await using stage = await open([() => ({ result: null }), hanging])
    await stage.report(0, { profile: withIndexFrom(45) })
    await stage.report(1, { ...at(40), state, profile: withIndexFrom(0) })
    const { json, ms } = await stage.post(RECEIPT)
    assert.deepEqual([json.result, ms < 1_000], [null, true], state)
  }
})

test('a better node that trails each head is waited for, even if it never has the newest', async () => {
  for (const [call, worse] of [
    [RECEIPT, { result: null }],
    [rpc('eth_getAccount', [`0x${'11'.repeat(20)}`, 'latest']), UNSUPPORTED],
  ] as const) {
    let wanted = Infinity
    const trailing: StubHandler = () =>
      (stage.masters[1]?.client.number ?? 0) < wanted ? { retry: 'left' } : { result: { blockNumber: '0x1' } }
    await using stage: Awaited<ReturnType<typeof open>> = await open([() => worse, trailing])
    const grow = async (number: number): Promise<void> => {
      await stage.report(0, { number, profile: withIndexFrom(90) }, 0)
      await stage.report(1, { number: number - 1, profile: withIndexFrom(0) }, 0)
      await stage.grow()
    }
    for (let number = 106; number <= 110; number++) await grow(number).then(() => stage.clock.advance(200))
    await grow((wanted = 111))
    const response = stage.begin(call)
    await stage.clock.advance(200)
    await grow(112)
    await stage.clock.advance(1_000)
    assert.deepEqual((await response).json.result, { blockNumber: '0x1' }, call.method)
  }
})

test('a call at the head waits for the only node while it passes through a shorter branch', async () => {
  await using stage = await open([() => ({ result: '0x1' })])
  await stage.clock.advance(6_000)
  await stage.report(0, { number: 104 }, 1)
  const response = stage.begin(rpc('erigon_blockNumber'))
  await stage.clock.advance(100)
  await stage.report(0, { number: 105 })
  assert.equal((await response).json.result, '0x1')
})

const wallets = Array.from({ length: 8 }, (_, i) => new Wallet(`sender ${i}`))
const RAWS = await Promise.all(
  wallets.map((wallet) => wallet.sign({ to: wallet.address, nonce: 3, value: 1n })),
)
const [RAW] = RAWS

/** Returns the index of the master that decides for `RAW`. */
async function findDecider(): Promise<number> {
  await using stage = await open([0, 1].map(() => rejecting('nonce too low')))
  await stage.post(rpc(SEND, [RAW]))
  return stage.masters.findIndex(({ received }) => received.length > 0)
}
const DECIDER = await findDecider()
const ranked = (first: StubHandler, next: StubHandler) => (DECIDER === 0 ? [first, next] : [next, first])

test('every gateway lets the same node decide for a sender, and senders are spread over the nodes', async () => {
  await using stage = await open([0, 1].map((i) => rejecting(`nonce too low at ${i}`)))
  const deciders = []
  for (const { post } of [stage, await stage.addGateway()])
    for (const raw of RAWS) deciders.push((await post(rpc(SEND, [raw]))).json.error.message)
  assert.deepEqual(deciders.slice(0, RAWS.length), deciders.slice(RAWS.length))
  assert.equal(new Set(deciders).size, 2)
})

for (const [verdict, isFinal] of [
  ['nonce too low', true],
  ['already known', true],
  ['replacement transaction underpriced', true],
  ['address already reserved', true],
  ['txpool is full', false],
  ['transaction underpriced', false],
  ['nonce too high', false],
  ['insufficient funds for gas * price + value', false],
  ['a message that is in no table', false],
] as const)
  test(`after "${verdict}" ${isFinal ? 'no other' : 'the next'} node decides`, async () => {
    await using stage = await open(ranked(rejecting(verdict), accepting))
    const { json } = await stage.post(rpc(SEND, [RAW]))
    assert.equal(json.result ?? json.error.message, isFinal ? verdict : transactionHash([RAW]))
  })

test("the next node decides after a second's silence, and the others get a transaction only once it is accepted", async () => {
  await using stage = await open(ranked(hanging, accepting))
  const response = stage.begin(rpc(SEND, [RAW]))
  await stage.clock.advance(990)
  assert.deepEqual(stage.masters[1 - DECIDER]?.received, [])
  await stage.clock.advance(20)
  assert.equal((await response).json.result, transactionHash([RAW]))
})

test('a batch waits only once for a slow deciding node', async () => {
  const slow: StubHandler = (...call) => stage.clock.sleep(1_500).then(() => accepting(...call))
  await using stage: Awaited<ReturnType<typeof open>> = await open(ranked(slow, accepting))
  const [wallet = assert.fail()] = wallets
  const raws = await Promise.all([3, 4, 5, 6].map((nonce) => wallet.sign({ to: wallet.address, nonce })))
  const { json, ms } = await stage.post(raws.map((raw) => rpc(SEND, [raw])))
  assert.deepEqual([json.filter(({ result }: { result?: string }) => result).length, ms < 1_500], [4, true])
})

test('a node that is behind does not get a transaction that has been rejected while its sender was checked', async () => {
  const late: StubHandler = () =>
    stage.clock.sleep(1_050).then(rejecting('replacement transaction underpriced'))
  const replica: StubHandler = (...call) => stage.clock.sleep(200).then(() => RICH(...call))
  await using stage: Awaited<ReturnType<typeof open>> = await open([late, accepting], replica)
  await stage.report(1, at(103), 6_000)
  assert.match((await stage.post(rpc(SEND, [RAW]))).json.error.message, /^replacement/)
  await stage.clock.advance(1_000)
  assert.deepEqual(stage.masters[1]?.received, [])
})

test('a node decides for its senders until it has been behind for five seconds, and is waited for only at first', async () => {
  for (const [behindMs, expected, waitMs] of [
    [1, 'at the first', 520],
    [3_000, 'at the first', 20],
    [6_000, 'at the next', 20],
  ] as const) {
    const conflict = (where: string) => rejecting(`replacement transaction underpriced ${where}`)
    await using stage = await open(ranked(conflict('at the first'), conflict('at the next')), RICH)
    await stage.report(DECIDER, { number: 104 }, behindMs)
    const { json, ms } = await stage.post(rpc(SEND, [RAW]))
    assert.deepEqual([json.error.message.endsWith(expected), ms <= waitMs], [true, true], `${behindMs} ms`)
  }
})

test('a deciding node that works through a queue, or whose status is late, keeps its turn', async () => {
  let queue = Promise.resolve()
  const queueing: StubHandler = () =>
    (queue = queue.then(() => stage.clock.sleep(700))).then(rejecting('nonce too low'))
  await using stage: Awaited<ReturnType<typeof open>> = await open(ranked(queueing, accepting))
  const responses = Promise.all([1, 2, 3].map(() => stage.begin(rpc(SEND, [RAW]))))
  await stage.clock.advance(100)
  await stage.report(DECIDER, { state: 'silent' }, 3_000)
  assert.deepEqual(
    (await responses).map(({ json }) => json.error?.message),
    Array(3).fill('nonce too low'),
  )
})

for (const [name, status] of Object.entries(WORSE))
  for (const [what, replica, node, expected] of [
    ['a used nonce', account('0x4', '0x0'), accepting, /^nonce too low: next nonce 4, tx nonce 3$/],
    ['a sender who cannot pay by now', account('0x3', '0x1'), accepting, /try again$/],
    ['a sender whom no replica knows', () => undefined, accepting, /try again$/],
    [
      'a sender who has been funded since',
      RICH,
      rejecting('insufficient funds for gas * price + value'),
      /try again$/,
    ],
    ['a nonce that only its branch has used', RICH, rejecting('nonce too low'), /try again$/],
    ['a nonce that its pool has', RICH, rejecting('replacement transaction underpriced'), /^replacement/],
    ['a good transaction', RICH, accepting, /^0x/],
  ] as const)
    test(`the only node is ${name}, and gets ${what}`, async () => {
      await using stage = await open([node, hanging], replica)
      await stage.report(0, status, 10)
      await stage.report(1, { state: 'unreachable' }, 5_000)
      const { json } = await stage.post(rpc(SEND, [RAW]))
      assert.match(json.result ?? json.error.message, expected)
    })
