/**
 * Tests the offloading of heavy calls, from the RPC handler through the queue to a compute worker, all on one
 * thread.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { fromUtf8, joinParts, utf8 } from '#lib/bytes.ts'
import type { Clock } from '#io/clock.ts'
import { silent } from '#io/logger.ts'
import type { Mailbox } from '#io/mailbox.ts'
import { createMeterRegistry } from '#telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import { openStore } from '#store/open-store.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { inSnapshot, type StoreWriter } from '#store/store.ts'
import { stored } from '#store/testing/stored.ts'
import { type Offload, createOffload } from './offload.ts'
import { createRpcHandler } from '#replica/rpc/batch/rpc-handler.ts'
import {
  StatePruned,
  findNumber,
  NO_CLIENT,
  needsExecutionClient,
  ScanPaused,
} from '#replica/rpc/view/rpc-context.ts'
import type { Handler, Methods } from '#replica/rpc/call/handler.ts'
import { ResultPage } from '#replica/rpc/view/result-page.ts'
import { createMethods } from '#replica/rpc/methods/methods.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import {
  type OffloadOutcome,
  CANCELLED_BYTES,
  type ComputeRequest,
  type ComputeJobResult,
  type ComputeJob,
  type ComputeReply,
  createCancelFlag,
} from './compute-messages.ts'
import { createComputeQueue } from './compute-queue.ts'
import { startComputeWorker } from './compute-worker.ts'
import { DEFAULT_SETTINGS } from '#rpc/settings.ts'

const OPTIONS = {
  clientVersion: 'test',
  serve: 'eager',
  callGasMax: 50_000_000,
  callTimeMaxMs: 5_000,
  cacheBytes: 0,
} as const
/** Counts down from 200,000, then returns the number of the block that it runs in. */
const HEAVY = { data: '0x6300030d405b6001900380600557435f5260205ff3' }
const LIGHT = { data: '0x435f5260205ff3' }

/** Each reading advances the clock by a quarter of a millisecond, so only long code hits its deadline. */
function ticking(): Clock {
  const clock = createVirtualClock()
  let nowMs = 0
  return { ...clock, nowMs: () => (nowMs += 0.25) }
}

/** The two ends of a mailbox that delivers each message in a separate event loop turn. */
function pair<A, B>(): [Mailbox<A, B>, Mailbox<B, A>] {
  let left: (message: B) => void = () => {}
  let right: (message: A) => void = () => {}
  return [
    { post: (message) => queueMicrotask(() => right(message)), onMessage: (take) => void (left = take) },
    { post: (message) => queueMicrotask(() => left(message)), onMessage: (take) => void (right = take) },
  ]
}

/**
 * A replica whose offloaded calls go to a compute worker, or to the test's stub. `traces` is a compute-only
 * method.
 */
function replica(
  wrapOffload?: (real: Offload) => Offload,
  traces: Handler = () => null,
  isShort = () => false,
) {
  const methods: Methods = new Map([
    ...createMethods('test'),
    ['test_trace', { handler: traces, costClass: 'compute' }],
    [
      'test_leaves',
      { handler: (params, context) => (context.offloadNow?.(), traces(params, context)), costClass: 'light' },
    ],
  ])
  const chain = createChainBuilder()
  const store = openStore(memoryKeyValue(), { compress: stored })
  store.initialise(chain.identity, chain.genesis)
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  sharedStatus.setReady()
  sharedStatus.setSequence(1)
  const deps = { sharedStatus, config: chain.genesis.config, clock: ticking(), log: silent, methods }
  const meter = createMeterRegistry()
  const queue = createComputeQueue(OPTIONS, { clock: createVirtualClock(), log: silent, meter })
  const [queueEnd, computerEnd] = pair<ComputeJob, ComputeJobResult>()
  const cancelled = createCancelFlag(new SharedArrayBuffer(CANCELLED_BYTES))
  queue.addWorker({ box: queueEnd, cancelled, kill: () => assert.fail('a computer is not ended') })
  const yields = { times: 0 }
  const yieldTurn = (): void => void yields.times++
  startComputeWorker(OPTIONS, {
    ...deps,
    yieldCpu: yieldTurn,
    meter,
    openStore: () => store,
    cancelled,
    queue: computerEnd,
  })
  const [ours, theirs] = pair<ComputeReply, ComputeRequest>()
  queue.addRpcThread(ours)
  const real = createOffload(theirs)
  const offload = wrapOffload?.(real) ?? real
  const wakes = new Set<() => void>()
  const onceMoved = (wake: () => void) => {
    wakes.add(wake)
    return () => wakes.delete(wake)
  }
  const handler = createRpcHandler(OPTIONS, {
    ...deps,
    store,
    meter,
    onceChanged: onceMoved,
    offload,
    isShort,
  })
  const write = (change: (writer: StoreWriter) => void): void => {
    sharedStatus.setSequence(sharedStatus.sequence() + 1)
    store.commit(change)
    for (const wake of wakes) wake()
  }
  const add = (): void => {
    const frame = chain.next()
    write((writer) => writer.apply(frame))
  }
  const request = async (...calls: readonly object[]) => {
    const body = calls.map((call, id) => ({
      jsonrpc: '2.0',
      id,
      ...('method' in call ? call : { method: 'eth_call', params: [call, 'latest'] }),
    }))
    const response = await handler.handle(utf8(JSON.stringify(body)), {
      signal: new AbortController().signal,
    })
    assert.ok('items' in response)
    const texts = response.items.map((item) =>
      'json' in item ? item.json : 'parts' in item ? fromUtf8(joinParts(item.parts)) : '{}',
    )
    const answers = texts.map((text) => JSON.parse(text) as { result?: string; error?: { code: number } })
    return { ...response, answers, numbers: answers.map(({ result }) => Number(result)) }
  }
  /** Sends a single call outside a batch, so that its result may be paged. */
  const sendOne = async (method: string) => {
    const body = utf8(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params: [] }))
    const response = await handler.handle(body, { signal: new AbortController().signal })
    assert.ok('items' in response)
    return response.items[0]
  }
  const servedHead = () => inSnapshot(store, handler.served)
  return {
    add,
    request,
    askOne: sendOne,
    handler,
    sharedStatus,
    meter,
    chain,
    write,
    gaveWay: yields,
    servedHead,
  }
}

