/** What a whole gateway tells the planner about its members, in the cases where that has been wrong. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { Link } from '#cluster/link/client.ts'
import { openHarness, rpc, type StubHandler } from '#gateway/testing/harness.ts'
import { block, headAt } from '#gateway/testing/stub-replica.ts'
import { RETRY_CAUSES } from '#ethereum/rpc/server/response.ts'
import { highestKnown } from './members.ts'

type Stage = Awaited<ReturnType<typeof openHarness>>

const ADDRESS = `0x${'11'.repeat(20)}`
const OLD_BALANCE = rpc('eth_getBalance', [ADDRESS, '0x1'])
const cannot = { respond: () => undefined }
const returning = (result: unknown) => () => ({ result })

/** An upstream that has the blocks up to `head`, and records the methods that it gets. */
function upstreamAt(head: number, respond: StubHandler, received: string[] = []): StubHandler {
  return (method, params) => {
    received.push(method)
    if (method === 'eth_chainId' || method === 'eth_blockNumber')
      return { result: `0x${(method === 'eth_chainId' ? 1337 : head).toString(16)}` }
    const number = Number(params[0])
    return method === 'eth_getBlockByNumber'
      ? { result: number > head ? null : block(number) }
      : respond(method, params)
  }
}

for (const fault of ['stalled master', 'silent', 'unreachable'] as const)
  test(`a node's block from before a reorg counts for neither X-Min-Block nor X-Max-Lag: ${fault}`, async () => {
    await using stage = await openHarness({
      replicas: [{ respond: returning(1) }],
      masters: [cannot.respond, cannot.respond],
    })
    const [stale = assert.fail(), current = assert.fail()] = stage.masters
    stale.client = { state: fault === 'stalled master' ? 'connected' : fault, number: 108, behind: 0 }
    current.client = { state: 'connected', number: 105, behind: 0 }
    await stage.clock.advance(200)
    if (fault === 'stalled master') stage.transport.stall('m0:1')
    await stage.clock.advance(1_000)
    const { json, ms } = await stage.post(OLD_BALANCE, { headers: { 'x-min-block': '107' } })
    assert.deepEqual([json.error.code, ms], [-32005, 500])
    const status = async () => (await stage.post(OLD_BALANCE, { headers: { 'x-max-lag': '0' } })).status
    assert.equal(await status(), 200)
    current.client = { ...current.client, number: 50 }
    await stage.clock.advance(200)
    assert.equal(await status(), 503, 'a syncing node does not contradict it')
  })

test("highestKnown compares a replica's position only with a head of its own feed", () => {
  const status = { kind: 'status', head: headAt(2, block(110)) }
  const replica = { member: { cluster: 'a', generation: 1 }, lastStatus: () => ({ status }) } as Link
  const highest = (feed: string) => highestKnown([replica], { ...headAt(5), feed }, createVirtualClock())
  assert.deepEqual([highest('a/1'), highest('a/2')], [0, 110])
})

test('an archive replica that stays a block behind delays reads only when it first falls behind', async () => {
  const small = { ...cannot, historyFrom: 90 }
  await using stage = await openHarness({
    replicas: [{ respond: returning('archive') }, small, small],
    masters: [returning('node')],
  })
  const delays = []
  for (let position = 6; position < 9; position++) {
    for (const replica of stage.replicas.slice(1)) replica.apply(headAt(position))
    await stage.clock.advance(150)
    stage.replicas[0]?.apply(headAt(position - 1))
    const { json, ms } = await stage.post(OLD_BALANCE)
    delays.push([json.result, ms > 0])
  }
  assert.deepEqual(delays, [
    ['node', true],
    ['node', false],
    ['node', false],
  ])
})

test("a pause of the gateway does not count towards a node's outage", async () => {
  for (const state of ['connected', 'unreachable'] as const) {
    await using stage = await openHarness({ replicas: [cannot], masters: [returning('node')] })
    const [master = assert.fail()] = stage.masters
    const { client } = master
    master.client = { ...client, state }
    await stage.clock.advance(200)
    stage.clock.pause(6_000)
    master.client = client
    assert.equal((await stage.post(rpc('txpool_status'))).json.result, 'node')
  }
})

