/** Serves requests from a store with drawn cold pages, and compares them with the same store in memory. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import '#test/support/wasm.ts'
import type { ChannelMessage } from '#base/io/channel.ts'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { encodeFrame } from '#cluster/feed/codec/frame.ts'
import { retainRemoved } from '#store/progress/removed-blocks.ts'
import { silent } from '#base/io/logger.ts'
import { mailboxPair } from '#base/io/testing/mailbox-pair.ts'
import { LOADS_MAX, MISSES_MAX, TRIALS_MAX } from '#base/io/storage/page-cache.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { bigintTo, fromHex, fromUtf8, type Hex, joinParts, toHex, utf8 } from '#base/lib/bytes.ts'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import {
  CANCELLED_BYTES,
  type ComputeJob,
  type ComputeJobResult,
  createCancelFlag,
} from '#replica/rpc/compute/compute-messages.ts'
import { createComputeQueue } from '#replica/rpc/compute/compute-queue.ts'
import { startComputeWorker } from '#replica/rpc/compute/compute-worker.ts'
import { createOffload } from '#replica/rpc/compute/offload.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'
import { openStore } from '#store/open-store.ts'
import { createSharedStatus, SHARED_STATUS_BYTES } from '#store/progress/shared-status.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { ColdDisk } from '#test/support/cold-disk.ts'
import { dropInstances } from '#ethereum/revm/evm.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import type { RequestContext } from './batch.ts'
import { createTestHandler } from '#replica/testing/test-handler.ts'

const OPTIONS = { ...REPLICA_DEFAULTS, clientVersion: 'test' }
const BLOCKS = 300
const SLOTS = 300
const HOLDERS = 40
const word = (n: number): Uint8Array => bigintTo(BigInt(n), 32)
const quantity = (n: number): Hex => `0x${n.toString(16)}`
const holder = (i: number): Uint8Array => makeAddress(0x1000 + i)

/** Each takes a count `n` as its calldata. Slot `i` of each holds `i + 1`. */
const CONTRACTS = {
  /** Returns the sum of slots 1 to n. */
  sum: '0x5f5f355b80548201915060019003806003575f5260205260206020f3',
  /** Follows n slots, each of which names the next. */
  list: '0x5f5f355b9054906001900380600357505f5260205ff3',
  /** Returns the total code size of holders 1 to n. */
  codes: '0x5f5f355b80611000013b8201915060019003806003575f5260205260206020f3',
  /** Counts down from slot n, so a guess makes it run out of gas. */
  countdown: '0x5f35545b600190038060035700',
}
type Contract = keyof typeof CONTRACTS
const NAMES = Object.keys(CONTRACTS) as Contract[]
const addressOf = (name: Contract): Uint8Array => makeAddress(0x100 + NAMES.indexOf(name))
const inputOf = (name: Contract, n: number) => ({ to: toHex(addressOf(name)), data: toHex(word(n)) })

const accounts = [
  ...NAMES.map((name) => ({ address: addressOf(name), code: fromHex(CONTRACTS[name] as Hex) })),
  ...Array.from({ length: HOLDERS + 1 }, (_, i) => ({ address: holder(i), code: new Uint8Array(i + 1) })),
]
const chain = createChainBuilder({
  accounts: accounts.map(({ address, code }, i) => ({
    address,
    after: { nonce: 1n, balance: BigInt(i), codeHash: keccak256(code) },
  })),
  codes: accounts.map(({ code }) => ({ hash: keccak256(code), code })),
  slots: NAMES.flatMap((name) =>
    Array.from({ length: SLOTS }, (_, i) => ({ address: addressOf(name), key: word(i), value: word(i + 1) })),
  ),
})
const frames = Array.from({ length: BLOCKS }, (_, i) =>
  chain.next({
    slots: [{ address: addressOf('sum'), key: word(200 + (i % 7)), value: word(i + 1) }],
    logs: [0, 1].map((j) => [{ address: holder((i + j) % 8), topics: [word(j)], data: word(i) }]),
  }),
)
const kv = memoryKeyValue()
const writer = openStore(kv, { compress: stored })
writer.initialise(chain.identity, chain.genesis)
const removed = chain.next({ slots: [{ address: addressOf('sum'), key: word(1), value: word(77) }] })
writer.commit((store) => {
  for (const frame of frames) store.apply(frame)
  store.index(Number.POSITIVE_INFINITY)
})
writer.commit((store) => store.apply(removed))
const sequence = writer.commit((store) =>
  retainRemoved(store, removed.block.header, encodeFrame(store.undo(), stored)),
)

type Call = readonly [method: string, ...params: unknown[]]
const call = (name: Contract, n: number): Call => ['eth_call', inputOf(name, n), 'latest']

