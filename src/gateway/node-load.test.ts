/** P11 from a gateway's port to the node, through a master's real forwarder. The node only records its calls. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createPublicClient, custom, toHex, toRlp } from 'viem'
import '#test/support/wasm.ts'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { SYSTEM_CONTRACTS } from '#ethereum/chain/ethereum/reported-names.ts'
import { openHarness, rpc } from '#gateway/testing/harness.ts'
import { block } from '#gateway/testing/stub-replica.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { createPrng } from '#base/lib/prng.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import { createForwarder } from '#master/forwarding/forwarder.ts'
import { NodeGate } from '#master/forwarding/node-gate.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import { FORWARD_REASONS, type ForwardReason } from '#ethereum/rpc/methods/forward-reasons.ts'
import { methodOf, METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { METER } from '#ethereum/rpc/node-load/measure-trace.ts'
import { isHeavy } from '#ethereum/rpc/node-load/workload.ts'
import type { RpcError } from '#ethereum/rpc/server/errors.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { PASS_THROUGH } from '#ethereum/rpc/pass-through/table.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { GETH_DIALECT, withTraits } from '#ethereum/chain/dialect.ts'
import { drawParams, type ReceivedCall, RECIPIENT, violationOf } from '#test/support/node-limits.ts'
import { TRACE_FORMATS, type TraceFormat } from '#ethereum/chain/trace-format.ts'
import type { ClientProfile } from '#master/profile/profile.ts'
import { hasTraceFormat } from '#ethereum/rpc/dialect/trace-format.ts'

const LIMITS = { gas: 600_000, callMs: 2_000, requestMs: 5_000, blocks: 4, transactions: 4 }
const SETTINGS =
  'callGasMax=600000 isGasCapLowered=1 callTimeMaxMs=2000 filterBlocksMax=4 traceFilterBlocksMax=4 feeHistoryBlocksMax=4'
const CHAIN = { number: 50, hash: block(50).hash, transaction: block(51).hash, rlp: '0xc0' }
const NAMES = [...Object.keys(METHODS), ...PASS_THROUGH.keys()]
const TRACE = rpc('debug_traceBlockByNumber', ['0x5', { tracer: 'callTracer' }])
const OWN_TRACE = rpc('debug_traceCall', [{}, '0x5', { tracer: 'callTracer' }])

/** The node's head, for calls on its pending block. */
const HEAD = 5_000

const word = (value: number) => toHex(value, { size: 32 })
const address = (value: number) => toHex(value, { size: 20 })
const slots = (count: number) =>
  Object.fromEntries(Array.from({ length: count }, (_, i) => [word(i), word(1)]))
const simulation = (...blockStateCalls: object[]) => rpc('eth_simulateV1', [{ blockStateCalls }, '0x5'])
const overriding = (at: string, account: object) => ({ stateOverrides: { [at]: account } })
const emptyBlocks = (count: number): object[] => Array(count).fill({})
const blobs = (count: number) => Array<`0x${string}`>(count).fill(`0x${'00'.repeat(131_072)}`)
/** An unsigned blob transaction with its sidecar, which has a version since EIP-7594. */
const blobSend = (count: number, ...version: `0x${string}`[]) =>
  rpc('eth_sendRawTransaction', [`0x03${toRlp([['0x01'], ...version, blobs(count), [], []]).slice(2)}`])

type Node = (method: string, params: readonly unknown[]) => RpcOutcome | undefined | Promise<RpcOutcome>

function usualResult(method: string, [first]: readonly unknown[]): unknown {
  if (method.startsWith('eth_getBlockTransactionCount')) return '0x4'
  if (method === 'debug_traceCall') return { structLogs: [{}] }
  if (method === 'eth_getTransactionByHash') return { blockNumber: '0x32', blockHash: CHAIN.hash }
  if (!method.startsWith('eth_getBlockBy')) return /Logs|simulate/.test(method) ? [] : '0x1'
  const number = method.endsWith('Hash') ? 50 : Number(first) || 105
  return { number: `0x${number.toString(16)}`, hash: block(number).hash, gasLimit: '0x1000000' }
}

