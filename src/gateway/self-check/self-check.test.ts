import assert from 'node:assert/strict'
import test from 'node:test'
import { checkMethodLists, entryFor, SHARED_METHODS } from '#gateway/forward/prefer-node.ts'
import { openHarness, requestOf, rpc, type StubHandler } from '#gateway/testing/harness.ts'
import type { StubResponse } from '#gateway/testing/stub-master.ts'
import { block } from '#gateway/testing/stub-replica.ts'
import { type Call, nameOf } from '#ethereum/rpc/compare/calls.ts'
import { REPLICA_TRACERS } from '#ethereum/rpc/pass-through/table.ts'
import { EXAMPLES } from './examples.ts'
import { RECHECK_MS } from '#cluster/link/findings/recurrence.ts'
import { FindingSet } from '#cluster/link/findings/finding-set.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { bodyToBytes } from '#base/io/net/http.ts'
import { createPrng } from '#base/lib/prng.ts'
import { exampleCalls } from '#ethereum/rpc/compare/example-calls.ts'
import { clientTracersOf } from '#ethereum/rpc/pass-through/tracers.ts'
import '#test/support/wasm.ts'

const ADDRESS = `0x${'1a'.repeat(20)}`
const HASH = `0x${'2b'.repeat(32)}`
const BLOCK = {
  number: '0x69',
  hash: block(0x69).hash,
  blockNumber: '0x69',
  miner: ADDRESS,
  timestamp: '0x1',
  transactions: [{ hash: HASH, from: ADDRESS, to: ADDRESS, nonce: '0x0', transactionIndex: '0x0' }],
}
const PROFILE = { version: 'Geth/v1', source: 'witness', sideChains: 'kept', oldest: {} } as const
const FIRST_ROUND_MS = 150_000
const ROUND_MS = 400_000
const BALANCE = rpc('eth_getBalance', [ADDRESS, 'latest'])
const trace = (options: object, hash = HASH) => rpc('debug_traceTransaction', [hash, options])

type Change = (call: Call) => ReturnType<StubHandler> | false

function agreed(method: string): StubResponse {
  return { result: /Count|PerGas/.test(method) ? '0x1' : BLOCK }
}
const withField = (value: unknown) => ({ result: { ...BLOCK, field: value } })
const changing =
  (name: string, response: ReturnType<StubHandler> = withField(1)): Change =>
  (call) =>
    nameOf(call) === name && response

/** Opens a gateway whose two replicas and whose nodes agree, until a test sets one of `changes`. */
async function openStage({
  nodes = 1,
  ...more
}: Partial<Parameters<typeof openHarness>[0]> & { nodes?: 1 | 2 } = {}) {
  const changes: Partial<Record<'node' | 'secondNode' | 'replicas' | 'r2' | 'all', Change>> = {}
  const lists = { preferNode: [] as string[], skipSelfCheck: [] as string[] }
  const handler =
    (...sides: (keyof typeof changes)[]): StubHandler =>
    (method, params) =>
      [...sides, 'all' as const].map((side) => changes[side]?.({ method, params })).find(Boolean) ||
      agreed(method)
  const stage = await openHarness({
    replicas: [
      { name: 'r1', respond: handler('replicas') },
      { name: 'r2', respond: handler('r2', 'replicas') },
    ],
    masters: [handler('node'), handler('secondNode')].slice(0, nodes),
    methodLists: () => lists,
    ...more,
  })
  const master = stage.masters[0] ?? assert.fail()
  master.client = { ...master.client, profile: PROFILE }
  const report = () => stage.gateway.status().selfCheck ?? assert.fail()
  const conditions = () => stage.gateway.status().conditions.filter((code) => code.includes('differs'))
  /** Returns the field that a change has added to the result of a call, or else `replica`. */
  const served = async (call: object, { post } = stage) => (await post(call)).json.result?.field ?? 'replica'
  return { ...stage, master, changes, lists, report, conditions, served }
}

