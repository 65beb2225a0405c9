import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import type { ForwardReason } from '#ethereum/rpc/methods/forward-reasons.ts'
import { errorText } from '#ethereum/rpc/server/errors.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { openHarness, rpc, type StubHandler } from '#gateway/testing/harness.ts'
import { headAt, type StubReplica } from '#gateway/testing/stub-replica.ts'
import { requirementsOf } from './requirements.ts'

const ADDRESS = `0x${'1'.repeat(40)}`
const callOf = (data: string) => rpc('eth_call', [{ to: ADDRESS, data }, 'latest'])
const QUOTE = callOf('0xc6a5026a')
const BALANCE = rpc('eth_getBalance', [ADDRESS, 'latest'])

/** Opens a gateway with one complete replica, and three on-demand replicas that started at block 100. */
async function open(respond: StubHandler = () => ({ result: 'complete' })) {
  const young = {
    isOnDemand: true,
    chainFrom: 100,
    historyFrom: 100,
    respond: () => ({ result: 'on-demand' }),
  }
  const stage = await openHarness({
    replicas: [{ respond }, young, young, young],
    masters: [() => ({ result: 'node' })],
  })
  const [complete, ...others] = stage.replicas as [StubReplica, ...StubReplica[]]
  const servers = async (body: unknown): Promise<string[]> => {
    const results = new Set<string>()
    for (let i = 0; i < 8; i++) results.add([(await stage.post(body)).json].flat()[0].result)
    return [...results].toSorted()
  }
  return Object.assign(stage, { complete, others, servers })
}

function passOn(replica: StubReplica, reason: ForwardReason, flags = {}): void {
  replica.respond = async (body, { head }) => {
    const error =
      reason === 'missing_state' ? retryError('not_synced') : { code: -32000, message: 'unknown cursor' }
    const otherwise = errorText(JSON.stringify(JSON.parse(fromUtf8(body)).id), error)
    return {
      batch: false,
      items: [{ kind: 'forward', reason, blocks: [head.head], otherwise, ...flags }],
      block: head.head,
    }
  }
}

test('of the methods that read state or search blocks, only EVM calls suit an on-demand replica', () => {
  const suited = Object.entries(METHODS).flatMap(([name, { data, costClass }]) =>
    (costClass !== 'light' || data === 'state' || data === 'all') && requirementsOf(name).suitsOnDemand
      ? name
      : [],
  )
  assert.deepEqual(suited, [
    'eth_call',
    'eth_estimateGas',
    'eth_createAccessList',
    'eth_callMany',
    'debug_traceCall',
  ])
})

test('on-demand replicas share calls and blocks, and get the other reads once the complete replica is gone', async () => {
  await using stage = await open()
  const shared = [QUOTE, [QUOTE, rpc('net_version', [], 2)], rpc('eth_getBlockByNumber', ['latest', false])]
  const others = [
    BALANCE,
    [QUOTE, { ...BALANCE, id: 2 }],
    rpc('eth_getLogs', [{}]),
    rpc('eth_getTransactionReceipt', [headAt(1).head.hash]),
    rpc('debug_traceBlockByNumber', ['latest']),
  ]
  // The search for the kind of call ends within a character.
  shared.push({ ...QUOTE, id: 'é'.repeat(300) }, { ...QUOTE, id: `x${'é'.repeat(300)}` })
  for (const body of shared) assert.deepEqual(await stage.servers(body), ['complete', 'on-demand'])
  for (const body of others) assert.deepEqual(await stage.servers(body), ['complete'], JSON.stringify(body))
  await stage.complete.port.close()
  await stage.clock.advance(50)
  for (const body of others) assert.deepEqual(await stage.servers(body), ['on-demand'])
})

test('a function that on-demand replicas keep handing over goes to them only as a probe, until they serve it', async () => {
  await using stage = await open()
  const cold = callOf('0xdd62ed3e')
  let isCold = true
  let offered = 0
  for (const replica of stage.others) {
    const serve = replica.respond
    passOn(replica, 'missing_state')
    const handOver = replica.respond
    replica.respond = (body, ...rest) => {
      const isOfCold = fromUtf8(body).includes('0xdd62ed3e')
      if (isOfCold) offered++
      return (isOfCold && isCold ? handOver : serve)(body, ...rest)
    }
  }
  const offeredOf = async (count: number): Promise<number> => {
    offered = 0
    for (let i = 0; i < count; i++)
      assert.match((await stage.post(cold)).json.result, /^(complete|on-demand)$/)
    return offered
  }

  await offeredOf(30)
  assert.ok((await offeredOf(100)) <= 15)
  assert.ok((await stage.servers(QUOTE)).includes('on-demand'))

  isCold = false
  await offeredOf(200)
  assert.ok((await offeredOf(100)) >= 70)
})