/** Starts a gateway whose replica passes every call on, in front of two nodes. */
async function open(
  options: {
    reason?: ForwardReason
    node?: Node
    forwardMethods?: string[]
    traceFormat?: TraceFormat
    head?: BlockRef
    settings?: string
    /** The replica's own error for a call that it passes on. */
    error?: RpcError
  } = {},
) {
  const {
    reason = 'old_state',
    node,
    forwardMethods = ['*'],
    error = { code: -32000, message: 'not here' },
  } = options
  const none = () => undefined
  const stage = await openHarness({
    replicas: [{ respond: none }],
    masters: [none, none],
    forwardMethods,
    bodyBytesMax: 2 ** 20,
  })
  const received: (ReceivedCall & { readonly node: number })[] = []
  for (const [i, master] of stage.masters.entries())
    master.forward = createForwarder({
      client: {
        async request(method, params) {
          received.push({ method, params: JSON.parse(JSON.stringify(params)), node: i })
          return node?.(method, params) ?? { result: usualResult(method, params) }
        },
      },
      callsMax: 32,
      profile: () =>
        ({
          traceFormat: options.traceFormat ?? 'reth',
          stateproofs: { kind: 'offered' },
          witness: { kind: 'refused' },
        }) as ClientProfile,
      polledHead: () => options.head,
      clientState: () => master.client.state,
      metrics: createMasterMetrics(createMeterRegistry()),
    })
  for (const replica of stage.replicas) {
    const otherwise = JSON.stringify({ jsonrpc: '2.0', id: 1, error })
    replica.settings = options.settings ?? SETTINGS
    replica.respond = async (body, { head }) => {
      const calls: unknown = JSON.parse(fromUtf8(body))
      const items = [calls].flat().map(() => ({ kind: 'forward', reason, blocks: [], otherwise }) as const)
      return { batch: Array.isArray(calls), block: head.head, items }
    }
  }
  await stage.clock.advance(200)
  if (reason === 'stand_in') await stage.replicas[0]?.port.close()
  await stage.clock.advance(reason === 'stand_in' ? 6_000 : 0)
  return { ...stage, received }
}

for (const reason of Object.keys(FORWARD_REASONS) as ForwardReason[])
  test(`whatever a node receives for the reason ${reason} is within the limits`, async () => {
    await using stage = await open({ reason })
    const random = createPrng(reason)
    const reached = new Set<string>()
    for (const method of NAMES.filter((name) => methodOf(name)?.forwarded))
      for (let draws = /trace|call|simulate|Gas|Logs/i.test(method) ? 12 : 1; draws > 0; draws--) {
        const request = rpc(method, drawParams(method, CHAIN, random))
        await stage.post(request)
        for (const call of stage.received.splice(0)) {
          assert.equal(violationOf(call, LIMITS), undefined, JSON.stringify({ request, call }))
          reached.add(call.method)
        }
      }
    assert.ok(
      reached.size > (reason === 'node_lost' ? 100 : 150),
      `only ${reached.size} methods have reached a node`,
    )
  })

test('unbounded work is refused with the name of its setting, and passes with that setting', async () => {
  const twice = { callTracer: {}, muxTracer: { callTracer: {} } }
  for (const call of [
    OWN_TRACE,
    rpc('debug_traceCall', [{ gas: '0x6000' }, '0x5', { tracer: 'keccak256PreimageTracer' }]),
    rpc(TRACE.method, ['0x5', { tracer: 'muxTracer', tracerConfig: { muxTracer: { muxTracer: {} } } }]),
    rpc(TRACE.method, ['0x5', { tracer: 'noopTracer', tracerConfig: { note: 'x'.repeat(4_096) } }]),
    rpc('debug_traceBlock', ['0xc0']),
    rpc('debug_traceBlockByNumber', ['pending', { tracer: 'callTracer' }]),
    rpc('debug_traceBlockByNumber', ['0x5', { tracer: 'muxTracer', tracerConfig: twice }]),
    rpc('trace_replayBlockTransactions', ['0x5', ['vmTrace']]),
    rpc('eth_callMany', [[{ transactions: Array(17).fill({}) }]]),
    rpc('eth_callBundle', [{ txs: [] }]),
  ]) {
    await using strict = await open()
    const { status, json } = await strict.post(call)
    assert.deepEqual([status, json.error.code], [200, -32000])
    assert.match(json.error.message, /--forward-methods unboundedCalls/)
    await using trusting = await open({ forwardMethods: ['unboundedCalls'] })
    assert.ok((await trusting.post(call)).json.result)
  }
})

test('a portable call that no node serves is retryable while its replica waits for evidence', async () => {
  const pruned: Node = (method) =>
    method === 'eth_call'
      ? { error: { code: -32000, message: 'historical state is not available' } }
      : undefined

  for (const reason of ['call_no_profile', 'call_unconfirmed'] as const)
    for (const call of [OWN_TRACE, rpc('eth_call', [{}, '0x5'])]) {
      await using waiting = await open({ reason, node: pruned, error: retryError('call_unconfirmed') })
      assert.equal((await waiting.post(call)).json.error.code, -32005)

      await using uncheckable = await open({ reason, node: pruned })
      assert.equal((await uncheckable.post(call)).json.error.code, -32000)
    }
})

