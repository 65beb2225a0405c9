/**
 * Tests where and how long calls run: in time slices on the RPC thread, or through the queue on a compute worker,
 * all on one thread.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { fromUtf8, joinParts, toHex, utf8 } from '#base/lib/bytes.ts'
import type { Clock } from '#base/io/clock.ts'
import { silent } from '#base/io/logger.ts'
import { mailboxPair } from '#base/io/testing/mailbox-pair.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { openStore } from '#store/open-store.ts'
import { encodeFrame } from '#cluster/feed/codec/frame.ts'
import { retainRemoved } from '#store/progress/removed-blocks.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { withView, type StoreWriter } from '#store/store.ts'
import { stored } from '#store/testing/stored.ts'
import type { ChannelMessage } from '#base/io/channel.ts'
import { type Offload, createOffload } from './offload.ts'
import { createTestHandler } from '#replica/testing/test-handler.ts'
import { findNumber, ScanPaused } from '#replica/rpc/view/rpc-context.ts'
import type { Handler, Methods } from '#replica/rpc/call/handler.ts'
import { ResultPage } from '#replica/rpc/view/result-page.ts'
import { createMethods } from '#replica/rpc/methods/methods.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import {
  type OffloadOutcome,
  CANCELLED_BYTES,
  type ComputeJobResult,
  type ComputeJob,
  createCancelFlag,
} from './compute-messages.ts'
import { createComputeQueue } from './compute-queue.ts'
import { startComputeWorker } from './compute-worker.ts'
import { LONG_SLICES } from './call-history.ts'
import { CHARGED_BYTES_MIN } from './sliced-calls.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import type { RequestContext } from '#replica/rpc/batch/batch.ts'
import { DEFAULT_SETTINGS } from '#ethereum/rpc/server/settings.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'

const OPTIONS = {
  ...REPLICA_DEFAULTS,
  clientVersion: 'test',
  callGasMax: 50_000_000,
  callTimeMaxMs: 5_000,
  cacheBytes: 0,
} as const
/** Counts down from 500,000, then returns the number of the block that it runs in. */
const HEAVY = { data: '0x630007a1205b6001900380600557435f5260205ff3' }
const ENDLESS = { data: '0x5b5f56' }
const LIGHT = { data: '0x435f5260205ff3' }

/** Each reading advances the clock by a tenth of a millisecond, so only long code hits its deadline. */
function ticking(): Clock {
  const clock = createVirtualClock()
  let nowMs = 0
  return { ...clock, nowMs: () => (nowMs += 0.1), sleep: () => new Promise((wake) => setImmediate(wake)) }
}

/**
 * A replica whose offloaded calls go to a compute worker, or to the test's stub. `traces` serves the methods
 * `test_trace`, which is compute-only, and `test_light`.
 */
