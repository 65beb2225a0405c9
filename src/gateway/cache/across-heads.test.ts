/** The responses that a gateway keeps across heads, from its port to the node, through a master's real forwarder. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import '#test/support/wasm.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { cacheMarkOf } from '#base/lib/cached-bytes.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import type { ForwardReason } from '#ethereum/rpc/methods/forward-reasons.ts'
import { hasTrait, methodOf, METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { type NamedHash, needOf } from '#ethereum/rpc/methods/need.ts'
import { PASS_THROUGH } from '#ethereum/rpc/pass-through/table.ts'
import { openHarness, requestOf, rpc } from '#gateway/testing/harness.ts'
import { block, headAt } from '#gateway/testing/stub-replica.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import { createForwarder } from '#master/forwarding/forwarder.ts'
import { createMasterMetrics } from '#master/metrics.ts'
import type { ClientProfile } from '#master/profile/profile.ts'

const MIB = 2 ** 20
const TRANSACTION = `0x${'ab'.repeat(32)}`
const CALL_TRACER = { tracer: 'callTracer' }
/** The head at the start. */
const TRACED = block(105)
const TRACE = traceOf(TRACED.number)

type Request = ReturnType<typeof rpc>
type Options = Partial<Parameters<typeof openHarness>[0]>

function traceOf(number: number, options: object = CALL_TRACER): Request {
  return rpc('debug_traceBlockByNumber', [quantityText(number), options])
}

/** Starts a gateway whose replica resolves the blocks of each call and passes it on. */
async function open(options: Options = {}) {
  const none = () => undefined
  const stage = await openHarness({
    replicas: [{ respond: none }],
    masters: [none],
    cacheBytes: 32 * MIB,
    ...options,
  })
  const replica = stage.replicas[0] ?? assert.fail()
  const master = stage.masters[0] ?? assert.fail()
  const world = {
    position: 5,
    head: TRACED.number,
    /** The branch of the blocks from `TRACED` on. */
    branch: 0,
    transactionAt: TRACED.number,
    reason: 'no_rules' as ForwardReason,
    /** The calls that have reached the node, apart from the master's checks of its chain. */
    calls: 0,
    /** By default, each result is another one. */
    respond: (): RpcOutcome | Promise<RpcOutcome> => ({ result: [{ result: world.calls }] }),
  }
  const blockAt = (number: number): BlockRef => block(number, number < TRACED.number ? 0 : world.branch)

  master.forward = createForwarder({
    client: {
      async request(method, [first, second]) {
        if (method === 'eth_getBlockByNumber' && second === false) {
          const { number, hash } = blockAt(Number(first) || world.head)
          return { result: { number: quantityText(number), hash } }
        }
        world.calls++
        return world.respond()
      },
    },
    callsMax: 32,
    profile: () =>
      ({
        traceFormat: 'reth',
        stateproofs: { kind: 'offered' },
        witness: { kind: 'refused' },
      }) as ClientProfile,
    clientState: () => 'connected',
    metrics: createMasterMetrics(createMeterRegistry()),
  })

  const numberOf = ({ by, hash }: NamedHash): number | undefined => {
    if (by === 'transaction') return world.transactionAt
    const number = Math.floor(Number(hash) / 16)
    return blockAt(number).hash === hash ? number : undefined
  }
  replica.settings = 'callGasMax=600000'
  replica.respond = async (body, { head }) => {
    const calls: Request | Request[] = JSON.parse(fromUtf8(body))
    const items = [calls].flat().map((call) => {
      const blocks = needOf(call, { head, numberOf }).blocks.map(({ number = Infinity }) =>
        number <= head.head.number ? blockAt(number) : undefined,
      )
      const otherwise = JSON.stringify({
        jsonrpc: '2.0',
        id: call.id,
        error: { code: -32000, message: 'not here' },
      })
      return { kind: 'forward', reason: world.reason, blocks, otherwise } as const
    })
    return { batch: Array.isArray(calls), block: head.head, items }
  }
  await stage.clock.advance(200)

  const nextHead = async (): Promise<void> => {
    replica.apply(headAt(++world.position, blockAt(++world.head)))
    await stage.clock.advance(50)
  }
  const resultOf = async (request: Request): Promise<unknown> => (await stage.post(request)).json.result

  /** Sends each request at a head of its own, and returns how many have reached the node. */
  const costOf = async (...requests: Request[]): Promise<number> => {
    const before = world.calls
    for (const request of requests) {
      await stage.post(request)
      await nextHead()
    }
    return world.calls - before
  }
  return { ...stage, replica, world, nextHead, resultOf, costOf }
}