test('the examples cover each method and tracer whose result a replica computes', () => {
  const names = new Set(EXAMPLES.flatMap((call) => [call.method, entryFor(call)]))
  assert.deepEqual(
    [...SHARED_METHODS, ...REPLICA_TRACERS, 'structLogs'].filter((name) => !names.has(name)),
    // Callers get the node's own result for these.
    ['eth_pendingTransactions', 'eth_maxPriorityFeePerGas', 'debug_intermediateRoots'],
  )
})

test('a change in any method or tracer is found, with its request, its field and a valid setting', async () => {
  await using stage = await openStage()
  stage.changes.node = ({ method }) => !method.endsWith('PerGas') && withField(1)
  const left = new Set(
    [...SHARED_METHODS, ...REPLICA_TRACERS].filter((name) =>
      EXAMPLES.some((call) => entryFor(call) === name),
    ),
  )
  for (let i = 0; left.size > 0 && i < 100; i++) {
    await stage.clock.advance(10_000)
    for (const { request, field, remedy, replicas } of stage.report().differences) {
      const call = JSON.parse(request) as Call
      const entry = call.method.startsWith('debug_traceBlock') ? call.method : entryFor(call)
      assert.deepEqual([field, replicas], [/Count/.test(entry) ? 'result' : 'result.field', []])
      assert.ok(remedy.endsWith(`--skip-self-check ${entry}`), remedy)
      stage.lists.skipSelfCheck.push(entry)
      left.delete(entry)
    }
  }
  assert.deepEqual([...left], [])
  checkMethodLists(stage.lists)
})

test('the checks make less than one call a second, and start over at a new version or fork', async () => {
  await using stage = await openStage()
  const { master, clock } = stage
  const rateOver = async (ms: number): Promise<number> => {
    const before = master.received.length
    await clock.advance(ms)
    return ((master.received.length - before) * 1_000) / ms
  }
  for (const change of [
    () => {},
    () => (master.client = { ...master.client, profile: { ...PROFILE, version: 'Geth/v2' } }),
    () =>
      (stage.changes.node = stage.changes.replicas =
        changing('eth_config', { result: { current: { forkId: '0x2' } } })),
  ]) {
    change()
    await clock.advance(35_000)
    const first = await rateOver(30_000)
    await clock.advance(FIRST_ROUND_MS - 35_000)
    const later = await rateOver(30_000)
    assert.ok(first > 0.8 && first <= 1 && later > 0.2 && later < 0.4, `${first}, then ${later} a second`)
  }
  assert.ok(stage.report().checked > 250)
  assert.deepEqual(stage.conditions(), [])
})

test('a node that is slow gets fewer checks', async () => {
  await using stage = await openStage()
  stage.changes.node = ({ method }) => stage.clock.sleep(1_000).then(() => agreed(method))
  await stage.clock.advance(50_000)
  assert.ok(stage.master.received.length <= 6, stage.master.received.join())
})

test('a replica that differs alone is named until it agrees again', async () => {
  await using stage = await openStage()
  stage.changes.r2 = changing('eth_getBalance')
  await stage.clock.advance(30_000)
  assert.deepEqual(
    stage.report().differences.map(({ replicas }) => replicas),
    [['r2']],
  )
  assert.deepEqual(stage.conditions(), ['gateway/replica-differs'])
  stage.changes.r2 = changing('eth_getBalance', failure('busy', -32_005))
  await stage.clock.advance(FIRST_ROUND_MS)
  assert.deepEqual(stage.conditions(), ['gateway/replica-differs'], 'the others cannot clear it')
  delete stage.changes.r2
  await stage.clock.advance(ROUND_MS)
  assert.deepEqual(stage.conditions(), [])
})

