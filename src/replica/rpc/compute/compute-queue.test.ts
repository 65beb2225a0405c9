import assert from 'node:assert/strict'
import test from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { fromUtf8, joinParts, utf8 } from '#base/lib/bytes.ts'
import { resultParts } from '#ethereum/rpc/server/errors.ts'
import { silent } from '#base/io/logger.ts'
import type { Mailbox } from '#base/io/mailbox.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { Call } from '#ethereum/rpc/server/envelope.ts'
import type { ChannelMessage } from '#base/io/channel.ts'
import { createOffload } from './offload.ts'
import {
  CANCELLED_BYTES,
  type ComputeJobResult,
  type ComputeJob,
  createCancelFlag,
  type HeavyCall,
  type OffloadOutcome,
} from './compute-messages.ts'
import {
  createComputeQueue,
  GROW_AFTER_MS,
  IDLE_MS_MAX,
  JOB_BYTES_MIN,
  OVERRUN_MAX_MS,
} from './compute-queue.ts'
import { RETRY_AFTER_MS } from '#replica/rpc/view/trace-cache.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'

const CALL_TIME_MS = 5_000
const QUEUE_LENGTH = replicaRpcLimits.computeQueueBytesMax.value / JOB_BYTES_MIN
const block = { number: 1, hash: `0x${'11'.repeat(32)}` as BlockHash }
const HEAD: HeadContext = { position: 1, head: block, safe: block, finalized: block }

function call(id: number, method = 'eth_call'): Call {
  return { idText: String(id), method, params: [], requestText: '{}', notification: false }
}

/** The two ends of a mailbox that delivers synchronously. */
function pair<A, B = A>(): [Mailbox<A, B>, Mailbox<B, A>] {
  let left: (message: B) => void = () => {}
  let right: (message: A) => void = () => {}
  return [
    { post: (message) => right(message), onMessage: (take) => void (left = take) },
    { post: (message) => left(message), onMessage: (take) => void (right = take) },
  ]
}

function world(extraMax = 0) {
  const clock = createVirtualClock()
  const meter = createMeterRegistry()
  /** One entry for each extra worker that the queue has asked for. It ends that worker's `run`. */
  const requested: PromiseWithResolvers<void>[] = []
  const run = () => requested[requested.push(Promise.withResolvers()) - 1]?.promise as Promise<void>
  const queue = createComputeQueue(
    { callTimeMaxMs: CALL_TIME_MS, cacheBytes: 1e6, responseBytesMax: 1e6 },
    { clock, log: silent, meter, extraWorkers: { max: extraMax, run } },
  )
  const rpcThread = () => {
    const [ours, theirs] = pair<ChannelMessage>()
    return { remove: queue.addRpcThread(ours), offload: createOffload(theirs) }
  }
  const worker = (stop?: () => void) => {
    const [ours, theirs] = pair<ComputeJob, ComputeJobResult>()
    const orders: ComputeJob[] = []
    theirs.onMessage((order) => orders.push(order))
    const cancelled = createCancelFlag(new SharedArrayBuffer(CANCELLED_BYTES))
    const one = {
      orders,
      cancelled,
      killed: 0,
      ids: () => orders.map((order) => order.call.idText),
      remove: () => {},
      /** Finishes the most recent job with the trace of a block that has the transactions 1 and 2. */
      finishBlock(padding = '') {
        const { job } = orders.at(-1) as ComputeJob
        const item = { kind: 'encoded', parts: resultParts('0', utf8(`[1,2${padding}]`)) } as const
        theirs.post({ job, outcome: { kind: 'responded', item }, spans: [1, 2, 3, 4] })
      },
      methods: () => orders.map((order) => order.call.method),
      /** Finishes the most recent job. */
      finish(json = 'done') {
        const { job } = orders.at(-1) as ComputeJob
        theirs.post({ job, outcome: { kind: 'responded', item: { kind: 'responded', json } } })
      },
    }
    one.remove = queue.addWorker({ box: ours, cancelled, kill: () => one.killed++, stop })
    return one
  }
  return { clock, meter, rpcThread, worker, requested }
}

const neverAborted = new AbortController()