test("a node's long response is served from bytes that can keep their compressed form", async () => {
  await using stage = await open()
  const result = [{ result: 'é'.repeat(20_000) }]
  stage.world.respond = () => ({ result })
  assert.equal(await stage.costOf(TRACE, TRACE), 1)
  assert.deepEqual(await stage.resultOf(TRACE), result)

  const response = stage.gateway.handle(requestOf(TRACE))
  await stage.clock.advance(5)
  assert.ok(cacheMarkOf(((await response).body as Uint8Array[])[1] as Uint8Array))
})

test('five callers who trace one block at five heads cost the node one trace, however they spell it', async () => {
  await using stage = await open()
  const tracerConfig = { withLog: true, onlyTopCall: false }
  const options = { ...CALL_TRACER, tracerConfig }
  const reordered = { tracerConfig: { onlyTopCall: false, withLog: true }, Tracer: 'callTracer' }

  for (const request of [
    rpc('debug_traceBlockByNumber', ['latest', options]),
    rpc('debug_traceBlockByHash', [TRACED.hash, options]),
    traceOf(TRACED.number, reordered),
    traceOf(TRACED.number, { ...options, timeout: '3s', limit: null }),
    rpc('debug_traceBlockByHash', [TRACED.hash.replace('0x', '0X'), reordered]),
  ]) {
    assert.deepEqual(await stage.resultOf(request), [{ result: 1 }])
    await stage.nextHead()
  }

  assert.deepEqual((await stage.post([traceOf(TRACED.number, options)])).json[0].result, [{ result: 1 }])
  assert.equal(await stage.costOf(TRACE, traceOf(106, options), rpc(TRACE.method, ['latest', options])), 3)
})

/** Returns parameters that select a block, or its transaction, wherever the method takes a block. */
function paramsFor(method: string, { number, hash }: BlockRef): unknown[] {
  const params: unknown[] = []
  for (const { index, field, by, isHashOnly } of methodOf(method)?.blocks ?? []) {
    if (field === 'blockHash') continue
    const value = by === 'transaction' ? TRANSACTION : quantityText(number)
    const selector = isHashOnly && by === 'block' ? hash : value
    params[index] = field === undefined ? selector : { ...(params[index] as object), [field]: selector }
  }
  return Array.from(params, (value) => value ?? {})
}

test('each method that reads only given blocks is cached across heads, unless its table says that it may change', async () => {
  await using stage = await open({ forwardMethods: ['*', 'unboundedCalls'] })
  const methods = [...Object.keys(METHODS), ...PASS_THROUGH.keys()].filter((method) => {
    const { forwarded, blocks = [] } = methodOf(method) ?? {}
    // The stub node cannot tell this method from the master's checks, and a gateway composes the other.
    return (
      forwarded && blocks.length > 0 && !['eth_getBlockByNumber', 'drover_transactionStatus'].includes(method)
    )
  })
  const cached: string[] = []

  for (const method of methods) {
    stage.world.reason = PASS_THROUGH.has(method) ? 'pass_through' : 'no_rules'
    // Take a new block each time, because the methods by hash and by number share their entries.
    const request = rpc(method, paramsFor(method, block(stage.world.head)))
    assert.ok((await stage.costOf(request)) > 0, `${method} has not reached the node`)
    if ((await stage.costOf(request)) === 0) cached.push(method)
  }

  const mayChange = (method: string) =>
    hasTrait(method, 'impermanent') || hasTrait(method, 'readsHead') || hasTrait(method, 'readsPool')
  assert.deepEqual(
    cached,
    methods.filter((method) => !mayChange(method)),
  )
  for (const method of ['debug_traceTransaction', 'trace_filter', 'ots_traceTransaction', 'eth_estimateGas'])
    assert.ok(cached.includes(method), method)
})

test('a number gets the trace of its new block after a reorg, and the first one when the reorg is undone', async () => {
  await using stage = await open()
  const results: unknown[] = []

  for (const branch of [0, 1, 0, 1]) {
    stage.world.branch = branch
    await stage.nextHead()
    results.push(await stage.resultOf(TRACE))
  }

  assert.deepEqual(results.flat(), [{ result: 1 }, { result: 2 }, { result: 1 }, { result: 2 }])
})