/** Each is a difference, and whether it makes the gateway accuse each of the two replicas. */
const ACCUSATIONS = {
  'a balance at one replica': [{ r2: changing('eth_getBalance') }, [false, true]],
  'a call at one replica': [{ r2: changing('eth_call') }, [false, true]],
  'a balance at all replicas': [{ replicas: changing('eth_getBalance') }, [true, true]],
  'a call at all replicas': [{ replicas: changing('eth_call') }, [false, false]],
  'a receipt at one replica': [{ r2: changing('eth_getTransactionReceipt') }, [false, false]],
  'a balance at one node': [{ secondNode: changing('eth_getBalance') }, [false, false]],
} as const
for (const [name, [changes, expected]] of Object.entries(ACCUSATIONS))
  test(`a difference in ${name} accuses only the replicas whose state may be wrong`, async () => {
    await using stage = await openStage({ nodes: 2 })
    Object.assign(stage.changes, changes)
    await stage.clock.advance(60_000)

    assert.notDeepEqual(stage.report().differences, [])
    assert.deepEqual(
      stage.replicas.map(({ accusations }) => accusations.length > 0),
      expected,
    )
  })

test('a fee is compared again if the node has moved on, and one equal fee does not end the condition', async () => {
  await using stage = await openStage()
  let heads = 0
  stage.changes.node = ({ method, params }) =>
    (method === 'eth_blobBaseFee' || (String(params) === 'latest,false' && ++heads % 3 > 0)) && {
      result: { hash: HASH },
    }
  await stage.clock.advance(80_000)
  delete stage.changes.node
  await stage.clock.advance(FIRST_ROUND_MS)
  assert.deepEqual(stage.conditions(), ['gateway/differs-from-node'])
})

test('a malformed block from a replica does not stop the gateway', async () => {
  await using stage = await openStage()
  stage.changes.replicas = changing('eth_getBlockByNumber', { result: { transactions: [null] } })
  await stage.clock.advance(5_000)
  assert.deepEqual((await stage.post(BALANCE)).json.result, BLOCK)
})

test('a difference lasts while the node is down', async () => {
  await using stage = await openStage()
  stage.changes.node = changing('eth_getBalance')
  await stage.clock.advance(30_000)
  stage.changes.node = () => ({ retry: 'lost' })
  await stage.clock.advance(ROUND_MS)
  assert.deepEqual(stage.conditions(), ['gateway/differs-from-node'])
})

const failure = (message: string, code = -32_000) => ({ error: { code, message } })
/** Returns each response once, and then agrees. */
const once =
  (...responses: ReturnType<StubHandler>[]): Change =>
  ({ method }) =>
    method === 'eth_call' && (responses.shift() ?? false)
const HARMLESS: Record<string, Partial<Record<'node' | 'replicas', Change>>> = {
  'the wording of an error': {
    node: changing('eth_call', failure('a')),
    replicas: changing('eth_call', failure('b')),
  },
  'the wording of a revert': {
    node: changing('eth_call', failure('a', 3)),
    replicas: changing('eth_call', failure('b', 3)),
  },
  'the wording of an error in a result': {
    node: changing('eth_call', withField({ error: 'a' })),
    replicas: changing('eth_call', withField({ error: 'b' })),
  },
  'a method that the node lacks': { node: changing('eth_call', failure('method not found', -32_601)) },
  'data that only replicas retain': { node: changing('eth_call', { result: null }) },
  'a reorg at the node': { node: once(withField(1), { retry: 'left' }, withField(1), { retry: 'left' }) },
  'a mismatch that does not recur': { node: once(withField(1), withField(1)) },
  'a fee at another head': {
    node: ({ method, params }) =>
      (method === 'eth_baseFee' || String(params) === 'latest,false') && { result: { hash: HASH } },
  },
  "a gas price with the node's own tip": {
    node: ({ method }) => /gasPrice|PerGas/.test(method) && { result: '0x2' },
  },
}
for (const [name, changes] of Object.entries(HARMLESS))
  test(`the self-check ignores ${name}`, async () => {
    await using stage = await openStage()
    Object.assign(stage.changes, changes)
    while (!stage.master.received.includes('eth_feeHistory')) await stage.clock.advance(1_000)
    assert.deepEqual(stage.report().differences, [])
  })