test('a call that no node serves waits until its replica has the evidence, and reaches no node again', async () => {
  const pruned: Node = (method) =>
    method === 'eth_call'
      ? { error: { code: -32000, message: 'historical state is not available' } }
      : undefined
  const confirmed = [
    [OWN_TRACE, { kind: 'forward', reason: 'call_trace', blocks: [block(5)], otherwise: '{"error":{}}' }],
    [rpc('eth_call', [{}, '0x5']), { kind: 'responded', json: '{"jsonrpc":"2.0","id":1,"result":"0x01"}' }],
  ] as const

  for (const reason of ['call_no_profile', 'call_unconfirmed'] as const)
    for (const [call, item] of confirmed) {
      await using stage = await open({ reason, node: pruned, error: retryError('call_unconfirmed') })
      const received: number[] = []
      stage.clock.after(200, () => received.push(stage.received.length))
      stage.clock.after(1_000, () => {
        received.push(stage.received.length)
        for (const replica of stage.replicas)
          replica.respond = async (_, { head }) => ({ batch: false, block: head.head, items: [item] })
      })

      assert.ok((await stage.post(call)).json.result, `${call.method} for ${reason}`)
      assert.equal(received[1], received[0] ?? assert.fail())
    }
})

test('the calls of a batch share one wait for evidence', async () => {
  await using stage = await open({ reason: 'call_unconfirmed', error: retryError('call_unconfirmed') })
  const { json, ms } = await stage.post(Array.from({ length: 48 }, (_, id) => ({ ...OWN_TRACE, id })))
  assert.deepEqual(new Set(json.map(({ error }: { error: RpcError }) => error.code)), new Set([-32005]))
  assert.ok(ms < 6_000, `${ms} ms`)
})

test('a node that lacks an unbounded method says so, and one that ignores `limit` builds no struct logs', async () => {
  const node: Node = (method) =>
    ({
      eth_callBundle: { error: { code: -32601, message: 'Method not found' } },
      debug_traceCall: { result: { structLogs: [{}, {}] } },
    })[method]
  await using stage = await open({ node, reason: 'client_only' })
  assert.equal((await stage.post(rpc('eth_callBundle', [{}]))).json.error.code, -32601)
  assert.match((await stage.post(rpc(TRACE.method, ['0x5']))).json.error.message, /size of its struct logs/)
  assert.ok(!stage.received.some(({ method }) => method === TRACE.method))
  assert.ok((await stage.post(TRACE)).json.result)
})

test("the node's reason replaces a replica's advice to its direct callers", async () => {
  const missing = { error: { code: -32601, message: 'the method does not exist/is not available' } }
  const calls = [rpc('eth_callMany', [[{ transactions: [{}] }]]), rpc('trace_block', ['0x5'])]
  const node: Node = (method) => (calls.some((call) => call.method === method) ? missing : undefined)

  for (const [reason, code] of [
    ['no_rules', -32601],
    ['call_no_code', -32601],
    ['client_only', -32601],
    ['no_trie', -32601],
    ['old_state', -32000],
  ] as const) {
    await using stage = await open({ node, reason })
    for (const call of calls) assert.equal((await stage.post(call)).json.error.code, code, reason)
  }
})

test('an unbounded call at a pruned block gets the error of the node, which does not receive that call', async () => {
  const message = 'historical state is not available'
  const node: Node = (_, params) =>
    JSON.stringify(params).includes('"0x5"') && params[1] !== false
      ? { error: { code: -32000, message } }
      : undefined
  await using stage = await open({ node })

  for (const call of [
    rpc('trace_call', [{ to: RECIPIENT }, ['vmTrace'], '0x5']),
    rpc('debug_traceCall', [{ to: RECIPIENT }, '0x5', { tracer: 'erc7562Tracer' }]),
    rpc('eth_callBundle', [{ txs: [RECIPIENT], stateBlockNumber: '0x5' }]),
    simulation(overriding(address(1), { code: '0x00' }), { calls: [{ to: RECIPIENT }] }),
  ])
    assert.match((await stage.post(call)).json.error.message, new RegExp(message), call.method)
  assert.ok(!JSON.stringify(stage.received).includes(RECIPIENT))
})