test('an upstream that stays behind is waited for once, and asked for its head once', async () => {
  for (const [head, firstMs] of [
    [104, 500],
    [50, 0],
  ] as const) {
    const received: string[] = []
    const upstream = [upstreamAt(head, returning('first'), received), upstreamAt(105, returning('second'))]
    await using stage = await openHarness({ replicas: [cannot], upstream })
    for (const expectedMs of [firstMs, 0, 0]) {
      const { json, ms } = await stage.post(rpc('eth_getBalance', [ADDRESS, '0x60']))
      assert.deepEqual([json.result, ms], ['second', expectedMs])
    }
    assert.equal(received.filter((method) => method === 'eth_blockNumber').length, 1)
  }
})

test('a caller that disconnects does not make an upstream count as failed', async () => {
  const received: string[] = []
  const caller = new AbortController()
  const respond: StubHandler = () =>
    caller.signal.aborted ? { result: 'old' } : (caller.abort(), stage.clock.sleep(10).then(() => undefined))
  await using stage: Stage = await openHarness({
    replicas: [cannot],
    upstream: [upstreamAt(105, respond, received)],
  })
  await stage.post(OLD_BALANCE, { signal: caller.signal })
  await stage.clock.advance(50)
  assert.equal((await stage.post(OLD_BALANCE)).json.result, 'old')
  assert.equal(received.filter((method) => method === 'eth_chainId').length, 1)
})

test('an upstream stands in while there is neither a replica nor a node', async () => {
  await using stage = await openHarness({
    replicas: [cannot],
    masters: [cannot.respond],
    upstream: [upstreamAt(105, returning('upstream'))],
  })
  for (const address of ['r0:1', 'm0:1']) stage.transport.cut(address)
  const { json, headers } = await stage.post(rpc('eth_getBalance', [ADDRESS]))
  assert.deepEqual([json.result, headers['x-drover-forwarded']], ['upstream', 'upstream'])
})

test('the gas cap applies to the parameters that are sent, in every spelling', async () => {
  await using stage = await openHarness({ replicas: [cannot], masters: [(_, [call]) => ({ result: call })] })
  for (const replica of stage.replicas) replica.settings = 'callGasMax=65536 isGasCapLowered=1'
  await stage.grow(200)
  for (const call of [{ Gas: '0x20000' }, { gas: '0x1', GAS: '0x20000' }, { gas: '0x1', Gas: null }])
    assert.deepEqual((await stage.post(rpc('eth_call', [call, '0x1']))).json.result, { gas: '0x10000' })
})

test('a forwarded estimate gets the gas limit of the head from a replica', async () => {
  const respond: StubHandler = (method) =>
    method === 'eth_getHeaderByHash' ? { result: { gasLimit: '0x100000' } } : undefined
  await using stage = await openHarness({
    replicas: [{ respond }],
    masters: [(_, [call]) => ({ result: call })],
  })
  for (const replica of stage.replicas) replica.settings = 'callGasMax=65536 isGasCapLowered=1'
  await stage.grow(200)
  assert.deepEqual((await stage.post(rpc('eth_estimateGas', [{}, '0x1']))).json.result, { gas: '0x10000' })
  assert.deepEqual(stage.masters[0]?.received, ['eth_estimateGas'])
})

test('a field that a replica ignores neither reaches a node nor changes the route', async () => {
  await using stage = await openHarness({ replicas: [cannot], masters: [(_, result) => ({ result })] })
  for (const [method, given, sent] of [
    ['eth_getTransactionCount', [ADDRESS, { blockNumber: 'latest', note: 'pending' }], [ADDRESS, '0x69']],
    [
      'eth_callMany',
      [[{ transactions: [], Transactions: 5 }]],
      [[{ transactions: [] }], { blockNumber: '0x69' }],
    ],
    ['trace_filter', [{ fromBlock: '0x2', FromBlock: '0x1' }], [{ fromBlock: '0x2', toBlock: '0x69' }]],
  ] as const)
    assert.deepEqual((await stage.post(rpc(method, given))).json.result, sent)
})