test('the node gets no call that is large, denied, skipped, or known to differ there', async () => {
  await using stage = await openStage({ denyMethods: ['eth_getProof'] })
  stage.master.client = { ...stage.master.client, profile: { ...PROFILE, isOtherClient: true } }
  stage.lists.skipSelfCheck = ['eth_getStorage*']
  stage.changes.replicas = changing('eth_getCode', { result: 'a'.repeat(9 * 2 ** 20) })
  await stage.clock.advance(30_000)
  assert.ok(stage.master.received.includes('eth_feeHistory'))
  assert.doesNotMatch(stage.master.received.join(), /getProof|getStorage|getCode|estimateGas/)
})

test('only the coordinator of a gateway group checks', async () => {
  await using stage = await openStage({ isInGroup: true })
  await stage.clock.advance(10_000)
  assert.deepEqual(stage.master.received, [])
})

test("--prefer-node serves the node's answer, and ends the condition", async () => {
  await using stage = await openStage({ cacheBytes: 2 ** 20 })
  stage.changes.node = ({ method }) => /Balance|blobBaseFee|traceTransaction/.test(method) && withField(1)
  const calls = [
    BALANCE,
    rpc('eth_blobBaseFee'),
    trace({ tracer: 'muxTracer', tracerConfig: { callTracer: {} } }),
    trace({ tracer: 'prestateTracer' }),
  ]
  const fields = async () => {
    const batch = (await stage.post(calls)).json
    for (const [i, call] of calls.entries()) assert.deepEqual((await stage.post(call)).json, batch[i])
    return batch.map(({ result }: ReturnType<typeof withField>) => result.field)
  }
  assert.deepEqual(await fields(), [undefined, undefined, undefined, undefined])
  await stage.clock.advance(15_000)
  assert.deepEqual(stage.conditions(), ['gateway/differs-from-node'])

  stage.lists.preferNode = ['eth_getBal*', 'eth_blobBaseFee', 'callTracer']
  assert.deepEqual(await fields(), [1, 1, 1, undefined])
  await stage.clock.advance(2_000)
  assert.deepEqual(stage.conditions(), [])
})

test('--prefer-node applies to every method and tracer that is checked', async () => {
  await using stage = await openStage()
  stage.lists.skipSelfCheck = ['*']
  stage.changes.node = () => withField(1)
  const missed: string[] = []
  for (const { method, index } of EXAMPLES.filter(({ method }) => method !== 'debug_traceBlock')) {
    const call = exampleCalls(method, BLOCK, createPrng(1))[index] ?? assert.fail()
    if (clientTracersOf(call).length > 0) continue
    stage.lists.preferNode = [entryFor(call)]
    if ((await stage.post(rpc(method, call.params))).json.result?.field !== 1) missed.push(nameOf(call))
  }
  assert.deepEqual(missed, [])
})

test('a replica serves a preferred call that the node cannot', async () => {
  await using stage = await openStage()
  Object.assign(stage.lists, { preferNode: ['*'], skipSelfCheck: ['*'] })
  for (const response of [
    failure('historical state is not available'),
    failure('method not found', -32_601),
    ...(['lost', 'refused', 'left', 'deferred', 'stalled'] as const).map((retry) => ({ retry })),
  ]) {
    stage.changes.node = () => response
    assert.deepEqual((await stage.post(BALANCE)).json.result, BLOCK, JSON.stringify(response))
  }
  stage.changes.node = () => ({ result: null })
  for (const call of [rpc('eth_getBlockByHash', [HASH, false]), rpc('debug_traceTransaction', [HASH])])
    assert.deepEqual((await stage.post(call)).json.result, BLOCK, call.method)
  stage.changes.node = () => stage.clock.sleep(60_000).then(() => withField(1))
  assert.deepEqual((await stage.post(BALANCE)).json.result, BLOCK, 'a node that hangs')
  await stage.master.port.close()
  assert.deepEqual((await stage.post(BALANCE)).json.result, BLOCK, 'no master')
})