function replica(
  wrapOffload?: (real: Offload) => Offload,
  traces: Handler = () => null,
  { isLowOnMemory = (): boolean => false, callTimeMaxMs = 5_000, limitsTurns = false } = {},
) {
  const methods: Methods = new Map([
    ...createMethods('test'),
    ['test_trace', { handler: traces, costClass: 'compute' }],
    ['test_light', { handler: traces, costClass: 'light' }],
  ])
  const chain = createChainBuilder()
  const opened = openStore(memoryKeyValue(), { compress: stored })
  let views = 0
  const store: typeof opened = {
    ...opened,
    view() {
      const storeView = opened.view()
      views++
      return { ...storeView, release: () => (views--, storeView.release()) }
    },
  }
  store.initialise(chain.identity, chain.genesis)
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  sharedStatus.setReady()
  sharedStatus.setSequence(1)
  const deps = { sharedStatus, config: chain.genesis.config, clock: ticking(), log: silent, methods }
  const meter = createMeterRegistry()
  const queue = createComputeQueue(OPTIONS, {
    clock: createVirtualClock(),
    log: silent,
    meter,
    onWorkers: sharedStatus.setComputeThreads,
  })
  const [queueEnd, computerEnd] = mailboxPair<ComputeJob, ComputeJobResult>()
  const cancelled = createCancelFlag(new SharedArrayBuffer(CANCELLED_BYTES))
  queue.addWorker({ box: queueEnd, cancelled, kill: () => assert.fail('a computer is not ended') })
  startComputeWorker(OPTIONS, {
    ...deps,
    meter,
    openStore: () => store,
    cancelled,
    queue: computerEnd,
  })
  const [ours, theirs] = mailboxPair<ChannelMessage>()
  queue.addRpcThread(ours)
  const real = createOffload(theirs)
  const wrapped = wrapOffload?.(real) ?? real
  const offloaded: unknown[] = []
  const offload: Offload = (call, ...rest) => (offloaded.push(call.params), wrapped(call, ...rest))
  /** Called before each later slice. */
  const hooks = { onTurn: (): void => {} }
  const handler = createTestHandler(
    { ...OPTIONS, callTimeMaxMs },
    {
      ...deps,
      store,
      meter,
      offload,
      nextTurn: (run) => setImmediate(() => (hooks.onTurn(), run())),
      isLowOnMemory,
      limitsTurns,
    },
  )
  const write = (change: (writer: StoreWriter) => void): void => {
    sharedStatus.setSequence(sharedStatus.sequence() + 1)
    store.commit(change)
  }
  const add = (): void => {
    const frame = chain.next()
    write((writer) => writer.apply(frame))
  }
  const request = (...calls: readonly object[]) => requestAs({}, ...calls)
  const requestAs = async (caller: Partial<RequestContext>, ...calls: readonly object[]) => {
    const response = await handler.handle(bodyOf(calls), {
      signal: new AbortController().signal,
      ...caller,
    })
    assert.ok('items' in response)
    const texts = response.items.map((item) => {
      if ('json' in item) return item.json
      return 'parts' in item ? fromUtf8(joinParts(item.parts)) : '{}'
    })
    const answers = texts.map(
      (text) => JSON.parse(text) as { result?: string; error?: { code: number; message: string } },
    )
    return { ...response, answers, numbers: answers.map(({ result }) => Number(result)) }
  }
  /** Sends a single call outside a batch, so that its result may be paged. */
  const sendOne = async (method: string, ...params: readonly unknown[]) => {
    const body = utf8(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }))
    const response = await handler.handle(body, { signal: new AbortController().signal })
    assert.ok('items' in response)
    return response.items[0]
  }
  const servedHead = () => withView(store, handler.served)
  return {
    add,
    request,
    askOne: sendOne,
    handler,
    sharedStatus,
    meter,
    chain,
    write,
    requestAs,
    offloaded,
    hooks,
    clock: deps.clock,
    openViews: () => views,
    servedHead,
  }
}

/** Encodes a batch. An item without a method is the transaction of an `eth_call`. */
function bodyOf(calls: readonly object[]): Uint8Array {
  const body = calls.map((call, id) => ({
    jsonrpc: '2.0',
    id,
    ...('method' in call ? call : { method: 'eth_call', params: [call, 'latest'] }),
  }))
  return utf8(JSON.stringify(body))
}

test('a batch stops collecting large results under memory pressure', async () => {
  let traced = 0
  const { handler, servedHead } = replica(undefined, () => 'f'.repeat(++traced * 300_000), {
    isLowOnMemory: () => traced > 0,
  })
  const calls = [1, 2, 3].map((id) => ({ jsonrpc: '2.0', id, method: 'test_trace' }))
  const { signal } = new AbortController()
  const response = await handler.handle(utf8(JSON.stringify(calls)), { signal, head: servedHead() })
  assert.deepEqual([response, traced], [{ kind: 'overloaded' }, 1])
})

test('a suspended call lets light calls pass, holds no view, and reads one block despite new commits', async () => {
  const { add, request, hooks, handler, offloaded, openViews } = replica()
  add()
  await request(LIGHT)
  const light: ReturnType<typeof request>[] = []
  const open = new Set<number>()
  hooks.onTurn = () => {
    handler.releaseIdleView()
    open.add(openViews())
    add()
    light.push(request(LIGHT))
  }
  assert.deepEqual((await request(HEAVY)).numbers, [1])
  assert.ok(light.length > 4)
  for (const [i, response] of light.entries()) assert.deepEqual((await response).numbers, [i + 2])
  assert.deepEqual([offloaded, [...open]], [[], [0]])
})