test('a batch stops collecting large results under memory pressure', async () => {
  let traced = 0
  const { handler, servedHead } = replica(
    undefined,
    () => 'f'.repeat(++traced * 300_000),
    () => traced > 0,
  )
  const calls = [1, 2, 3].map((id) => ({ jsonrpc: '2.0', id, method: 'test_trace' }))
  const { signal } = new AbortController()
  const response = await handler.handle(utf8(JSON.stringify(calls)), { signal, head: servedHead() })
  assert.deepEqual([response, traced], [{ kind: 'overloaded' }, 1])
})

test('a heavy call yields the CPU repeatedly', async () => {
  const { add, request, gaveWay } = replica()
  add()
  assert.deepEqual((await request(HEAVY)).numbers, [1])
  assert.ok(gaveWay.times > 1)
})

test('a batch of light and heavy calls keeps its order and reads one block despite new commits', async () => {
  const { add, request, meter } = replica((real) => async (call, head, signal) => {
    add() // while the call is in flight
    return real(call, head, signal)
  })
  add()
  const { numbers, block } = await request(LIGHT, HEAVY, LIGHT, HEAVY)
  assert.equal(block?.number, 1)
  assert.deepEqual(numbers, [1, 1, 1, 1])
  assert.match(meter.render(), /drover_replica_heavy_calls_total\{outcome="completed"\} 2/)
  assert.match(meter.render(), /drover_replica_calls_total\{method="eth_call"\} 4/)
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
    const json = 'parts' in item ? fromUtf8(joinParts(item.parts)) : 'json' in item ? item.json : ''
    assert.equal((JSON.parse(json) as { result: string }).result, result)
  }
})

test('a light call is not offloaded', async () => {
  const { add, request } = replica(() => () => assert.fail('it had time enough'))
  add()
  assert.deepEqual((await request(LIGHT)).numbers, [1])
})

test('a batch restarts at the new head if a reorg removes its head during an offloaded call', async () => {
  let reorgs = 0
  const { add, request, chain, write } = replica((real) => async (call, head, signal) => {
    if (reorgs++ === 0) {
      const other = chain.next({ parent: chain.genesis, extra: 'other' })
      const next = chain.next({ parent: other })
      write((writer) => {
        writer.undo()
        writer.apply(other)
        writer.apply(next)
      })
    }
    return real(call, head, signal)
  })
  add()
  assert.deepEqual((await request(LIGHT, HEAVY)).numbers, [2, 2])
  assert.equal(reorgs, 2)
})

test('an offloaded call gets a timeout if it is late, and an internal error if it failed twice', async () => {
  const outcomes: OffloadOutcome[] = [{ kind: 'late' }, { kind: 'failed' }]
  const { add, request } = replica(() => async () => outcomes.shift() as OffloadOutcome)
  add()
  const { items, answers } = await request(LIGHT, HEAVY, HEAVY)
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

test('a compute-only method waits for an announced block, and is forwarded if it needs an execution client', async () => {
  const { add, request, sharedStatus } = replica(undefined, (params, context) => {
    const selector = params === 'pending' ? ({ kind: 'tag', tag: params } as const) : TWO
    return findNumber(context, selector) ?? null
  })
  add()
  sharedStatus.announce(2)
  const waiting = request({ method: 'test_trace', params: 2 })
  await new Promise(setImmediate)
  add()
  assert.equal((await waiting).answers[0]?.result, 2)
  const { items } = await request({ method: 'test_trace', params: 'pending' })
  assert.equal(items[0]?.kind, 'forward')
})

test('an offloaded call may be forwarded, unless its state was pruned in the meantime', async () => {
  const outcomeOf = async (wanted: Error) => {
    const { items, answers } = await replica(undefined, () => {
      throw wanted
    }).request({ method: 'test_leaves', params: [] })
    return answers[0]?.error?.code ?? items[0]?.kind
  }
  assert.equal(await outcomeOf(needsExecutionClient('the next base fee')), 'forward')
  assert.equal(await outcomeOf(new StatePruned({ error: NO_CLIENT })), -32005)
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

test('a streamed result is aborted if a reorg removes its block', async () => {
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
  await assert.rejects(async () => item.stream.next(), /removed by a reorg/)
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
})