test("a long trace_filter of pruned blocks gets the node's error for that method, from a short range", async () => {
  const lacks = (message: string) => ({ error: { code: -32000, message } })
  const node: Node = (method) =>
    ({
      eth_getBalance: lacks('missing trie node'),
      trace_filter: lacks('historical state is not available'),
    })[method]
  await using stage = await open({ node, settings: 'traceFilterBlocksMax=1000' })

  const { json } = await stage.post(rpc('trace_filter', [{ fromBlock: '0x5', toBlock: '0x3e8', count: 3 }]))

  assert.equal(json.error.message, 'historical state is not available')
  const filters = stage.received.filter(({ method }) => method === 'trace_filter')
  assert.deepEqual(filters.at(-1)?.params, [{ fromBlock: '0x5', toBlock: '0x69', count: 3 }])
  assert.ok(!JSON.stringify(filters).includes('0x3e8'))
})

test('an unbounded call at a pruned block gets an error about its parameters first, as at the node', async () => {
  const node: Node = (method) =>
    ({
      eth_getBalance: { error: { code: -32000, message: 'missing trie node' } },
      debug_traceCall: { error: { code: -32000, message: 'no transaction in genesis' } },
      trace_rawTransaction: { error: { code: -32602, message: 'too many arguments, want at most 2' } },
    })[method]
  await using stage = await open({ node })

  const { json } = await stage.post(
    rpc('debug_traceCall', [{}, '0x0', { tracer: 'erc7562Tracer', txIndex: '0x0' }]),
  )
  assert.equal(json.error.message, 'no transaction in genesis')

  const raw = await stage.post(rpc('trace_rawTransaction', ['0x01', ['trace'], '0x5']))
  assert.equal(raw.json.error.code, -32602)
  assert.ok(!JSON.stringify(stage.received).includes('"0x01"'))
})

test('trace_rawTransaction with a block is rejected in the words of a node that takes none, even if it has the state', async () => {
  const error = { code: -32602, message: 'too many arguments, want at most 2' }
  const node: Node = (method, params) =>
    method === 'trace_rawTransaction' && params.length > 2 ? { error } : undefined
  await using stage = await open({ node })

  const { json } = await stage.post(rpc('trace_rawTransaction', ['0x01', ['trace'], '0x5']))

  assert.deepEqual(json.error, error)
  assert.ok(!JSON.stringify(stage.received).includes('"0x01"'))
})

test('a node traces a call at the block hash at which it has measured it, and only if the trace is small', async () => {
  for (const frameBytes of [2 ** 25, 2 ** 25 + 1]) {
    const node: Node = (_, [, , options]) =>
      (options as { tracer?: string } | undefined)?.tracer === METER
        ? { result: { frameBytes, gasUsed: 1 } }
        : undefined
    await using stage = await open({ node })

    const { json } = await stage.post(OWN_TRACE)

    const traced = stage.received.filter(({ params }) => JSON.stringify(params).includes('callTracer'))
    assert.deepEqual(
      [json.error?.code, traced.map(({ params }) => params[1])],
      frameBytes === 2 ** 25 ? [undefined, [{ blockHash: block(5).hash }]] : [-32000, []],
    )
  }
})

test('an invalid call with an invalid tracerConfig gets the error that the node reports first', async () => {
  const node: Node = (method, [, , options]) => {
    const hasConfig = (options as { tracerConfig?: object } | undefined)?.tracerConfig !== undefined
    const message = hasConfig ? 'json: cannot unmarshal string' : 'tracing failed: nonce has max value'
    return method === 'debug_traceCall' ? { error: { code: -32000, message } } : undefined
  }
  await using stage = await open({ node })

  const options = { tracer: 'callTracer', tracerConfig: { withLog: 'yes' } }
  const { json } = await stage.post(rpc('debug_traceCall', [{}, '0x5', options]))
  assert.equal(json.error.message, 'json: cannot unmarshal string')
})

test("struct logs that the gate's limit has cut are an error, and those that the caller's has cut are not", async () => {
  const node: Node = (method) =>
    ({
      eth_getBlockTransactionCountByNumber: { result: '0x10000' },
      debug_traceBlockByNumber: { result: [{ result: { structLogs: [{ op: 'x'.repeat(512) }] } }] },
    })[method]
  await using stage = await open({ node })
  assert.equal((await stage.post(rpc(TRACE.method, ['0x5']))).json.error.code, -32003)
  assert.ok((await stage.post(rpc(TRACE.method, ['0x5', { limit: 500 }]))).json.result)
})