test('the compute queue runs calls in FIFO order, one at a time per worker', async () => {
  const { rpcThread, worker } = world()
  const a = rpcThread()
  const b = rpcThread()
  const c = worker()
  const first = a.offload(call(1), HEAD, neverAborted)
  const second = b.offload(call(2), HEAD, neverAborted)
  const third = a.offload(call(3), HEAD, neverAborted)
  assert.deepEqual(c.ids(), ['1'])
  assert.deepEqual(c.orders[0]?.head, HEAD)
  for (const json of ['one', 'two', 'three']) c.finish(json)
  assert.deepEqual(c.ids(), ['1', '2', '3'])
  const responses = await Promise.all([first, second, third])
  assert.deepEqual(
    responses.map((outcome) => outcome.kind === 'responded' && 'json' in outcome.item && outcome.item.json),
    ['one', 'two', 'three'],
  )
})

test('a full compute queue says so at once, and accepts again once it has capacity', async () => {
  const { rpcThread, worker } = world()
  const a = rpcThread()
  const c = worker()
  const max = Math.ceil(QUEUE_LENGTH * 0.8) // one caller's share
  const taken = Array.from({ length: max + 1 }, (_, i) => a.offload(call(i), HEAD, new AbortController()))
  assert.deepEqual(await a.offload(call(999), HEAD, neverAborted), { kind: 'full' })
  c.finish()
  const late = a.offload(call(1_000), HEAD, neverAborted)
  for (let i = 0; i < max + 1; i++) c.finish()
  for (const one of [...taken, late]) assert.equal((await one).kind, 'responded')
})

test('a caller that floods the queue leaves another caller a slot and every second turn', () => {
  const { rpcThread, worker } = world()
  const a = rpcThread()
  const c = worker()
  const { signal } = neverAborted
  for (let i = 1; i <= QUEUE_LENGTH; i++)
    void a.offload(call(i), HEAD, { signal: new AbortController().signal, callerKey: 1 })
  for (const id of [901, 902]) void a.offload(call(id), HEAD, { signal, callerKey: 2 })
  for (let i = 0; i < 5; i++) c.finish()
  assert.deepEqual(c.ids(), ['1', '2', '901', '3', '902', '4'])
})

test('methods are scheduled round-robin, so a flood of one does not starve the others', () => {
  const { rpcThread, worker } = world()
  const a = rpcThread()
  const c = worker()
  for (let i = 1; i <= 4; i++) void a.offload(call(i), HEAD, neverAborted)
  for (const id of [5, 6]) void a.offload(call(id, 'eth_feeHistory'), HEAD, neverAborted)
  void a.offload(call(7, 'eth_getLogs'), HEAD, neverAborted)
  for (let i = 1; i < 7; i++) c.finish()
  assert.deepEqual(c.ids(), ['1', '2', '5', '7', '3', '6', '4'])
})

test('a call may queue for longer than the call timeout, until its deadline', async () => {
  const { clock, rpcThread, worker } = world()
  const a = rpcThread()
  const c = worker()
  const running = a.offload(call(1), HEAD, neverAborted)
  const waiting = a.offload(call(2), HEAD, { signal: neverAborted.signal, timeoutMs: 30_000 })
  await clock.advance(CALL_TIME_MS + 1)
  assert.equal(await Promise.race([waiting, Promise.resolve('it waits')]), 'it waits')
  await clock.advance(25_000)
  assert.deepEqual(await waiting, { kind: 'late' })
  c.finish()
  assert.equal((await running).kind, 'responded')
  assert.deepEqual(c.ids(), ['1'])
})

test("a call that cannot finish in time yields to its caller's next one, but not to another caller", async () => {
  const { clock, rpcThread, worker } = world()
  const a = rpcThread()
  const c = worker()
  const { signal } = neverAborted
  const send = (id: number, callerKey: number, timeoutMs: number) =>
    a.offload(call(id), HEAD, { signal, callerKey, timeoutMs })
  const [, doomed] = [send(1, 1, 30_000), send(2, 1, 1_100), send(3, 1, 30_000), send(4, 2, 2_100)]
  for (let i = 0; i < 2; i++) {
    await clock.advance(1_000)
    c.finish()
  }
  assert.deepEqual([await doomed, c.ids()], [{ kind: 'late' }, ['1', '3', '4']])
})

