import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import { type Method, METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { signatureOf } from '#ethereum/rpc/methods/signature.ts'
import { openHarness, requestOf, rpc, type StubHandler } from '#gateway/testing/harness.ts'
import { block, headAt } from '#gateway/testing/stub-replica.ts'
import { BUSY_REQUESTS_MIN } from '#gateway/routing/silent-load.ts'

const ADDRESS = `0x${'11'.repeat(20)}`
const BALANCE = rpc('eth_getBalance', [ADDRESS, 'latest'])
/** A valid parameter, by its name or type. */
const VALID: Readonly<Record<string, unknown>> = {
  address: ADDRESS,
  boolean: false,
  quantity: '0x1',
  simulation: { blockStateCalls: [{}] },
  slot: '0x1',
  slots: { [ADDRESS]: [block(1).hash] },
}
const LEFT_BLOCK = { error: { code: -32000, message: 'header for hash not found' } }
const replica = { respond: () => ({ result: 'replica' }) }
const node: StubHandler = () => ({ result: 'node' })

/** Starts a gateway that has served block 105, and has lost its only replica since. */
async function withoutReplicas(master: StubHandler) {
  const stage = await openHarness({ replicas: [replica], masters: [master] })
  await stage.replicas[0]?.port.close()
  await stage.clock.advance(5)
  return stage
}

test('the node serves reads at the served block while all replicas are stalled, including those in flight', async () => {
  const received: unknown[] = []
  const master: StubHandler = (_, params) => (received.push(params), { result: 'node' })
  await using stage = await openHarness({ replicas: [replica, replica], masters: [master] })
  await stage.clock.advance(100) // the first status precedes the first round trip, and has the longest timeout
  for (const address of ['r0:1', 'r1:1']) stage.transport.stall(address)
  const { json, headers, ms } = await stage.post(BALANCE)
  assert.deepEqual(
    [json.result, headers['x-drover-forwarded'], headers['x-block-number']],
    ['node', '1', '105'],
  )
  assert.deepEqual(received, [[ADDRESS, { blockHash: block(105).hash }]])
  assert.ok(ms < 1_000)
  assert.ok((await stage.post(BALANCE)).ms < 20, 'later reads do not wait')
  const readyAt = async (number: number): Promise<number> => {
    for (const one of stage.masters) one.client = { ...one.client, number }
    await stage.clock.advance(150)
    return (await stage.gateway.handle(requestOf('', { method: 'GET', target: '/ready' }))).status
  }
  assert.equal(await readyAt(110), 200)
  assert.equal(await readyAt(225), 503, 'before the node prunes the state of the served block')
  stage.transport.heal('r1:1')
  await stage.clock.advance(150)
  assert.equal((await stage.post(BALANCE)).json.result, 'replica')
})

test('the delay before the node stands in counts from the loss of the replica, not from the first read', async () => {
  for (const idleMs of [0, 300, 2_000]) {
    await using stage = await withoutReplicas(node)
    await stage.clock.advance(idleMs)
    const { json, ms } = await stage.post(BALANCE)
    assert.equal(json.result, 'node')
    assert.ok(ms === Math.max(0, 400 - 5 - idleMs), `${ms} ms after ${idleMs} ms`)
  }
})

test('the node stands in for the only state replica while index replicas take turns at new heads', async () => {
  const replicas = (['state', 'index', 'index', 'index'] as const).map((holds) => ({ ...replica, holds }))
  await using stage = await openHarness({ replicas, masters: [node] })
  await stage.replicas[0]?.port.close()
  await stage.clock.advance(5)
  let result: unknown
  void stage.begin(BALANCE).then(({ json }) => (result = json.result))
  for (let position = 6; position < 16; position++)
    for (const index of stage.replicas.slice(1)) {
      index.apply(headAt(position))
      await stage.clock.advance(80)
    }
  assert.equal(result, 'node')
})

test('a read that the node cannot serve because of a reorg is repeated at the next head of the group', async () => {
  const next = { ...headAt(6), head: block(105, 1) }
  const master: StubHandler = (_, params) =>
    JSON.stringify(params).includes(next.head.hash) ? { result: 'node' } : LEFT_BLOCK
  const config = { replicas: [replica], masters: [master], isInGroup: true, timeoutMs: 30_000 }
  await using stage = await openHarness(config)
  stage.cutFromReplicas()
  await stage.clock.advance(10_000)
  const read = stage.begin(BALANCE)
  await stage.clock.advance(2_000)
  stage.replicas[0]?.apply(next)
  await stage.clock.advance(2_000)
  assert.equal((await read).json.result, 'node')
})

test('a gateway without replicas is not ready once the node has left its head', async () => {
  await using stage = await withoutReplicas(() => LEFT_BLOCK)
  for (const one of stage.masters) one.client = { ...one.client, number: 106 }
  const ready = async () =>
    (await stage.gateway.handle(requestOf('', { method: 'GET', target: '/ready' }))).status
  const read = stage.begin(BALANCE)
  await stage.clock.advance(1_000)
  assert.equal(await ready(), 200)
  await stage.clock.advance(3_000)
  assert.equal(await ready(), 503)
  await stage.clock.advance(1_100)
  assert.ok((await read).json.error)
})

test('the node does not stand in for replicas that are slow, overloaded or briefly paused', async () => {
  const slow: StubHandler = () => stage.clock.sleep(3_000).then(replica.respond)
  await using stage = await openHarness({ replicas: [{ respond: slow }], masters: [node] })
  const [only = assert.fail()] = stage.replicas
  const response = stage.begin(BALANCE)
  stage.transport.stall('r0:1')
  await stage.clock.advance(400)
  stage.transport.heal('r0:1')
  await stage.clock.advance(3_100)
  assert.equal((await response).json.result, 'replica')
  only.respond = () => ({ kind: 'overloaded' })
  await stage.post(BALANCE)
  assert.deepEqual(stage.masters[0]?.received, [])
})

test('the node stands in for a replica that fell silent under a burst only after 3 s', async () => {
  for (const [silentMs, expected] of [
    [2_500, 'replica'],
    [4_500, 'node'],
  ] as const) {
    await using stage = await openHarness({ replicas: [replica], masters: [node] })
    stage.transport.stall('r0:1')
    const burst = Array.from({ length: BUSY_REQUESTS_MIN }, (_, i) =>
      stage.begin(rpc('eth_getStorageAt', [ADDRESS, `0x${i.toString(16)}`, 'latest'])),
    )
    await stage.clock.advance(silentMs)
    stage.transport.heal('r0:1')
    await stage.clock.advance(1_000)
    for (const response of burst) assert.equal((await response).json.result, expected)
  }
})

test('no method reads or reveals a block after the served head through a stand-in', async () => {
  const reached: string[] = []
  await using stage = await withoutReplicas((method, params) => {
    if (method === 'eth_getBlockByHash') return { result: { number: '0x6a' } }
    if (/^eth_getTransaction(ByHash|Receipt)$/.test(method)) return { result: { blockNumber: '0x6a' } }
    reached.push(JSON.stringify(params))
    return { result: '0x1' }
  })
  const { hash } = block(106)
  const range = (toBlock: string) => ({ fromBlock: '0x1', toBlock })
  const selectors: Readonly<Record<string, readonly unknown[]>> = {
    number: ['latest', 'safe', 'finalized', '0x6a', '0x06a', 106],
    block: ['latest', 'safe', '0x6a', '106', hash, { blockHash: hash }, { blockNumber: 'latest' }, null],
    hash: [hash],
    filter: [{}, range('latest'), range('0x6a'), { ToBlock: 'latest' }, { blockHash: hash }],
    stateContext: [
      null,
      ...['latest', 'safe', '0x6a', hash, { blockHash: hash }].map((blockNumber) => ({ blockNumber })),
    ],
    traceFilter: [{}, range('latest'), range('0x6a')],
  }
  const calls = Object.entries<Method>(METHODS).flatMap(([name, method]) => {
    const { params } = signatureOf(method)
    const index = params.findIndex(({ type }) => type in selectors)
    // Raw transactions and bad blocks have no position in the chain.
    if (method.where !== 'replica' || !method.forwarded || /RawTransaction(ByHash)?$|BadBlock/.test(name))
      return []
    const values = selectors[params[index]?.type ?? ''] ?? []
    const valid: unknown[] = params.map(({ name, type, isList, mayBeNull }) => {
      if (name === 'bundles') return [{ transactions: [] }]
      if (isList) return []
      return mayBeNull ? null : (VALID[name] ?? VALID[type] ?? {})
    })
    return values.map((value) => rpc(name, valid.with(index, value)))
  })
  for (let at = 0; at < calls.length; at += 50) {
    const { json } = await stage.post(calls.slice(at, at + 50))
    assert.ok(!JSON.stringify(json.map(({ result }: { result: unknown }) => result)).includes('0x6a'))
    for (const { error } of json) assert.ok(error?.code !== -32005 && error?.code !== -32002, error?.message)
  }
  assert.ok(reached.length > 50)
  for (const params of reached) {
    assert.match(params, new RegExp(`"0x(69|5a|50)"|${block(105).hash}`))
    assert.doesNotMatch(params, new RegExp(`latest|safe|finalized|"0x0?6a"|${hash}`))
  }
})

test('a stand-in applies the forwarding policy, and does not report what the node has pruned as absent', async () => {
  await using stage = await withoutReplicas(() => ({ result: null }))
  const [master = assert.fail()] = stage.masters
  const script = await stage.post(rpc('debug_traceCall', [{}, 'latest', { tracer: '{result(){}}' }]))
  assert.match(script.json.error.message, /JavaScript tracers are off/)
  assert.deepEqual((await stage.post(rpc('eth_accounts'))).json.result, [])
  assert.deepEqual(master.received, [])
  const receipt = rpc('eth_getTransactionReceipt', [block(7).hash])
  assert.equal((await stage.post(receipt)).json.result, null)
  const profile = { version: '', source: 'witness', sideChains: 'kept', oldest: { tx: 50 } } as const
  master.client = { ...master.client, profile }
  await stage.clock.advance(5_000)
  for (const call of [receipt, rpc('eth_getBlockByNumber', ['0x7', false])])
    assert.equal((await stage.post(call)).status, 503)
})

test("the node's error for missing data is final, unless an absent replica has that data", async () => {
  const noState = { code: -32000, message: 'historical state 0x01 is not available' }
  const noHistory = { code: 4444, message: 'pruned history unavailable' }
  await using stage = await openHarness({
    replicas: [{ ...replica, historyFrom: 100, chainFrom: 50 }],
    masters: [(method) => ({ error: method === 'eth_getBalance' ? noState : noHistory })],
  })
  await stage.replicas[0]?.port.close()
  for (const [call, code] of [
    [rpc('eth_getBalance', [ADDRESS, '0x63']), noState.code],
    [rpc('eth_getBalance', [ADDRESS, '0x64']), -32005],
    [rpc('eth_getBlockReceipts', ['0x31']), noHistory.code],
    [rpc('eth_getBlockReceipts', ['0x32']), -32005],
    [rpc('eth_getLogs', [{ fromBlock: '0x31' }]), noHistory.code],
    [rpc('eth_getBlockByHash', [block(7).hash, false]), noHistory.code],
  ] as const)
    assert.equal((await stage.post(call)).json.error.code, code, JSON.stringify(call))
})

test('a stand-in rejects an invalid call as geth does, before it pins the call or asks the node', async () => {
  await using stage = await withoutReplicas(node)
  for (const [call, message] of [
    [rpc('eth_getBalance', [1, 1]), /^invalid argument 0: /],
    [rpc('eth_getBlockByNumber', ['0x6a']), /^missing value for required argument 1$/],
    [rpc('eth_call', [{ input: '0x', data: 1 }]), /non-string into .* hexutil\.Bytes$/],
    [rpc('eth_getLogs', [{ toBlock: '0x69' }]), /^invalid block range params$/],
    [rpc('eth_sendTransaction', [{}]), /^unknown account$/],
    [rpc('debug_traceBlock', ['0x']), /^could not decode block/],
  ] as const)
    assert.match((await stage.post(call)).json.error.message, message)
  assert.deepEqual(stage.masters[0]?.received, [])
})

test('the node decides whether a third parameter is valid, but reveals no later block', async () => {
  const error = { code: -32602, message: 'too many arguments, want at most 2' }
  for (const [response, expected] of [
    [{ error }, error],
    [{ result: { number: '0x6a' } }, null],
  ] as const) {
    await using stage = await withoutReplicas(() => response)
    const { json } = await stage.post(rpc('eth_getBlockByNumber', ['0x6a', false, true]))
    assert.deepEqual(json.error ?? json.result, expected)
  }
})

test('the node gets the nonce key of a call, also at pending', async () => {
  await using stage = await withoutReplicas((_, params) => ({ result: params }))
  const sentFor = async (tag: string) =>
    (await stage.post(rpc('eth_getTransactionCount', [ADDRESS, tag, '0x5']))).json.result
  assert.deepEqual(await sentFor('latest'), [ADDRESS, { blockHash: block(105).hash }, '0x5'])
  assert.deepEqual(await sentFor('pending'), [ADDRESS, 'pending', '0x5'])
})

test('a call that the node cannot serve waits for a stalled replica', async () => {
  const geth: StubHandler = () => ({
    error: { code: -32601, message: 'the method does not exist/is not available' },
  })
  await using stage = await openHarness({ replicas: [replica], masters: [geth] })
  stage.transport.stall('r0:1')
  stage.clock.after(3_000, () => stage.transport.heal('r0:1'))
  const { json } = await stage.post([rpc('trace_block', ['latest']), rpc('drover_status')])
  assert.deepEqual([json[0].result, json[1].result], ['replica', 'replica'])
})

test('a filter is installed, polled and removed while there is no replica', async () => {
  await using stage = await withoutReplicas(node)
  const id = (await stage.post(rpc('eth_newFilter', [{}]))).json.result
  assert.deepEqual((await stage.post(rpc('eth_getFilterChanges', [id]))).json.result, [])
  assert.equal((await stage.post(rpc('eth_getFilterLogs', [id]))).json.result, 'node')
  assert.equal((await stage.post(rpc('eth_uninstallFilter', [id]))).json.result, true)
  assert.equal((await stage.post(rpc('eth_uninstallFilter', [id]))).json.result, false)
  for (const method of ['eth_getFilterChanges', 'eth_getFilterLogs'])
    assert.equal((await stage.post(rpc(method, [id]))).json.error.message, 'filter not found')
})

test("the endpoint's limits and fees hold while the node stands in", async () => {
  const received: unknown[] = []
  const master: StubHandler = (method, params) => {
    if (method === 'eth_maxPriorityFeePerGas') return { result: '0x1' }
    if (method === 'eth_getBlockByNumber') return { result: { gasLimit: '0x100000' } }
    received.push(params[0])
    if (method === 'eth_estimateGas') return { result: '0x5208' }
    return { result: { baseFeePerGas: ['0x100', '0x200'], baseFeePerBlobGas: ['0x1', '0x2'] } }
  }
  await using stage = await openHarness({ replicas: [replica], masters: [master] })
  const [only = assert.fail()] = stage.replicas
  only.settings =
    'callGasMax=65536 isGasCapLowered=1 minPriorityFee=16 logQueryLimit=1 filterBlocksMax=4 logRangeLimit=2 traceFilterBlocksMax=2 feeHistoryBlocksMax=8'
  await stage.grow(200)
  await only.port.close()
  for (const [call, expected] of [
    [
      rpc('eth_getLogs', [{ fromBlock: '0x65' }]),
      'query exceeds max block range 4. Try with this block range [0x65, 0x68].',
    ],
    [rpc('eth_getLogs', [{ FromBlock: '0x1', toBlock: '0x4' }]), 'exceed maximum block range 2'],
    [
      rpc('eth_getLogs', [{ address: [ADDRESS, ADDRESS] }]),
      'exceed max addresses or topics per search position',
    ],
    [rpc('trace_filter', [{}]), 'Block range too large; currently limited to 2 blocks'],
    [rpc('eth_maxPriorityFeePerGas'), '0x10'],
    [rpc('eth_gasPrice'), '0x110'],
    [rpc('eth_baseFee'), '0x200'],
    [rpc('eth_blobBaseFee'), '0x2'],
  ] as const) {
    const { result, error } = (await stage.post(call)).json
    assert.equal(error?.message ?? result, expected)
  }
  for (const [call, expected] of [
    [rpc('eth_call', [{}]), { gas: '0x10000' }],
    [rpc('eth_call', [{ gas: '0x1' }, 'pending']), { gas: '0x1' }],
    [rpc('eth_estimateGas', [{}]), { gas: '0x10000' }],
    [rpc('debug_traceCall', [{}, 'latest', { tracer: 'stateGasTracer' }]), { gas: '0x10000' }],
    [
      rpc('eth_fillTransaction', [{ nonce: '0x0' }]),
      { nonce: '0x0', gas: '0x5208', maxPriorityFeePerGas: '0x10' },
    ],
    [rpc('eth_feeHistory', [9, 'latest', []]), '0x8'],
  ] as const) {
    await stage.post(call)
    assert.deepEqual(received.splice(0).at(-1), expected, call.method)
  }
})