test('a simulated call that fails on its share of a lowered gas cap is an error, not a result', async () => {
  for (const [gasUsed, code] of [
    ['0x493e0', -38026],
    ['0x5208', undefined],
  ] as const) {
    const result = [{ calls: [{ status: '0x0', gasUsed }, { status: '0x1' }] }]
    await using stage = await open({
      node: (method) => (method === 'eth_simulateV1' ? { result } : undefined),
    })
    const { json } = await stage.post(rpc('eth_simulateV1', [{ blockStateCalls: [{ calls: [{}, {}] }] }]))
    assert.equal(json.error?.code, code)
  }
})

test('a heavy call that a node has lost goes to no other node, and is not retryable', async () => {
  let fatal = ''
  const node: Node = (method) =>
    method === fatal ? Promise.reject(new Fault('master/client-lost', 'closed')) : undefined
  await using stage = await open({ node, forwardMethods: ['*', 'unboundedCalls'] })
  const outcomeOf = async (method: string, params: unknown[]) => {
    fatal = method
    const { status, json } = await stage.post(rpc(method, params))
    return [stage.received.splice(0).filter((call) => call.method === method).length, status, json.error.code]
  }
  for (const method of NAMES.filter((name) => methodOf(name)?.forwarded)) {
    const params = /Logs|filter/.test(method) ? [{ fromBlock: '0x1', toBlock: '0x2' }] : []
    const expected = isHeavy({ method, params }) || /trace|simulate|txpool_content$/.test(method)
    if (expected) assert.deepEqual(await outcomeOf(method, params), [1, 200, -32000], method)
  }
  assert.deepEqual(await outcomeOf('eth_getBalance', []), [2, 503, -32005])
})

test('a heavy call stays with a node that falls silent, and its batch ends when that node is lost', async () => {
  const death = Promise.withResolvers<never>()
  await using stage = await open({ node: (method) => (method === TRACE.method ? death.promise : undefined) })
  const nodes = () => stage.received.filter(({ method }) => method === TRACE.method).map(({ node }) => node)
  const setState = (node: number, state: 'silent' | 'connected' | 'unreachable') => {
    Object.assign(stage.masters[node]?.client ?? {}, { state })
    return stage.clock.advance(600)
  }
  await setState(1, 'unreachable')
  const response = stage.begin(Array(40).fill(TRACE))
  await stage.clock.advance(10)
  const running = nodes()
  assert.ok(running.length > 0 && running.length <= 8)
  await setState(1, 'connected')
  await setState(0, 'silent')
  death.reject(new Fault('master/client-lost', 'closed'))
  await setState(0, 'unreachable')
  for (const { error } of (await response).json) assert.match(error.message, /went away/)
  assert.deepEqual(nodes(), running)
})

test('a trace keeps its permit after its caller has timed out, and light calls pass meanwhile', async () => {
  await using stage = await open({
    node: (method) => (method === TRACE.method ? new Promise(() => {}) : undefined),
  })
  for (let round = 0; round < 3; round++) {
    for (let i = 0; i < 30; i++) void stage.begin(TRACE, { remote: `192.0.2.${i}` })
    await stage.clock.advance(6_000)
  }
  assert.equal(stage.received.filter(({ method, node }) => method === TRACE.method && node === 0).length, 8)
  assert.equal((await stage.post(rpc('eth_getBalance'))).json.result, '0x1')
})

test('a call whose response has found no room at the master is repeated', async () => {
  let drops = 3
  const node: Node = (method) =>
    method === 'txpool_content' && drops-- > 0
      ? Promise.reject(new Fault('master/response-dropped', 'no room'))
      : undefined
  await using stage = await open({ node })
  assert.equal((await stage.post(rpc('txpool_content'))).json.result, '0x1')
})

test('the waiting calls of a batch are cancelled once its responses are too large', async () => {
  let answers = 2
  const result = 'x'.repeat(33 * 2 ** 20)
  const node: Node = (method) => {
    if (method !== 'txpool_content') return undefined
    return answers-- > 0 ? { result } : new Promise(() => {})
  }
  await using stage = await open({ node })
  const { json } = await stage.post(Array(12).fill(rpc('txpool_content')))
  assert.equal(json.filter(({ error }: { error?: { code: number } }) => error?.code === -32003).length, 11)
})

test('the responses of nodes to a batch may be as large as --batch-response-max-size', async () => {
  const result = 'x'.repeat(24 * 2 ** 20)
  await using stage = await open({ node: (method) => (method === 'txpool_content' ? { result } : undefined) })
  for (const replica of stage.replicas) replica.settings = 'batchResponseBytesMax=100000000'
  await stage.clock.advance(200)

  const { json } = await stage.post(Array(3).fill(rpc('txpool_content')))
  assert.deepEqual(
    json.map(({ error }: { error?: RpcError }) => error),
    Array(3).fill(undefined),
  )
})