test('on-demand replicas make up for the heavy reads that they are spared, by taking more of the calls', async () => {
  await using stage = await open()
  for (let i = 0; i < 10; i++) {
    assert.equal((await stage.post(rpc('eth_getLogs', [{}]))).json.result, 'complete')
    for (let j = 0; j < 3; j++) assert.equal((await stage.post(QUOTE)).json.result, 'on-demand')
  }
  assert.deepEqual(await stage.servers(QUOTE), ['complete', 'on-demand'])
})

test('a trace that is handed over returns to its replica if no complete one is left, and reaches no node', async () => {
  await using stage = await open()
  for (const replica of stage.others) {
    const serve = replica.respond
    passOn(replica, 'missing_state')
    const handOver = replica.respond
    replica.respond = (body, ...rest) =>
      (fromUtf8(body).includes('waitForState') ? serve : handOver)(body, ...rest)
  }
  const trace = rpc('debug_traceCall', [{ to: ADDRESS }, 'latest'])
  assert.deepEqual(await stage.servers(trace), ['complete'])

  await stage.complete.port.close()
  await stage.clock.advance(6_000)
  assert.deepEqual(await stage.servers(trace), ['on-demand'])
})

test('a replica gets its share of all reads as soon as it has copied the state', async () => {
  await using stage = await open()
  Object.assign(stage.others[0] ?? {}, { syncProgress: [{ what: 'state', permille: 1_000, secondsLeft: 0 }] })
  await stage.clock.advance(600)
  assert.deepEqual(await stage.servers(BALANCE), ['complete', 'on-demand'])
})

test('on-demand replicas take the reads for which the complete replica is saturated', async () => {
  const stage = await open(() => stage.clock.sleep(10).then(() => ({ result: 'complete' })))
  await using _ = stage
  const responses = Promise.all(Array.from({ length: 100 }, () => stage.begin(BALANCE)))
  await stage.clock.advance(50)
  const count = (await responses).filter(({ json }) => json.result === 'complete').length
  assert.ok(count > 64 && count < 80, `${count} went to the complete replica`)
})

test('calls for which a replica would ask the node for older blocks stay with a saturated complete replica', async () => {
  const stage = await open(() => stage.clock.sleep(10).then(() => ({ result: 'complete' })))
  await using _ = stage
  const trace = rpc('trace_call', [{ to: ADDRESS }, ['trace'], '0x60'])
  const others = [rpc('trace_block', ['0x60']), rpc('drover_getLogs', [{}]), [QUOTE, { ...trace, id: 2 }]]
  for (const body of [trace, ...others]) {
    const responses = Promise.all(Array.from({ length: 100 }, () => stage.begin(body)))
    await stage.clock.advance(500)
    const servers = new Set((await responses).map(({ json }) => [json].flat()[0].result))
    assert.deepEqual([...servers], ['complete'], JSON.stringify(body))
  }
})

for (const [name, disturb] of Object.entries<(stage: Awaited<ReturnType<typeof open>>) => Promise<void>>({
  idle: async () => {},
  async 'a block behind'({ complete, others, clock, gateway }) {
    for (const replica of others) replica.apply(headAt(6))
    await clock.advance(1_700)
    assert.equal(gateway.status().head?.number, 106)
    clock.after(1_000, () => complete.apply(headAt(6)))
  },
  async silent({ complete, clock }) {
    void complete.block(3_000)
    await clock.advance(1_500)
  },
}))
  test(`missing state is read from a complete replica that is ${name}, and not from the node`, async () => {
    await using stage = await open()
    for (const replica of stage.others) passOn(replica, 'missing_state')
    await disturb(stage)
    assert.deepEqual(await stage.servers(QUOTE), ['complete'])
  })