test('a finding sends its tracer to the node, past the cache, in batches and on WebSockets, and no other', async () => {
  await using stage = await openStage({ cacheBytes: 2 ** 20 })
  const differing = trace({ tracer: 'callTracer' })
  const other = trace({ tracer: 'prestateTracer' })
  stage.changes.node = (call) =>
    nameOf(call).endsWith(':callTracer') && { result: { ...BLOCK, field: 'node' } }
  for (let i = 0; i < 3; i++) assert.equal(await stage.served(differing), 'replica')
  await stage.clock.advance(FIRST_ROUND_MS)

  stage.changes.node = () => withField('node')
  assert.deepEqual([await stage.served(differing), await stage.served(other)], ['node', 'replica'])
  const batch: ReturnType<typeof withField>[] = (await stage.post([other, differing, BALANCE])).json
  assert.deepEqual(
    batch.map(({ result }) => result.field),
    [undefined, 'node', undefined],
  )

  const { body, signal } = requestOf(differing)
  const message = stage.gateway.sockets.handle(body, { signal })
  await stage.clock.advance(100)
  assert.match(JSON.stringify(await message), /field.{5}node/)
})

test('a call that is known to differ fails if no node serves it, unless --skip-self-check accepts the difference', async () => {
  await using stage = await openStage()
  stage.changes.node = changing('eth_getBalance')
  await stage.clock.advance(30_000)

  for (const response of [failure('historical state is not available'), { retry: 'lost' } as const]) {
    stage.changes.node = changing('eth_getBalance', response)
    assert.ok((await stage.post(BALANCE)).json.error, JSON.stringify(response))
  }
  await stage.master.port.close()
  assert.ok((await stage.post(BALANCE)).json.error, 'no master')

  stage.lists.skipSelfCheck = ['eth_getBalance']
  assert.deepEqual((await stage.post(BALANCE)).json.result, BLOCK)
})

test('one faulty node of two is reported, but moves no call, even while the other is down', async () => {
  await using stage = await openStage({ nodes: 2 })
  stage.changes.node = changing('eth_getBalance', withField('node'))
  await stage.clock.advance(30_000)
  assert.match(stage.report().differences[0]?.remedy ?? '', /the nodes disagree about eth_getBalance/)
  assert.equal(await stage.served(BALANCE), 'replica')

  const second = stage.masters[1] ?? assert.fail()
  second.client = { ...second.client, state: 'maintenance' }
  await stage.clock.advance(ROUND_MS)
  assert.equal(await stage.served(BALANCE), 'replica')

  second.client = { ...second.client, state: 'connected' }
  stage.changes.secondNode = stage.changes.node
  await stage.clock.advance(2 * RECHECK_MS)
  assert.equal(await stage.served(BALANCE), 'node')

  // It ends as soon as one node agrees again.
  delete stage.changes.secondNode
  await stage.clock.advance(2 * RECHECK_MS)
  assert.equal(await stage.served(BALANCE), 'replica')
})

test('a node that does not respond holds a finding back, and one that lacks the method does not', async () => {
  await using stage = await openStage({ nodes: 2 })
  stage.lists.skipSelfCheck = SHARED_METHODS.filter((method) => method !== 'eth_getBalance')
  stage.changes.node = changing('eth_getBalance', withField('node'))
  stage.changes.secondNode = changing('eth_getBalance', { retry: 'refused' })
  await stage.clock.advance(120_000)
  assert.equal(await stage.served(BALANCE), 'replica')

  stage.changes.secondNode = changing('eth_getBalance', failure('method not found', -32_601))
  await stage.clock.advance(60_000)
  assert.equal(await stage.served(BALANCE), 'node')
})