function drawCall(random: Prng): Call {
  const number = random.between(1, BLOCKS)
  const block = random.pick(['latest', quantity(number)])
  const input = inputOf(random.pick(NAMES), random.pick([1, 3, 40, 250]))
  const account = toHex(holder(random.between(0, 8)))
  const hash = toHex(random.pick(frames[number - 1]?.block.transactions ?? []).hash)
  return random.pick<Call>([
    [random.pick(['eth_call', 'eth_estimateGas', 'eth_createAccessList']), input, block],
    ['eth_call', input, block],
    ['debug_traceCall', input, block, { tracer: random.pick(['callTracer', 'prestateTracer']) }],
    ['trace_call', input, ['trace', 'stateDiff'], block],
    [random.pick(['eth_getBalance', 'eth_getTransactionCount', 'eth_getCode']), account, block],
    ['eth_getStorageAt', input.to, quantity(number), block],
    [random.pick(['eth_getTransactionReceipt', 'eth_getTransactionByHash']), hash],
    ['eth_getBlockByNumber', block, random.chance(0.5)],
    ['eth_getBlockReceipts', block],
    ['eth_feeHistory', '0x28', block, [50]],
    ['eth_getLogs', { fromBlock: quantity(number), ...(random.chance(0.7) && { address: account }) }],
  ])
}

/** A replica with empty caches. Its clock advances at each reading, so that long calls run in several slices. */
function replica({ hasComputeThread = true, sliceMs = 0.2 } = {}) {
  dropInstances()
  const disk = new ColdDisk()
  const mounted = disk.mount(kv)
  let readers = 0
  const read = () => {
    const tx = mounted.read()
    const { release } = tx
    readers++
    return Object.assign(tx, { release: () => (readers--, release()) })
  }
  const store = openStore({ ...mounted, read }, { compress: stored })
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  sharedStatus.setReady()
  sharedStatus.setSequence(sequence)
  const timers = createVirtualClock()
  const clock = { ...timers, nowMs: () => (disk.nowMs += 0.004) + timers.nowMs(), sleep: () => nextTurn() }
  const log = { ...silent, error: (...logged: unknown[]) => void errors.push(logged) }
  const errors: unknown[] = []
  const deps = { sharedStatus, config: chain.genesis.config, clock, log, meter: createMeterRegistry() }
  const queue = createComputeQueue(OPTIONS, {
    ...deps,
    clock: timers,
    onWorkers: sharedStatus.setComputeThreads,
  })
  const [box, workerEnd] = mailboxPair<ComputeJob, ComputeJobResult>()
  const cancelled = createCancelFlag(new SharedArrayBuffer(CANCELLED_BYTES))
  queue.addWorker({ box, cancelled, kill: () => assert.fail() })
  startComputeWorker(OPTIONS, { ...deps, openStore: () => store, cancelled, queue: workerEnd })
  const [ours, theirs] = mailboxPair<ChannelMessage>()
  queue.addRpcThread(ours)
  const handler = createTestHandler(OPTIONS, {
    ...deps,
    store,
    offload: hasComputeThread ? createOffload(theirs) : undefined,
    nextTurn: setImmediate,
    sliceMs,
  })
  const send = async (calls: readonly Call[], caller: Partial<RequestContext> = {}): Promise<string[]> => {
    const body = calls.map(([method, ...params], id) => ({ jsonrpc: '2.0', id, method, params }))
    const { signal } = new AbortController()
    const response = await handler.handle(utf8(JSON.stringify(body)), { signal, ...caller })
    assert.ok('items' in response)
    assert.deepEqual(errors, [])
    return response.items.map((item) => {
      if ('json' in item) return item.json
      return 'parts' in item ? fromUtf8(joinParts(item.parts)) : assert.fail(item.kind)
    })
  }
  return { disk, send, timers, meter: deps.meter, readers: () => readers }
}

const STATE = ['accounts', 'storage', 'code'] as const