test('a portable call that an on-demand replica passes on goes straight to the node, because all replicas share the facts', async () => {
  await using stage = await open()
  for (const reason of ['call_unconfirmed', 'call_no_profile', 'call_opcode'] as const) {
    for (const replica of [...stage.others, stage.complete]) passOn(replica, reason)
    assert.deepEqual(
      (await stage.servers(QUOTE)).filter((server) => server !== 'complete'),
      ['node'],
    )
  }
})

test('missing state is read from the node once the complete replica has been silent for a few seconds', async () => {
  await using stage = await open()
  for (const replica of stage.others) passOn(replica, 'missing_state')
  void stage.complete.block(60_000)
  await stage.clock.advance(1_500)
  assert.deepEqual(await stage.servers(QUOTE), ['node'])
})

test('a read counts as one for the node if a replica has asked the node for it, whoever answers', async () => {
  await using stage = await open()
  for (const flags of [{}, { usedClient: true }]) {
    for (const replica of stage.others) passOn(replica, 'missing_state', flags)
    assert.deepEqual(await stage.servers(QUOTE), ['complete'])
  }
  const { replica, node } = stage.gateway.status().readsInLastMinute?.bySource ?? {}
  assert.deepEqual({ replica, node }, { replica: 10, node: 6 })
})

test('the head waits a moment for the complete replica, although most replicas have the next one', async () => {
  await using stage = await open()
  for (const replica of stage.others) replica.apply(headAt(6))
  await stage.clock.advance(500)
  assert.equal(stage.gateway.status().head?.number, 105)
  stage.complete.apply(headAt(6))
  await stage.clock.advance(10)
  assert.equal(stage.gateway.status().head?.number, 106)
})

test('a gateway reports that the full state is gone, but not that a new cluster lacks it', async () => {
  const isReported = ({ gateway }: Pick<typeof stage, 'gateway'>) =>
    gateway.status().conditions.includes('gateway/no-full-state')
  await using stage = await open()
  await using young = await openHarness({ replicas: [{ isOnDemand: true, respond: () => undefined }] })
  for (const { clock } of [stage, young]) await clock.advance(2_000)
  assert.deepEqual([isReported(stage), isReported(young)], [false, false])
  assert.deepEqual(
    stage.gateway.status().replicas.map(({ isOnDemand }) => isOnDemand),
    [undefined, true, true, true],
  )
  for (const isGone of [true, false]) {
    stage.complete.hasPartialState = isGone
    await stage.clock.advance(2_000)
    assert.equal(isReported(stage), isGone)
  }
})

test('an unknown cursor is rejected at once after an on-demand replica was killed', async () => {
  await using stage = await open()
  for (const replica of stage.replicas) passOn(replica, 'unknown_block')
  await stage.others[0]?.port.close()
  await stage.clock.advance(50)
  const { json, ms } = await stage.post(rpc('drover_getLogs', [{}, 'removed']))
  assert.deepEqual([json.error.message, ms < 100], ['unknown cursor', true])
})

test('traces of recent blocks go to one replica until it is much busier, and those of old blocks to all', async () => {
  const burst = { left: 0, ...Promise.withResolvers<void>() }
  const hold = (): Promise<void> => (--burst.left === 0 && burst.resolve(), burst.promise)
  const replicas = ['r2', 'r1', 'r3'].map((name) => ({
    name,
    at: headAt(1_000),
    respond: async () => (burst.left > 0 && (await hold()), { result: name }),
  }))
  await using stage = await openHarness({ replicas })
  let id = 0
  const send = async (method: string, first: string): Promise<string> =>
    (await stage.post(rpc(method, [first, { timeout: `${++id}m` }]))).json.result
  const servers = async (method: string, first: string): Promise<string[]> => {
    const names = new Set<string>()
    for (let i = 0; i < 6; i++) names.add(await send(method, first))
    return [...names].toSorted()
  }
  assert.deepEqual(await servers('debug_traceBlockByNumber', 'latest'), ['r1'])
  assert.deepEqual(await servers('debug_traceBlockByNumber', '0x3e0'), ['r1'])
  assert.deepEqual(await servers('debug_traceTransaction', `0x${'0'.repeat(64)}`), ['r1'])
  assert.deepEqual(await servers('debug_traceBlockByNumber', '0x300'), ['r1', 'r2', 'r3'])
  burst.left = 30
  const names = Array.from({ length: burst.left }, () => send('debug_traceBlockByNumber', 'latest'))
  assert.deepEqual([...new Set(await Promise.all(names))].toSorted(), ['r1', 'r2', 'r3'])
})