/** Gives each block a transaction and a recipient of its own. Those of the head are `HASH` and `ADDRESS`. */
const withOwnTransactions: Change = ({ method, params }) => {
  const [number, isFull] = params as [string, boolean]
  if (method !== 'eth_getBlockByNumber' || !isFull || number === BLOCK.number) return false

  const digits = number.slice(2)
  const own = { hash: `0x${digits.padStart(64, '0')}`, to: `0x${digits.padStart(40, '0')}` }
  return { result: { ...BLOCK, transactions: [{ ...BLOCK.transactions[0], ...own }] } }
}
const callTo = (to: string, method = 'eth_call') => rpc(method, [{ to }, 'latest'])
const OTHER = { address: `0x${'3c'.repeat(20)}`, hash: `0x${'4d'.repeat(32)}` }

test("a difference in one sender's transaction covers only its recipient and its trace", async () => {
  await using stage = await openStage()
  const isAffected = ({ method, params }: Call) =>
    /^(eth_call|debug_traceTransaction)$/.test(method) &&
    new RegExp(`"to":"${ADDRESS}|${HASH}`, 'i').test(JSON.stringify(params))
  stage.changes.all = withOwnTransactions
  stage.changes.node = (call) => isAffected(call) && withField('node')
  await stage.clock.advance(ROUND_MS)

  stage.changes.node = () => withField('node')
  const options = { tracer: 'callTracer' }
  const calls = [
    callTo(ADDRESS.replaceAll('a', 'A')),
    trace(options),
    callTo(OTHER.address),
    trace(options, OTHER.hash),
  ]
  const served = []
  for (const call of calls) served.push(await stage.served(call))
  assert.deepEqual(served, ['node', 'node', 'replica', 'replica'])
})

test('a difference in the transactions of most senders covers the method, and estimates include filled transactions', async () => {
  await using stage = await openStage()
  stage.changes.all = withOwnTransactions
  stage.changes.node = ({ method, params }) =>
    method === 'eth_estimateGas' && JSON.stringify(params).includes('"to"') && withField('node')
  await stage.clock.advance(FIRST_ROUND_MS)

  stage.changes.node = ({ method }) => /estimate|fill|call/.test(method) && withField('node')
  const fill = rpc('eth_fillTransaction', [
    { from: ADDRESS, to: ADDRESS, nonce: '0x0', maxPriorityFeePerGas: '0x1' },
  ])
  assert.equal(await stage.served(callTo(OTHER.address, 'eth_estimateGas')), 'node')
  assert.equal(await stage.served(fill), 'node')
  assert.equal(await stage.served(callTo(OTHER.address)), 'replica')
})

test('a sender who has filled a few blocks moves only its own contract once other transactions agree', async () => {
  await using stage = await openStage()
  stage.lists.skipSelfCheck = SHARED_METHODS.filter((method) => method !== 'eth_call')
  const differIn =
    (text: string): Change =>
    ({ method, params }) =>
      method === 'eth_call' && JSON.stringify(params).includes(text) && withField('node')
  const isMoved = async (to: string): Promise<boolean> => {
    const { node } = stage.changes
    stage.changes.node = differIn('"to"')
    const served = await stage.served(callTo(to))
    Object.assign(stage.changes, { node })
    return served === 'node'
  }

  stage.changes.all = withOwnTransactions
  stage.changes.node = differIn('"to"')
  await stage.clock.advance(FIRST_ROUND_MS)
  assert.equal(await isMoved(OTHER.address), true)

  stage.changes.node = differIn(`"to":"${ADDRESS}`)
  await stage.clock.advance(FIRST_ROUND_MS)
  assert.deepEqual([await isMoved(ADDRESS), await isMoved(OTHER.address)], [true, false])
})