test('drawn requests on drawn cold pages get the warm responses, and leave no guess in a cache', async () => {
  let loads = 0
  for (let seed = 0; seed < 24; seed++) {
    const random = createPrng(seed)
    const batches = [1, 1, 3, 8].map((length) => Array.from({ length }, () => drawCall(random)))
    const warm = replica()
    const expected = await Promise.all(batches.map((calls) => warm.send(calls)))
    for (const text of expected.flat()) assert.match(text, /^[^{]*\{[^{]*"result":[^n]/)
    const { disk, send, readers } = replica({ hasComputeThread: seed % 4 > 0 })
    disk.evict(random, random.pick([0.05, 0.5, 1]))
    for (const pass of ['cold', 'cached'])
      assert.deepEqual(
        await Promise.all(batches.map((calls) => send(calls))),
        expected,
        `seed ${seed}, ${pass}`,
      )
    assert.equal(readers(), 1, 'only the shared view stays open')
    loads += disk.counts.loads
  }
  assert.ok(loads > 3_000)
})

const balances = Array.from(
  { length: HOLDERS },
  (_, i): Call => ['eth_getBalance', toHex(holder(i)), 'latest'],
)
for (const [name, requests, tables] of [
  ['separate requests', balances.map((one) => [one]), STATE],
  ['a batch', [balances], STATE],
  ['a call', [[call('sum', 60)]], STATE],
  ['the code of a call', [[call('codes', HOLDERS)]], STATE],
  ['an estimate', [[['eth_estimateGas', inputOf('sum', 60)]]], STATE],
  ['a traced call', [[['debug_traceCall', inputOf('sum', 60), 'latest', { tracer: 'callTracer' }]]], STATE],
  ['a fee history', [[['eth_feeHistory', '0x40', 'latest', []]]], ['headers']],
  ['a log search', [[['eth_getLogs', { fromBlock: '0x1', address: toHex(holder(1)) }]]], ['logs', 'headers']],
] as const)
  test(`the cold reads of ${name} overlap, and none blocks`, async () => {
    const { disk, send } = replica()
    disk.evict(createPrng(1), 1, tables)
    await Promise.all(requests.map((calls) => send(calls)))
    const { loads, rounds, blockingReads } = disk.counts
    assert.ok(loads >= HOLDERS && rounds <= loads / 8 && blockingReads === 0, JSON.stringify(disk.counts))
  })

test('cold reads overlap at a head that a reorg has removed', async () => {
  const first = refOf(frames[0]?.block.header ?? assert.fail())
  const head = { position: 0, head: refOf(removed.block.header), safe: first, finalized: first }
  const calls = [call('sum', 60), ...balances]
  // A longer call is left to the gateway, which repeats it at the new head.
  const inOneSlice = { sliceMs: 10 }
  const expected = await replica(inOneSlice).send(calls, { head })
  assert.notDeepEqual(expected, await replica().send(calls))
  const { disk, send } = replica(inOneSlice)
  disk.evict(createPrng(1), 1, STATE)
  assert.deepEqual(await send(calls, { head }), expected)
  assert.ok(disk.counts.loads > 100 && disk.counts.blockingReads === 0, JSON.stringify(disk.counts))
  assert.match((await send([call('list', 100)], { head })).join(), /0064"/)
})

test('reads that depend on each other block after a bounded number of trials, which is counted', async () => {
  const { disk, send, meter } = replica({ hasComputeThread: false })
  disk.evict(createPrng(1), 1, STATE)
  assert.match((await send([call('list', 100)])).join(), /0064"/)
  assert.ok(disk.counts.rounds <= TRIALS_MAX && disk.counts.blockingReads > 0)
  assert.match(meter.render(), /discarded_trials_total\{next="blocking"\} 1\n/)
})

test('a guess that leads into a long loop is abandoned, and its caller pays for discarded trials', async () => {
  const { disk, send } = replica()
  disk.evict(createPrng(1), 1, ['storage'])
  await send([call('countdown', 1)])
  assert.ok(disk.nowMs > 2 && disk.nowMs < 4, `${disk.nowMs} ms`)
  let units = 0
  await send(
    [2, 3, 4, 5, 6].map((n) => call('countdown', n)),
    { onFetch: (more) => (units += more) },
  )
  assert.ok(units > 0)
})

test('a stalled disk delays no warm request, and a cold one only until its deadline', async () => {
  const { disk, send, timers } = replica()
  disk.evict(createPrng(1), 1, ['storage'])
  disk.isStalled = true
  const cold = send([call('sum', 5)], { untilMs: 1_000 })
  assert.match((await send(balances.slice(0, 1))).join(), /"result"/)
  await timers.advance(1_000)
  assert.match((await cold).join(), /timed out/)
})

test('a prefetch that is aborted stops waiting, and starts no further reads', () => {
  const { pageCache, counts } = new ColdDisk()
  pageCache.isAborted = () => counts.rounds > 1
  const offsets = Array.from({ length: 20_000 }, (_, i) => i)
  pageCache.prefetch(offsets, (offset) => pageCache.miss([{ file: 0, offset, length: 1 }]))
  pageCache.collect('wait')
  assert.deepEqual([counts.loads, pageCache.isLoading(0)], [3 * LOADS_MAX, false])
})

test('callers take turns at the disk, and the reads of one that has left are dropped', async () => {
  const { disk, send } = replica()
  disk.evict(createPrng(1), 1, ['storage'])
  disk.isStalled = true
  const leave = new AbortController()
  const flood = send([call('sum', 4 * MISSES_MAX)], { callerKey: 1, signal: leave.signal })
  for (let i = 0; i < 50; i++) await nextTurn()
  const other = send([call('list', 1)], { callerKey: 2 })
  disk.finish()
  leave.abort()
  await assert.rejects(flood)
  disk.finish()
  assert.match((await other).join(), /0001"/)
  assert.deepEqual([disk.counts.loads, disk.counts.inFlightMax], [2 * LOADS_MAX, LOADS_MAX])
})