const WITH_OVERRIDES = [
  (state: object, header?: object) => rpc('eth_call', [{}, 'pending', state, header]),
  (state: object, header?: object) => rpc('eth_estimateGas', [{}, 'pending', state, header]),
  (StateOverrides: object, BlockOverrides?: object) =>
    rpc('debug_traceCall', [{}, 'pending', { tracer: 'noopTracer', StateOverrides, BlockOverrides }]),
]

test('the gate passes no more overrides, authorizations and blobs than their limits', async () => {
  const gate = new NodeGate({ client: { request: async () => ({ result: null }) } })
  const pass = async ({ method, params }: ReturnType<typeof rpc>) =>
    gate.pass(gate.classify(method, params, { isTrusted: false }), async () => ({ result: 'received' }))
  const withState = [
    ...WITH_OVERRIDES,
    (state: object) => rpc('eth_createAccessList', [{}, '0x5', state]),
    (state: object) => rpc('eth_callMany', [[{ transactions: [{}] }], null, state]),
  ]
  const limits: (readonly [max: number, call: (count: number) => ReturnType<typeof rpc>])[] = [
    ...withState.map(
      (call) =>
        [
          20_000,
          (n: number) =>
            call({
              [RECIPIENT]: {
                stateDiff: Object.fromEntries(
                  Array(n - 1)
                    .fill(0)
                    .entries(),
                ),
              },
            }),
        ] as const,
    ),
    [2_000, (n) => rpc('eth_createAccessList', [{ AuthorizationList: Array(n).fill({}) }])],
    [9, (n) => rpc('eth_fillTransaction', [{ Blobs: blobs(n) }])],
    [9, (n) => blobSend(n)],
  ]
  for (const [max, call] of limits) {
    assert.deepEqual(await pass(call(max)), { result: 'received' })
    await assert.rejects(pass(call(max + 1)), new RegExp(`more than ${max} |max=${max}`))
  }
})

const STOP = { code: '0x00' }

/** The largest or most unusual calls that pass, each with a neighbour that does not. None has any code to run. */
function formPairs(): (readonly [known: ReturnType<typeof rpc>, unknown: ReturnType<typeof rpc>])[] {
  const withdrawal = { index: '0x0', validatorIndex: '0x0', address: RECIPIENT, amount: '0x0' }
  const reserved = [
    ...SYSTEM_CONTRACTS.map(([, , at]) => at),
    ...[address(1), address(0x1000), `0x42${address(0x15).slice(4)}`, `0x0000${RECIPIENT.slice(6)}`],
  ]
  const pair = <T>(call: (value: T) => ReturnType<typeof rpc>, known: T, unknown: T) =>
    [call(known), call(unknown)] as const
  return [
    ...reserved.flatMap((at) =>
      [STOP, { state: {} }, { stateDiff: slots(1) }].map((account) =>
        pair(
          (fields) => simulation(overriding(at, fields)),
          { balance: '0x1', nonce: '0x1' } as object,
          account,
        ),
      ),
    ),
    pair(
      (at) => simulation({ STATEOVERRIDEſ: { [at.toUpperCase()]: { Code: '0x00' } } }),
      RECIPIENT,
      address(10),
    ),
    pair(
      (from) => simulation({ calls: [{ from }] }),
      RECIPIENT,
      '0x0B799C86a49DEeb90402691F1041aa3AF2d3C875',
    ),
    pair((to) => simulation(overriding(address(1), { movePrecompileToAddress: to })), null, RECIPIENT),
    pair((n) => simulation(overriding(RECIPIENT, STOP), ...emptyBlocks(n)), 15, 16),
    pair<object>(
      (account) => simulation({ ...overriding(RECIPIENT, account), blockOverrides: { Number: '0x7' } }),
      { balance: '0x1' },
      STOP,
    ),
    pair(
      (n) => simulation(...[511, n].map((count) => overriding(RECIPIENT, { state: slots(count) }))),
      511,
      512,
    ),
    pair((n) => simulation({ blockOverrides: { withdrawals: Array(n).fill(withdrawal) } }), 1_024, 1_025),
    pair(
      (n) =>
        simulation(
          ...[5, n].map((count) => ({
            calls: [{ to: RECIPIENT, blobVersionedHashes: Array(count).fill(word(1)) }],
          })),
        ),
      4,
      5,
    ),
    pair((name) => simulation({ [name]: [] }), 'calls', 'laterField'),
    pair(
      (name) => rpc('eth_simulateV1', [{ blockStateCalls: [{}], [name]: true }]),
      'validation',
      'laterField',
    ),
    ...WITH_OVERRIDES.flatMap((call) => [
      pair((n) => call({}, { NUMBER: toHex(n) }), HEAD - 1_024, HEAD - 1_025),
      pair((n) => call({}, { number: toHex(n) }), 2n ** 64n + BigInt(HEAD), 2n ** 64n),
    ]),
    pair((at) => rpc('eth_call', [{}, at, {}, { number: '0x1' }]), '0x5', 'pending'),
  ]
}