test('a burst of calls is spread over several turns, and a light read passes it', async () => {
  const { add, request } = replica(undefined, undefined, { limitsTurns: true })
  add()
  let served = 0
  const calls = Array.from({ length: 100 }, () => request(LIGHT).finally(() => served++))

  await request({ method: 'eth_getBlockByNumber', params: ['latest', false] })
  assert.ok(served > 0 && served < 20, `${served} calls came first`)
  for (const { numbers } of await Promise.all(calls)) assert.deepEqual(numbers, [1])
})

test('a long body that waits for its turn is read from a copy, because its buffer is only borrowed', async () => {
  const { add, request, handler, servedHead } = replica(undefined, undefined, { limitsTurns: true })
  add()
  const burst = Promise.all(Array.from({ length: 100 }, () => request(LIGHT)))
  const calls = Array.from({ length: 100 }, (_, id) => ({ jsonrpc: '2.0', id, method: 'eth_chainId' }))
  const body = utf8(JSON.stringify(calls))

  const waiting = handler.handle(body, { signal: new AbortController().signal, head: servedHead() })
  body.fill(0)
  const response = await waiting
  assert.equal('items' in response && response.items.length, 100)
  await burst
})

test('a second heavy call runs on the compute thread, whatever it looks like and whoever sends it', async () => {
  const unlike = { data: HEAVY.data.replace('0x630007a1', '0x630007a2') }
  for (const [second, callerKey] of [
    [HEAVY, 1],
    [unlike, 1],
    [HEAVY, 2],
  ] as const) {
    const { add, requestAs, offloaded } = replica()
    add()
    const responses = await Promise.all([
      requestAs({ callerKey: 1 }, HEAVY),
      requestAs({ callerKey }, second),
    ])
    assert.deepEqual([responses.flatMap(({ numbers }) => numbers), offloaded], [[1, 1], [[second, 'latest']]])
  }
})

test('in a burst, calls of a shape that is always long wait for any free thread, and light ones stay', async () => {
  const { add, request, offloaded } = replica()
  add()
  for (const round of [1, 2]) {
    await Promise.all([HEAVY, HEAVY, HEAVY, HEAVY, LIGHT].map((call) => request(call)))
    assert.deepEqual(offloaded, Array(3 * round).fill([HEAVY, 'latest']))
  }
})

test('a long call leaves the RPC thread to light ones if several compute threads are busy', async () => {
  const { add, request, offloaded, sharedStatus } = replica()
  add()
  await request(HEAVY)
  for (const [all, expected] of [
    [1, 0],
    [2, 1],
  ] as const) {
    sharedStatus.setComputeThreads(0, all)
    await request(HEAVY)
    assert.equal(offloaded.length, expected)
  }
})

test('calls of a few slices stay on the RPC thread, until it has a backlog', async () => {
  const { add, request, offloaded } = replica()
  add()
  const medium = { data: HEAVY.data.replace('0x630007', '0x630000') }
  await request(medium)
  await Promise.all(Array.from({ length: 4 }, () => request(medium)))
  assert.equal(offloaded.length, 0)
  await Promise.all(Array.from({ length: 12 }, () => request(medium)))
  assert.equal(offloaded.length, 1)
})

test('a call of a shape that is usually short goes to a compute thread while such a call runs for long', async () => {
  const { add, request, offloaded, hooks } = replica()
  add()
  const countdown = (from: string) => ({ data: `0x5b5b5b5b62${from}5b600190038060085700` })
  await request(countdown('00a120'))
  let turns = 0
  let second: Promise<unknown> | undefined
  hooks.onTurn = () => void (++turns === LONG_SLICES && (second = request(countdown('0fa120'))))
  await request(countdown('0fa120'))
  await second
  assert.equal(offloaded.length, 1)
})