test('memory pressure does not make a block that only the node has look absent', async () => {
  for (const [shortMs, expected] of [
    [300, 'node'],
    [9_000, -32005],
  ] as const) {
    let untilMs = 0
    await using stage: Stage = await openHarness({
      replicas: [cannot],
      masters: [returning('node')],
      isLowOnMemory: () => untilMs > 0 && stage.clock.nowMs() < untilMs,
    })
    const item = {
      kind: 'forward',
      reason: 'unknown_block',
      blocks: [],
      otherwise: '{"result":null}',
    } as const
    for (const replica of stage.replicas)
      replica.respond = (_, { head }) => {
        untilMs = stage.clock.nowMs() + shortMs
        return { batch: false, items: [item], block: head.head }
      }
    const { json } = await stage.post(rpc('eth_getBlockByHash', [block(7).hash, false]))
    assert.equal(json.error?.code ?? json.result, expected)
  }
})

test('a replica that has begun to catch up does not keep a read from the others', async () => {
  await using stage = await openHarness({ replicas: [cannot, { respond: returning('second') }] })
  const [first = assert.fail()] = stage.replicas
  first.respond = () => {
    first.phase = 'catchingUp'
    return { batch: false, items: [{ kind: 'retry', cause: 'early', json: '{}' }] }
  }
  for (let i = 0; i < 2; i++) assert.equal((await stage.post(OLD_BALANCE)).json.result, 'second')
  assert.equal(first.received.length, 1)
})

test('identical calls reach a node that fails them as often as one call does', async () => {
  for (const retry of RETRY_CAUSES) {
    const counts = []
    for (const length of [1, 20]) {
      await using stage: Stage = await openHarness({
        replicas: [cannot],
        masters: [() => stage.clock.sleep(10).then(() => ({ retry }))],
        cacheBytes: 1_000_000,
      })
      await Promise.all([
        ...Array.from({ length }, () => stage.begin(OLD_BALANCE)),
        stage.clock.advance(6_000),
      ])
      counts.push(stage.masters[0]?.received.length)
    }
    assert.equal(counts[1], counts[0], retry)
  }
})

test('a batch reaches each replica once, whether that refers its calls or fails', async () => {
  const failing = { respond: () => assert.fail() }
  for (const [replicas, expected] of [
    [[{ respond: returning('archive') }, { ...cannot, historyFrom: 90 }], 'archive'],
    [[failing, failing], 'node'],
  ] as const) {
    await using stage = await openHarness({ replicas, masters: [returning('node')] })
    const { json } = await stage.post(Array(50).fill(OLD_BALANCE))
    for (const { result } of json) assert.equal(result, expected)
    assert.deepEqual(
      stage.replicas.map(({ received }) => received.length),
      [1, 1],
    )
  }
})

test("a node's error about pruned state is not final if an archive node went down during the call", async () => {
  const pruned = () => ({ error: { code: -32000, message: 'missing trie node' } })
  await using stage = await openHarness({ replicas: [cannot], masters: [pruned, cannot.respond] })
  const archive = stage.masters[1] ?? assert.fail()
  archive.respond = () => {
    archive.respond = returning('archive')
    stage.clock.after(500, () => stage.transport.heal('m1:1'))
    stage.transport.cut('m1:1')
    return undefined
  }
  assert.equal((await stage.post(OLD_BALANCE)).json.result, 'archive')
})

test('a block hash is not reported as unknown while the only source that may have it lags', async () => {
  const small = { ...cannot, chainFrom: 90 }
  await using stage = await openHarness({ replicas: [cannot, small, small] })
  const item = { kind: 'forward', reason: 'unknown_block', blocks: [], otherwise: '{"result":null}' } as const
  for (const replica of stage.replicas.slice(1)) {
    replica.respond = (_, { head }) => ({ batch: false, items: [item], block: head.head })
    replica.apply(headAt(20))
  }
  await stage.clock.advance(1_500)
  assert.equal((await stage.post(rpc('eth_getBlockByHash', [block(7).hash, false]))).status, 503)
})