// A replica that is away may serve the call once it is back, unless it reads `pending`.
for (const [reason, refusal] of [
  ['no_trie', 'unboundedCalls'],
  ['stand_in', 'try again'],
] as const)
  test(`for the reason ${reason}, a node receives only known forms, unless the operator allows others`, async () => {
    await using strict = await open({ reason, head: block(HEAD) })
    await using trusting = await open({ reason, forwardMethods: ['unboundedCalls'] })
    const reaches = async (stage: typeof strict, call: ReturnType<typeof rpc>) => {
      const { json } = await stage.post(call)
      const isReceived = stage.received
        .splice(0)
        .some(({ method, params }) => method === call.method && params.length > 0 && params[1] !== 'latest')
      return isReceived || json.error?.message.match(/unboundedCalls|try again/)?.[0] || json
    }
    for (const [known, unknown] of formPairs())
      assert.deepEqual(
        [await reaches(strict, known), await reaches(strict, unknown), await reaches(trusting, unknown)],
        [true, JSON.stringify(unknown).includes('"pending"') ? 'unboundedCalls' : refusal, true],
        JSON.stringify(unknown).slice(0, 300),
      )
  })

test('the refusal of a simulation names what to change', async () => {
  await using stage = await open({ reason: 'no_trie' })
  for (const [call, part] of [
    [simulation({ laterField: [] }), 'the field laterField'],
    [simulation(overriding(address(1), STOP)), `the reserved address ${address(1)}`],
    [simulation(overriding(RECIPIENT, STOP), ...emptyBlocks(16)), 'more than 16 blocks'],
  ] as const)
    assert.match((await stage.post(call)).json.error.message, new RegExp(part))
})

test("every request of viem's simulateCalls reaches a node", async () => {
  const node: Node = (method, [first]) => {
    if (method !== 'eth_simulateV1') return method === 'eth_call' ? { result: word(0) } : undefined
    const success = { status: '0x1', returnData: word(0), gasUsed: '0x0' }
    const blocks = (first as { blockStateCalls: { calls: unknown[] }[] }).blockStateCalls
    return { result: blocks.map(({ calls }) => ({ calls: calls.map(() => success) })) }
  }
  await using stage = await open({ node, reason: 'no_trie' })
  const request = async ({ method, params }: { method: string; params: unknown[] }) => {
    const { json } = await stage.post(rpc(method, params))
    return json.result ?? assert.fail(json.error.message)
  }
  const permit2 = '0x000000000022D473030F116dDEE9F6B43aC78BA3'
  const { assetChanges } = await createPublicClient({
    transport: custom({ request }, { retryCount: 0 }),
  }).simulateCalls({
    account: RECIPIENT as `0x${string}`,
    blockNumber: 5n,
    calls: [{ to: permit2, value: 1n }],
    stateOverrides: [
      { address: RECIPIENT as `0x${string}`, balance: 1n, nonce: 1, code: `0xef0100${permit2.slice(2)}` },
      { address: permit2, stateDiff: [{ slot: word(0), value: word(1) }] },
    ],
    traceAssetChanges: true,
    traceTransfers: true,
  })
  assert.equal(assetChanges.length, 2)
  assert.equal(stage.received.filter(({ method }) => method === 'eth_simulateV1').length, 2)
})

test('a call takes more permits for more simulated calls or blocks, and for blobs to prove', async () => {
  for (const [call, running] of [
    [simulation({ calls: [{}] }), 16],
    [simulation({ calls: Array(200).fill({}) }), 1],
    [simulation(...emptyBlocks(32)), 4],
    [simulation({ blockOverrides: { number: '0x7' } }), 1],
    [rpc('eth_fillTransaction', [{ to: RECIPIENT, gas: '0x5208', blobs: blobs(1) }]), 16],
    [blobSend(1), 16],
    [blobSend(1, '0x01'), 20],
  ] as const) {
    await using stage = await open({
      node: (method) => (method === call.method ? new Promise(() => {}) : undefined),
    })
    for (let i = 0; i < 20; i++) void stage.begin(call, { remote: `192.0.2.${i}` })
    await stage.clock.advance(100)
    const counts = [0, 1].map(
      (i) => stage.received.filter(({ method, node }) => method === call.method && node === i).length,
    )
    assert.equal(Math.max(...counts), running, JSON.stringify(call).slice(0, 200))
  }
})