test('a caller can suspend only its share of calls, which finish in order and leave room for its light ones', async () => {
  const { add, requestAs, offloaded, sharedStatus } = replica(() => async () => ({ kind: 'late' }))
  add()
  sharedStatus.setComputeThreads(0, 1)
  const share = Math.floor((0.8 * replicaRpcLimits.suspendedBytesMax.value) / CHARGED_BYTES_MIN)
  await requestAs({ callerKey: 1 }, LIGHT)
  const finished: number[] = []
  const calls = Array.from({ length: share + 3 }, async (_, i) => {
    await requestAs({ callerKey: 1 }, { data: `0x60${(16 + i).toString(16)}5061800a5b600190038060065700` })
    finished.push(i)
  })
  const kept = share + 3 - offloaded.length
  assert.ok(kept === share || kept === share - 1, `${kept} calls were suspended`)
  for (const { numbers } of await Promise.all([1, 2].map((callerKey) => requestAs({ callerKey }, LIGHT))))
    assert.deepEqual(numbers, [1])
  await Promise.all(calls)
  assert.deepEqual(finished.slice(-kept), [...Array(kept).keys()])
})

test('a suspended call ends at the EVM timeout, at its deadline, or when its caller leaves', async () => {
  const { add, requestAs, hooks, clock, meter } = replica()
  add()
  const caller = new AbortController()
  hooks.onTurn = () => caller.abort(new Error('the caller has left'))
  await assert.rejects(requestAs({ signal: caller.signal }, ENDLESS), /the caller has left/)
  const late = await requestAs({ untilMs: clock.nowMs() + 20 }, ENDLESS)
  assert.equal(late.answers[0]?.error?.code, -32002)
  // Time between the slices does not count.
  hooks.onTurn = () => {
    for (let i = 0; i < 30_000; i++) clock.nowMs()
  }
  assert.deepEqual((await requestAs({}, HEAVY)).numbers, [1])
  hooks.onTurn = () => {}
  const slow = replica(undefined, undefined, { callTimeMaxMs: 20 })
  slow.add()
  assert.match((await slow.request(ENDLESS)).answers[0]?.error?.message ?? '', /execution aborted \(timeout/)
  assert.match(meter.render(), /drover_replica_calls_suspended 0/)
})

test('a suspended call gets a share of a thread whose event loop is slow', async () => {
  const { add, request, hooks, clock } = replica()
  add()
  const turnsFor = async (busyMs: number): Promise<number> => {
    let turns = 0
    hooks.onTurn = () => {
      turns++
      for (const untilMs = clock.nowMs() + busyMs; clock.nowMs() < untilMs;);
    }
    await request(HEAVY)
    return turns
  }
  const idle = await turnsFor(0)
  const flooded = await turnsFor(30)
  assert.ok(flooded > 1 && flooded <= idle / 8, `${flooded} turns instead of ${idle}`)
})

test('a suspended call starts again if a repair or a late fork changes what it may have read', async () => {
  type Replica = ReturnType<typeof replica>
  type Change = (at: Replica, turn: number) => void

  /** Returns the result of a call during which something changes in its first turn, or in every turn. */
  const resultAfter = async (change: Change, when: 'once' | 'always') => {
    const at = replica()
    at.add()
    let turn = 0
    at.hooks.onTurn = () => {
      if (++turn === 1 || when === 'always') change(at, turn)
    }
    const response = await at.handler.handle(bodyOf([HEAVY]), {
      signal: new AbortController().signal,
      head: at.servedHead(),
    })
    if ('kind' in response) return response.kind
    const [item] = response.items
    return item?.kind === 'responded' ? Number(JSON.parse(item.json).result) : item?.kind
  }

  // A call starts again only once, so a second such change makes it give up.
  const changes: readonly (readonly [Change, number | 'notHeld'])[] = [
    [({ write }) => write(() => {}), 1],
    [({ write }, turn) => write((writer) => writer.repair({ copyNumberMin: turn })), 'notHeld'],
    [({ sharedStatus }) => sharedStatus.incrementForksRevision(), 'notHeld'],
  ]
  for (const [change, ifRepeated] of changes)
    assert.deepEqual(
      [await resultAfter(change, 'once'), await resultAfter(change, 'always')],
      [1, ifRepeated],
    )

  const wrongBase: Change = ({ write }) => write((writer) => writer.repair({ verdict: 'wrongBase' }))
  assert.ok(!Number.isInteger(await resultAfter(wrongBase, 'once')), 'wrong state yields no result')
})

test('a call with much to do before its first instruction never starts on the RPC thread', async () => {
  const { add, request, offloaded } = replica(() => async () => ({ kind: 'late' }))
  add()
  const addresses = Array.from({ length: 3_000 }, (_, i) => `0x${String(1_000 + i).padStart(40, '0')}`)
  const overrides = Object.fromEntries(addresses.map((address) => [address, { nonce: '0x1' }]))
  const signed = { chainId: '0x0', address: addresses[0], nonce: '0x0', yParity: '0x0', r: '0x1', s: '0x1' }
  for (const [params, expected] of [
    [[{ to: addresses[0], data: `0x${'00'.repeat(100_000)}` }], 0],
    [[{ to: addresses[0], authorizationList: [signed] }], 0],
    [[{ to: addresses[0], authorizationList: Array(100).fill(signed) }], 1],
    [[LIGHT, 'latest', overrides], 2],
  ] as const) {
    await request({ method: 'eth_call', params })
    assert.equal(offloaded.length, expected)
  }
})

test('a batch that ends before it offloads its call leaves the compute thread idle', async () => {
  const { add, requestAs, sharedStatus, servedHead, chain, write, hooks } = replica()
  add()
  hooks.onTurn = () => {
    hooks.onTurn = () => {}
    const other = chain.next({ parent: chain.genesis, extra: 'other' })
    write((writer) => (writer.undo(), writer.apply(other)))
  }
  await assert.rejects(requestAs({ head: servedHead() }, HEAVY, { method: 'test_trace' }, LIGHT))
  assert.equal(sharedStatus.hasIdleComputeThread(), true)
})

test('a batch of light and heavy calls keeps its order, uses both threads and reads one block', async () => {
  const { add, request, meter, hooks } = replica()
  add()
  await request(LIGHT)
  hooks.onTurn = add
  const { numbers, block } = await request(LIGHT, HEAVY, HEAVY, LIGHT, HEAVY, HEAVY)
  assert.equal(block?.number, 1)
  assert.deepEqual(numbers, [1, 1, 1, 1, 1, 1])
  assert.match(meter.render(), /drover_replica_heavy_calls_total\{outcome="completed"\} 2/)
  assert.match(meter.render(), /drover_replica_calls_total\{method="eth_call"\} 7/)
})

test('batches that wait for a permit run each call once', async () => {
  let runs = 0
  const { add, request } = replica(undefined, () => 'f'.repeat((runs++, 100_000)))
  add()
  const batch = ['test_light', 'test_light', 'test_light', 'test_light', 'test_trace'].map((method) => ({
    method,
  }))
  const count = replicaRpcLimits.heavyBatchesMax.value + 8
  await Promise.all(Array.from({ length: count }, () => request(...batch)))
  assert.equal(runs, count * batch.length)
})

test('a compute worker returns long responses as bytes and short ones as text', async () => {
  const text = 'é'.repeat(20_000)
  for (const [result, kind] of [
    [text, 'encoded'],
    ['short', 'responded'],
  ] as const) {
    const { add, askOne } = replica(undefined, () => result)
    add()
    const item = await askOne('test_trace')
    assert.equal(item?.kind, kind)
    let json = ''
    if ('parts' in item) json = fromUtf8(joinParts(item.parts))
    else if ('json' in item) json = item.json
    assert.equal((JSON.parse(json) as { result: string }).result, result)
  }
})

test('a light call is not offloaded', async () => {
  const { add, request } = replica(() => () => assert.fail('it had time enough'))
  add()
  assert.deepEqual((await request(LIGHT)).numbers, [1])
})

test('a batch yields notHeld if a reorg removes its head during a suspended or offloaded call', async () => {
  for (const long of [HEAVY, { method: 'test_trace' }]) {
    let isReorged = false
    const reorgOnce = (): void => {
      if (isReorged) return
      isReorged = true
      const other = chain.next({ parent: chain.genesis, extra: 'other' })
      const next = chain.next({ parent: other })
      write((writer) => {
        writer.undo()
        writer.apply(other)
        writer.apply(next)
      })
    }
    const { add, handler, chain, write, hooks } = replica(
      (real) =>
        (...given) => (reorgOnce(), real(...given)),
      (_, { head }) => head.head.number,
    )
    hooks.onTurn = reorgOnce
    add()
    const response = await handler.handle(bodyOf([LIGHT, long]), { signal: new AbortController().signal })
    assert.deepEqual([isReorged, response], [true, { kind: 'notHeld' }])
  }
})

test('an offloaded call gets a timeout if it is late, and an internal error if it failed twice', async () => {
  const outcomes: OffloadOutcome[] = [{ kind: 'late' }, { kind: 'failed' }]
  const { add, request } = replica(() => async () => outcomes.shift() as OffloadOutcome)
  add()
  const { items, answers } = await request(LIGHT, { method: 'test_trace' }, { method: 'test_trace' })
  assert.deepEqual(
    items.map(({ kind }) => kind),
    ['responded', 'responded', 'responded'],
  )
  assert.deepEqual(
    answers.map(({ error }) => error?.code),
    [undefined, -32002, -32603],
  )
})

test('a compute-only method is offloaded without running on the RPC thread', async () => {
  let runs = 0
  let asides = 0
  const count = (real: Offload): Offload => {
    return (call, head, signal) => {
      asides++
      assert.equal(runs, 0)
      return real(call, head, signal)
    }
  }
  const { add, request } = replica(count, (params, context) => {
    runs++
    context.pace()
    return [params as string[], context.head.head.number]
  })
  add()
  const { answers } = await request(LIGHT, { method: 'test_trace', params: ['0x1'] })
  assert.deepEqual(answers[1]?.result, [['0x1'], 1])
  assert.deepEqual([runs, asides], [1, 1])
})

test('offloaded results count towards the batch response limit', async () => {
  const half = 'x'.repeat(DEFAULT_SETTINGS.batchResponseBytesMax / 2)
  const { add, request } = replica(undefined, () => half)
  add()
  const trace = { method: 'test_trace', params: [] }
  const { answers } = await request(trace, trace, trace, trace)
  assert.deepEqual(
    answers.map(({ error }) => error?.code),
    [undefined, undefined, -32003, -32003],
  )
})

test('a compute-only method is retried for an announced block, and is forwarded if it needs a node', async () => {
  const { add, request, sharedStatus } = replica(undefined, (params, context) => {
    const selector = params === 'pending' ? ({ kind: 'tag', tag: params } as const) : TWO
    return findNumber(context, selector) ?? null
  })
  add()
  sharedStatus.announce(2)
  const [early] = (await request({ method: 'test_trace', params: 2 })).items
  assert.deepEqual(early?.kind === 'retry' && [early.cause, early.block], ['early', 2])
  add()
  assert.equal((await request({ method: 'test_trace', params: 2 })).answers[0]?.result, 2)
  const { items } = await request({ method: 'test_trace', params: 'pending' })
  assert.equal(items[0]?.kind, 'forward')
})

const TWO = { kind: 'number', number: 2 } as const

/** Counts to four, one page per number. */
const inPages: Handler = (_, { paging }) => {
  const n = paging?.from?.['n'] ?? 1
  return new ResultPage(utf8(String(n)), n === 4 ? undefined : { n: n + 1 })
}

test('a large result is streamed in pages, each produced after the previous one is consumed', async () => {
  let made = 0
  const { add, askOne } = replica(undefined, (...call) => {
    made++
    return inPages(...call)
  })
  add()
  const item = await askOne('test_trace')
  assert.equal(item?.kind, 'streamed')
  let text = ''
  for (let taken = 1; ; taken++) {
    const parts = await item.stream.next()
    if (parts === undefined) break
    assert.equal(made, taken)
    text += fromUtf8(joinParts(parts))
  }
  assert.equal(text, '{"jsonrpc":"2.0","id":1,"result":1234}')
})

for (const depth of [1, 2, 5])
  for (const toBlock of ['0x4', 'latest'])
    test(`logs up to ${toBlock} are streamed from one chain across a reorg of depth ${depth}`, async () => {
      const { askOne, chain, write, openViews } = replica()
      const blockOf = (fill: number) => ({
        extra: String(fill),
        logs: [[{ address: makeAddress(1), topics: [], data: new Uint8Array(150_000).fill(fill) }]],
      })
      const frames = Array.from({ length: 6 }, (_, i) => chain.next(blockOf(i)))
      write((writer) => frames.forEach((frame) => writer.apply(frame)))
      write((writer) => void writer.index(1_000_000))
      // So many addresses that the query runs on the compute worker.
      const address = Array.from({ length: 200 }, (_, i) => toHex(makeAddress(i)))
      const read = async (afterFirstPage = (): void => {}): Promise<string> => {
        const item = await askOne('eth_getLogs', { address, fromBlock: '0x1', toBlock })
        assert.equal(item?.kind, 'streamed')
        afterFirstPage()
        let text = ''
        for (let parts = await item.stream.next(); parts; parts = await item.stream.next())
          text += fromUtf8(joinParts(parts))
        return text
      }
      const reorg = (writer: StoreWriter): void => {
        for (const { block } of frames.slice(-depth).toReversed())
          retainRemoved(writer, block.header, encodeFrame(writer.undo(), stored))
        let parent = frames.at(-depth - 1) ?? assert.fail()
        for (let i = 0; i <= depth; i++) writer.apply((parent = chain.next({ ...blockOf(100 + i), parent })))
        writer.index(1_000_000)
      }
      const expected = await read()
      const open = openViews()
      assert.ok((await read(() => write(reorg))) === expected)
      assert.ok(openViews() <= open)
    })

test('a later page waits while the store serves no head', async () => {
  let refusals = 3
  const { add, askOne } = replica(
    (real) =>
      async (call, ...rest) =>
        call.paging?.from && refusals-- > 0 ? { kind: 'notHeld' } : real(call, ...rest),
    inPages,
  )
  add()
  const item = await askOne('test_trace')
  assert.equal(item?.kind, 'streamed')
  await item.stream.next()
  assert.equal(fromUtf8(joinParts((await item.stream.next()) ?? [])), '2')
})

test('a streamed result is aborted if the store no longer has its block', async () => {
  const { add, askOne, chain, write } = replica(undefined, inPages)
  add()
  const item = await askOne('test_trace')
  assert.equal(item?.kind, 'streamed')
  await item.stream.next()
  const other = chain.next({ parent: chain.genesis, extra: 'other' })
  write((writer) => {
    writer.undo()
    writer.apply(other)
  })
  await assert.rejects(async () => item.stream.next(), /removed by a deep reorg/)
})

test('a streamed result is not aborted by a new fork', async () => {
  const { add, askOne, sharedStatus } = replica(undefined, inPages)
  add()
  const item = await askOne('test_trace')
  assert.equal(item?.kind, 'streamed')
  await item.stream.next()
  sharedStatus.incrementForksRevision()
  assert.ok(await item.stream.next())
})

test('a paused scan resumes from its progress, after the calls that have queued meanwhile', async () => {
  const turns: string[] = []
  const { add, request } = replica(undefined, (params, { turn }) => {
    const [name] = params as [string]
    const { done = 0 } = (turn?.resumed ?? {}) as { done?: number }
    turns.push(name)
    if (name === 'scan' && done < 2) throw new ScanPaused({ done: done + 1 })
    return done
  })
  add()
  const send = (name: string) => request({ method: 'test_trace', params: [name] })
  const [scan] = await Promise.all([send('scan'), send('other')])
  assert.deepEqual([scan.numbers, turns], [[2], ['scan', 'other', 'scan', 'scan']])
})

test('a precompile that may run for long never starts on the RPC thread', async () => {
  let offloaded = 0
  const { add, request } = replica(
    (real) =>
      (...given) => (offloaded++, real(...given)),
  )
  add()
  const blake2f = (rounds: string) => ({
    to: `0x${'9'.padStart(40, '0')}`,
    data: `0x${rounds}${'00'.repeat(209)}`,
  })
  for (const [rounds, expected] of [
    ['0000000c', 0],
    ['00010000', 1],
  ] as const) {
    const { answers } = await request(blake2f(rounds))
    assert.deepEqual([answers[0]?.result?.length, offloaded], [130, expected])
  }
  const modexp = (exponent: string) => ({
    to: `0x${'5'.padStart(40, '0')}`,
    data: `0x${'400'.padStart(64, '0').repeat(3)}${'03'.repeat(1_024)}${exponent.padStart(2_048, '0')}${'ff'.repeat(1_024)}`,
    gas: '0x20000',
  })
  for (const [exponent, expected] of [
    ['010001', 1],
    ['ff'.repeat(1_024), 2],
  ] as const) {
    await request(modexp(exponent))
    assert.equal(offloaded, expected)
  }
})