test('one long call does not make the short ones behind it time out', async () => {
  const { clock, rpcThread, worker } = world()
  const { offload } = rpcThread()
  const one = worker()
  for (const id of [1, 2, 3, 4])
    void offload(call(id, 'trace_block'), HEAD, { signal: neverAborted.signal, timeoutMs: 30_000 })
  for (const runMs of [10, 12_000, 10]) {
    await clock.advance(runMs)
    one.finish()
  }
  assert.deepEqual(one.ids(), ['1', '2', '3', '4'])
})

test('an aborted call is dequeued, or cancelled if it is running', async () => {
  const { rpcThread, worker } = world()
  const a = rpcThread()
  const c = worker()
  const one = new AbortController()
  const two = new AbortController()
  const running = a.offload(call(1), HEAD, one)
  const waiting = a.offload(call(2), HEAD, two)
  two.abort()
  one.abort()
  assert.ok(c.cancelled.is(c.orders[0]?.job as number))
  for (const outcome of [running, waiting]) assert.deepEqual(await outcome, { kind: 'failed' })
  c.finish()
  assert.deepEqual(c.ids(), ['1'])
})

test('removing an RPC thread cancels its calls and no others', async () => {
  const { rpcThread, worker } = world()
  const a = rpcThread()
  const b = rpcThread()
  const c = worker()
  void a.offload(call(1), HEAD, neverAborted)
  void a.offload(call(2), HEAD, neverAborted)
  const other = b.offload(call(3), HEAD, neverAborted)
  a.remove()
  assert.ok(c.cancelled.is(c.orders[0]?.job as number))
  c.finish()
  assert.deepEqual(c.ids(), ['1', '3'])
  c.finish()
  assert.equal((await other).kind, 'responded')
})

test('a call whose worker exits is retried once, then fails', async () => {
  const { rpcThread, worker } = world()
  const a = rpcThread()
  const lost = worker()
  const once = a.offload(call(1), HEAD, neverAborted)
  lost.remove()
  const second = worker()
  assert.deepEqual(second.ids(), ['1'])
  second.finish()
  assert.equal((await once).kind, 'responded')
  const twice = a.offload(call(2), HEAD, neverAborted)
  second.remove()
  const third = worker()
  third.remove()
  assert.deepEqual(await twice, { kind: 'failed' })
})

test('an unresponsive compute worker is killed', async () => {
  const { clock, rpcThread, worker } = world()
  const a = rpcThread()
  const c = worker()
  const stuck = a.offload(call(1), HEAD, neverAborted)
  await clock.advance(CALL_TIME_MS + OVERRUN_MAX_MS - 1)
  assert.equal(c.killed, 0)
  await clock.advance(2)
  assert.equal(c.killed, 1)
  c.remove()
  const next = worker()
  next.finish()
  assert.equal((await stuck).kind, 'responded')
})

test('a full queue still accepts the next page of a started response', async () => {
  const { rpcThread, worker } = world()
  const a = rpcThread()
  const c = worker()
  for (let i = 0; i < QUEUE_LENGTH; i++) void a.offload(call(i), HEAD, new AbortController())
  const page = a.offload({ ...call(999, 'eth_getLogs'), paging: { from: {} as never } }, HEAD, {
    signal: neverAborted.signal,
    isAdmitted: true,
  })
  for (let i = 0; i < 3; i++) c.finish()
  assert.equal((await page).kind, 'responded')
})

test('a trace runs past the EVM timeout until another caller or method needs its worker', async () => {
  const others = [
    [2, 'debug_traceBlockByNumber'],
    [1, 'eth_call'],
  ] as const
  for (const [otherClient, otherMethod] of others) {
    const { clock, rpcThread, worker } = world()
    const { offload } = rpcThread()
    const one = worker()
    const send = (id: number, callerKey: number, method: string): void =>
      void offload(call(id, method), HEAD, { signal: neverAborted.signal, callerKey, timeoutMs: 30_000 })
    send(1, 1, 'debug_traceBlockByNumber')
    send(2, 1, 'debug_traceBlockByNumber')
    const { job, timeoutMs } = one.orders[0] as ComputeJob
    await clock.advance(3 * CALL_TIME_MS)
    assert.deepEqual([timeoutMs, one.cancelled.is(job), one.killed], [30_000, false, 0])
    send(3, otherClient, otherMethod)
    assert.equal(one.cancelled.is(job), true)
    await clock.advance(OVERRUN_MAX_MS)
    assert.equal(one.killed, 1)
  }
})