test("a node gets trace_* only if it has the cluster's format", async () => {
  for (const traceFormat of TRACE_FORMATS)
    for (const served of TRACE_FORMATS) {
      await using stage = await open({ traceFormat, forwardMethods: ['unboundedCalls'] })
      for (const replica of stage.replicas) replica.settings = `traceFormat=${served}`
      await stage.clock.advance(200)
      const methods = NAMES.filter(hasTraceFormat)
      for (const method of methods)
        await stage.post(rpc(method, [method === 'trace_filter' ? { fromBlock: 'latest' } : '0x5']))
      const traces = stage.received.filter(({ method }) => method.startsWith('trace_'))
      assert.deepEqual(
        traces.map(({ method }) => method),
        served === traceFormat ? methods : [],
      )
    }
})

test("a node gets a trace_filter by block hash only in geth's format, which defines that field", async () => {
  for (const traceFormat of TRACE_FORMATS) {
    await using stage = await open({ traceFormat })
    for (const replica of stage.replicas) replica.settings = `traceFormat=${traceFormat}`
    await stage.clock.advance(200)

    await stage.post(rpc('trace_filter', [{ blockHash: CHAIN.hash }]))

    const filters = stage.received.filter(({ method }) => method === 'trace_filter')
    assert.deepEqual(
      filters.map(({ params }) => params),
      traceFormat === 'geth' ? [[{ blockHash: CHAIN.hash }]] : [],
    )
  }
})

test('a gateway reads trace_* in the dialect that the replicas report', async () => {
  for (const hasTraits of [false, true]) {
    const dialect = withTraits(GETH_DIALECT, { filterFromHead: hasTraits })
    await using stage = await open({ forwardMethods: ['unboundedCalls'] })
    for (const replica of stage.replicas)
      replica.settings = `traceFormat=reth traceFilterBlocksMax=0 dialect=${dialect}`
    await stage.clock.advance(200)

    await stage.post(rpc('trace_filter', [{}]))

    const sent = stage.received.find(({ method }) => method === 'trace_filter')
    assert.deepEqual(sent?.params, [{ fromBlock: hasTraits ? '0x69' : '0x0', toBlock: '0x69' }])
  }
})

test("struct logs that are too large for an upstream's limit fail with the option that lifts it", async () => {
  await using stage = await openHarness({
    replicas: [{ respond: () => undefined }],
    upstream: [
      (method, params) => {
        if (method === 'debug_traceCall') throw new Fault('net/response-too-large', 'too large')
        return { result: method === 'eth_chainId' ? '0x539' : usualResult(method, params) }
      },
    ],
  })
  const { error } = (await stage.post(rpc('debug_traceCall', [{}, '0x5', {}]))).json
  assert.equal(error.code, -32003)
  assert.match(error.message, /16777216 bytes of struct logs.*--forward-methods unboundedCalls/)
})

test('an upstream gets the same limits', async () => {
  const received: ReceivedCall[] = []
  await using stage = await openHarness({
    replicas: [{ respond: () => undefined }],
    upstream: [
      (method, params) => {
        received.push({ method, params })
        return { result: method === 'eth_chainId' ? '0x539' : usualResult(method, params) }
      },
    ],
  })
  for (const call of [OWN_TRACE, simulation(overriding(address(1), { code: '0x00' }))])
    assert.match((await stage.post(call)).json.error.message, /unboundedCalls/)
  assert.ok((await stage.post(simulation(overriding(RECIPIENT, { code: '0x00' })))).json.result)
  assert.equal(received.filter(({ method }) => method === 'eth_simulateV1').length, 1)
  assert.ok(!JSON.stringify(received.splice(0)).includes('callTracer'))
  assert.ok((await stage.post(rpc('debug_traceCall', [{}, '0x5', { Timeout: '1m' }]))).json.result)
  const traces = received.filter(({ method }) => method === 'debug_traceCall')
  assert.deepEqual(
    traces.map(({ params }) => params[2]),
    [{ timeout: '5s', limit: 16 * 2 ** 20 }],
  )
})