test('a portable estimate may differ by 1.6 %, and no more', async () => {
  await using stage = await openStage()
  stage.master.rules = { reason: 'unknown chain', remedy: '' }
  stage.lists.skipSelfCheck = SHARED_METHODS.filter((method) => method !== 'eth_estimateGas')
  stage.changes.replicas = changing('eth_estimateGas', { result: '0x2710' })

  const conditionsAt = async (gas: number) => {
    stage.changes.node = changing('eth_estimateGas', { result: `0x${gas.toString(16)}` })
    await stage.clock.advance(60_000)
    return stage.conditions()
  }
  assert.deepEqual(
    [await conditionsAt(10_150), await conditionsAt(10_170)],
    [[], ['gateway/differs-from-node']],
  )
})

test('a replica that differs alone gets no call while another can take over, and then all but those that differ', async () => {
  await using stage = await openStage({ cacheBytes: 2 ** 20 })
  stage.changes.r2 = changing('eth_getBalance', withField('r2'))
  await stage.clock.advance(30_000)

  stage.changes.r2 = ({ method }) => /Balance|Code/.test(method) && withField('r2')
  stage.changes.node = ({ params }) => String(params).includes(OTHER.address) && withField('node')
  const read = (method: string) => stage.served(rpc(method, [OTHER.address, 'latest']))
  for (let i = 0; i < 10; i++) {
    await stage.grow()
    assert.deepEqual([await read('eth_getBalance'), await read('eth_getCode')], ['replica', 'replica'])
  }
  assert.deepEqual(
    stage.gateway.status().replicas.map(({ routable }) => routable),
    [true, false],
  )

  await stage.replicas[0]?.port.close()
  await stage.clock.advance(2_000)
  assert.deepEqual([await read('eth_getBalance'), await read('eth_getCode')], ['node', 'r2'])
})

test('a finding reaches a gateway that starts later and a master that has lost it, and ends at all when one ends it', async () => {
  await using stage = await openStage({ nodes: 2 })
  stage.changes.node = stage.changes.secondNode = changing('eth_getBalance', withField('node'))
  await stage.clock.advance(30_000)

  const { master, clock } = stage
  master.findings = { ...master.findings, selfCheck: new FindingSet(clock) }
  const other = { ...stage, ...(await stage.addGateway()) }
  assert.equal(await stage.served(BALANCE, other), 'node')

  await clock.advance(2_000)
  const keys = master.findings.selfCheck.list().map(({ key }) => key)
  assert.deepEqual(keys, ['eth_getBalance 0'])

  master.findings.selfCheck.end(keys)
  await clock.advance(2_000)
  assert.deepEqual([await stage.served(BALANCE), await stage.served(BALANCE, other)], ['replica', 'replica'])
  assert.deepEqual(stage.masters[1]?.findings.selfCheck.list(), [])
})

test('the public status names a difference, but not its request or its values', async () => {
  await using stage = await openStage()
  stage.changes.node = changing('eth_getBalance', withField(OTHER.hash))
  await stage.clock.advance(30_000)
  assert.match(JSON.stringify(stage.report()), new RegExp(`${ADDRESS}.*${OTHER.hash}`))

  const page = fromUtf8(
    bodyToBytes(await stage.gateway.handle(requestOf('', { method: 'GET', target: '/status' }))),
  )
  assert.match(page, /"name":"eth_getBalance"/)
  assert.doesNotMatch(page, new RegExp(`${ADDRESS}|${OTHER.hash}`))
})

test('checkMethodLists rejects an entry that has no effect', () => {
  for (const entry of [
    'eth_getBalanse',
    'eth_sendRawTransaction',
    'eth_accounts',
    'txpool_*',
    'bigramTracer',
  ])
    assert.throws(() => checkMethodLists({ preferNode: [entry] }), /invalid --prefer-node entry/)
})