test('a trace keeps its worker for the EVM timeout while another caller waits', async () => {
  const { clock, rpcThread, worker } = world()
  const { offload } = rpcThread()
  const one = worker()
  for (const callerKey of [1, 2])
    void offload(call(1, 'trace_block'), HEAD, { signal: neverAborted.signal, callerKey, timeoutMs: 30_000 })
  const { job } = one.orders[0] as ComputeJob
  await clock.advance(CALL_TIME_MS - 1)
  assert.equal(one.cancelled.is(job), false)
  await clock.advance(1)
  assert.equal(one.cancelled.is(job), true)
})

test('the pool grows up to its limit while all workers stay busy, and an extra worker stops when it is idle', async () => {
  const { clock, rpcThread, worker, requested } = world(2)
  const { offload } = rpcThread()
  const first = worker()
  void offload(call(0), HEAD, neverAborted)
  await clock.advance(GROW_AFTER_MS - 1)
  first.finish()
  await clock.advance(GROW_AFTER_MS)
  assert.equal(requested.length, 0)
  for (let i = 1; i <= 5; i++) void offload(call(i), HEAD, neverAborted)
  await clock.advance(10 * GROW_AFTER_MS)
  assert.equal(requested.length, 2)
  let stopped = 0
  const extras = requested.map(() => worker(() => stopped++))
  assert.deepEqual(
    extras.map((extra) => extra.ids()),
    [['2'], ['3']],
  )
  for (const one of [...extras, first, ...extras]) one.finish()
  await clock.advance(IDLE_MS_MAX - 1)
  assert.equal(stopped, 0)
  await clock.advance(1)
  assert.equal(stopped, 2)
})

test('a pool for many cores at most doubles at a time', async () => {
  const { clock, rpcThread, worker, requested } = world(63)
  const { offload } = rpcThread()
  const workers = [worker()]
  for (let i = 0; i < 200; i++) void offload(call(i), HEAD, new AbortController())
  const sizes: number[] = []
  while (workers.length < 64) {
    await clock.advance(2 * GROW_AFTER_MS)
    sizes.push(1 + requested.length)
    while (workers.length <= requested.length) workers.push(worker(() => {}))
  }
  assert.deepEqual(sizes, [3, 6, 12, 24, 48, 64])
})

test('a trace past the EVM timeout is stopped for another caller only if no further worker can start', async () => {
  const { clock, rpcThread, worker, requested } = world(1)
  const { offload } = rpcThread()
  const one = worker()
  for (const callerKey of [1, 2])
    void offload(call(1, 'trace_block'), HEAD, { signal: neverAborted.signal, callerKey, timeoutMs: 30_000 })
  const { job } = one.orders[0] as ComputeJob
  await clock.advance(2 * CALL_TIME_MS)
  assert.equal(one.cancelled.is(job), false)
  requested[0]?.reject(new Error('out of memory'))
  await clock.advance(10 * GROW_AFTER_MS)
  assert.deepEqual([one.cancelled.is(job), requested.length], [true, 1])
})

/** A trace of block 1, or of its transaction at `index`. */
function trace(index?: number, key = 'a', transactionCount = 2): HeavyCall {
  const use = index === undefined ? 'block' : 'transaction'
  const tracing = { method: 'block', options: [] }
  return { ...call(0, use), traces: { blocks: [{ number: 1, key }], tracing, use, index, transactionCount } }
}

async function resultsOf(outcomes: readonly Promise<OffloadOutcome>[]): Promise<string[]> {
  return (await Promise.all(outcomes)).map((outcome) => {
    if (outcome.kind !== 'responded') return outcome.kind
    const { item } = outcome
    return item.kind === 'encoded'
      ? fromUtf8(joinParts(item.parts.slice(1, 2)))
      : (item as { json: string }).json
  })
}