test('a transaction is traced again once a reorg has moved it to another block', async () => {
  await using stage = await open()
  const trace = rpc('debug_traceTransaction', [TRANSACTION, CALL_TRACER])
  assert.equal(await stage.costOf(trace, trace), 1)

  for (const [branch, transactionAt] of [
    [1, 105],
    [2, 106],
  ]) {
    Object.assign(stage.world, { branch, transactionAt })
    await stage.nextHead()
    assert.equal(await stage.costOf(trace, trace), 1)
  }
})

test('callers at different heads share a trace in flight, unless one has a timeout of its own', async () => {
  await using stage = await open()
  stage.world.respond = () => stage.clock.sleep(1_000).then(() => ({ result: [] }))
  const responses = []

  for (const request of [
    TRACE,
    rpc('debug_traceBlockByHash', [TRACED.hash, CALL_TRACER]),
    traceOf(TRACED.number, { ...CALL_TRACER, timeout: '1ms' }),
    TRACE,
  ]) {
    responses.push(stage.begin(request))
    await stage.nextHead()
  }
  await stage.clock.advance(1_100)

  for (const { json } of await Promise.all(responses)) assert.deepEqual(json.result, [])
  assert.equal(stage.world.calls, 2)
})

test('a failed or partial trace is not cached, and one of a reverted transaction is', async () => {
  const cases: [RpcOutcome, number][] = [
    [{ result: [{ result: {} }, { txHash: TRANSACTION, error: 'execution timeout' }] }, 3],
    [{ error: { code: -32000, message: 'execution timeout' } }, 3],
    [{ result: null }, 3],
    [{ result: [{ result: { error: 'execution reverted' } }] }, 1],
  ]
  for (const [outcome, calls] of cases) {
    await using stage = await open()
    stage.world.respond = () => outcome

    await stage.post(TRACE)
    await stage.costOf(TRACE, TRACE)

    assert.equal(stage.world.calls, calls, JSON.stringify(outcome))
  }
})

test('the responses of a script, an upstream and a dev node do not outlast the head', async () => {
  await using scripted = await open({ forwardMethods: ['jsTracers'] })
  const script = traceOf(TRACED.number, { tracer: '{result() { return Date.now() }, fault() {}}' })
  assert.equal(await scripted.costOf(script, script), 2)

  await using dev = await open({ isDevNode: true })
  assert.equal(await dev.costOf(TRACE, TRACE), 2)

  let traces = 0
  const upstream = (method: string, [first]: readonly unknown[]) => {
    if (method === TRACE.method) return { result: [++traces] }
    if (method === 'eth_getBlockByNumber') return { result: { hash: block(Number(first)).hash } }
    return { result: quantityText(1337) }
  }
  await using pruned = await open({ upstream: [upstream] })
  pruned.world.respond = () => ({ error: { code: -32000, message: 'missing trie node' } })
  await pruned.costOf(TRACE, TRACE)
  assert.equal(traces, 2)
})

test('a cached response is not served with another gas cap, or after ten minutes', async () => {
  await using stage = await open()
  const call = rpc('eth_call', [{}, quantityText(TRACED.number)])
  assert.equal(await stage.costOf(call, call), 1)

  stage.replica.settings = 'callGasMax=700000'
  await stage.nextHead()
  assert.equal(await stage.costOf(call, call), 1)

  await stage.clock.advance(600_000)
  await stage.nextHead()
  assert.equal(await stage.costOf(call, call), 1)
})

test('a trace may take half of the cache, and the least recently used one is evicted', async () => {
  await using stage = await open({ cacheBytes: 8 * MIB })
  let bytes = 3 * MIB
  stage.world.respond = () => ({ result: [{ result: 'x'.repeat(bytes) }] })
  const older = traceOf(104)
  const oldest = traceOf(103)

  assert.equal(await stage.costOf(TRACE, older, TRACE, oldest, TRACE, oldest), 3)
  assert.equal(await stage.costOf(older), 1)

  bytes = 4 * MIB
  assert.equal(await stage.costOf(traceOf(102), traceOf(102), older), 2)
})

test('the entries of earlier heads leave their room to traces', async () => {
  await using stage = await open({ cacheBytes: 100_000 })
  stage.world.respond = () => ({ result: 'x'.repeat(40_000) })
  const accessList = rpc('eth_createAccessList', [{}])

  assert.equal(await stage.costOf(TRACE, accessList, accessList, accessList, TRACE), 4)
})