test('concurrent traces of a block and its transactions share one run, on any number of threads', async () => {
  const { rpcThread, worker } = world()
  const first = worker()
  const second = worker()
  const outcomes = [undefined, undefined, 0, 1].map((index) =>
    rpcThread().offload(trace(index), HEAD, neverAborted),
  )
  first.finishBlock()
  outcomes.push(rpcThread().offload(trace(1), HEAD, neverAborted))
  assert.deepEqual(await resultsOf(outcomes), ['[1,2]', '[1,2]', '1', '2', '2'])
  assert.deepEqual([first.methods(), second.methods()], [['block'], []])
})

test('a burst of hits copies a bounded number of bytes, and the other calls wait for a worker', async () => {
  const { clock, rpcThread, worker } = world()
  const { offload } = rpcThread()
  const one = worker()
  let served = 0
  for (let i = 0; i < 1_000; i++) void offload(trace(), HEAD, new AbortController()).then(() => served++)
  one.finishBlock(' '.repeat(200_000))
  await clock.advance(1_000)
  assert.ok(served > 300 && served < 400, `${served} were served`)
})

test('in a block of two transactions, the first trace of one runs alone, and the second traces the block', async () => {
  const { rpcThread, worker } = world()
  const { offload } = rpcThread()
  const one = worker()
  const outcomes = [0, 1, 0].map((index) => offload(trace(index), HEAD, neverAborted))
  one.finish('alone')
  one.finishBlock()
  assert.deepEqual(await resultsOf(outcomes), ['alone', '2', '1'])
  assert.deepEqual(one.methods(), ['transaction', 'block'])
})

const TRACED_ALONE = {
  'in order': [0, 1, 2],
  'at random': [17, 0, 33, 9, 1, 25, 17, 38, 4, 21],
}
for (const [order, indexes] of Object.entries(TRACED_ALONE))
  test(`a block of 40 transactions is traced after ${indexes.length} of them have been requested ${order}`, () => {
    const { rpcThread, worker } = world()
    const { offload } = rpcThread()
    const one = worker()
    for (const index of indexes) {
      void offload(trace(index, 'a', 40), HEAD, neverAborted)
      one.finish('alone')
    }
    void offload(trace(3, 'a', 40), HEAD, neverAborted)
    assert.deepEqual(one.methods(), [...indexes.map(() => 'transaction'), 'block'])
  })

const FAILED_FILLS: Record<string, (one: ReturnType<ReturnType<typeof world>['worker']>) => void> = {
  fails: (one) => one.finish('an error'),
  'is too large': (one) => one.finishBlock(' '.repeat(1e6)),
}
for (const [what, end] of Object.entries(FAILED_FILLS))
  test(`if the trace of their block ${what}, transactions are traced one by one for a while`, async () => {
    const { clock, rpcThread, worker } = world()
    const { offload } = rpcThread()
    const one = worker()
    const outcomes = [0, 1, 0].map((index) => offload(trace(index), HEAD, neverAborted))
    one.finish('own')
    end(one)
    one.finish('own')
    one.finish('own')
    assert.deepEqual(await resultsOf(outcomes), ['own', 'own', 'own'])
    assert.deepEqual(one.methods(), ['transaction', 'block', 'transaction', 'transaction'])
    await clock.advance(RETRY_AFTER_MS)
    void offload(trace(0), HEAD, neverAborted)
    assert.equal(one.methods().at(-1), 'block')
  })

test("a trace does not wait for another caller's that is still queued, cancelled or slow", async () => {
  const { clock, rpcThread, worker } = world()
  const { offload } = rpcThread()
  const one = worker()
  const as = (callerKey: number, { signal } = neverAborted) => ({ signal, callerKey, timeoutMs: 4_000 })
  for (const key of ['x', 'y', 'z', 'a']) void offload(trace(undefined, key), HEAD, as(1))
  const cancelled = new AbortController()
  void offload(trace(), HEAD, as(2, cancelled))
  one.finishBlock()
  one.finishBlock()
  assert.equal(one.orders.at(-1)?.callerKey, 2)

  const other = worker()
  other.finishBlock()
  cancelled.abort()
  one.finish('aborted')
  assert.deepEqual([one.orders.at(-1)?.callerKey, one.orders.at(-1)?.fill?.isInternal], [1, false])

  const follower = offload(trace(), HEAD, as(3))
  await clock.advance(1_999)
  assert.equal(other.orders.length, 1)
  await clock.advance(1)
  other.finish('own')
  assert.deepEqual(await resultsOf([follower]), ['own'])
})
