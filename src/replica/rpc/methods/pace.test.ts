/**
 * Checks, for each method whose work can grow, that a long call neither blocks its RPC thread nor does its work
 * twice. Work is counted in reads of rows and of state, and only these advance the clock.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { bigintTo, fromUtf8, joinParts, toHex, utf8 } from '#base/lib/bytes.ts'
import type { StateView } from '#ethereum/chain/state-view.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import type { KeyValue, ReadTx } from '#base/io/storage/key-value.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { METHODS } from '#ethereum/rpc/methods/method-table.ts'
import { openStore } from '#store/open-store.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import {
  ADDRESSES,
  after,
  difference,
  FIRST,
  genesisWorld,
  rootOf,
  SLOTS,
  worldBuilder,
} from '#store/testing/trie-world.ts'
import { createTestHandler } from '#replica/testing/test-handler.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { SEEKS_MAX } from '#replica/rpc/view/rpc-context.ts'
import { SCAN_TURN_MS } from '#replica/rpc/batch/batch-context.ts'
import { mailboxPair } from '#base/io/testing/mailbox-pair.ts'
import { withView, type Store } from '#store/store.ts'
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
import type { ChannelMessage } from '#base/io/channel.ts'

const OPTIONS = {
  ...REPLICA_DEFAULTS,
  clientVersion: '',
  callGasMax: 5_000_000,
  callTimeMaxMs: 5_000,
  cacheBytes: 1e6,
} as const
const ROW_MS = 0.01
/** The longest turn, plus its longest and its last step: a block, a proof, an index chunk, or the state reads between two polls of the EVM. */
const HELD_MS_MAX = SCAN_TURN_MS + 3
/** Less than a turn. On another thread a call reads its header again, and a search the index around its position. */
const SETUP_ROWS_MAX = (0.75 * SCAN_TURN_MS) / ROW_MS
const BLOCKS = 100
const INDEXED = 50
const LOGS = 30
/** This block has 15 times as many transactions, and more logs than an RPC thread encodes at once. */
const LARGE = 60

const who = toHex(ADDRESSES[8] as Uint8Array)
const old = `0x${(FIRST + 2).toString(16)}`
const large = `0x${(FIRST + LARGE).toString(16)}`
const slots = Array.from({ length: 1_000 }, (_, i) => toHex(bigintTo(BigInt(i), 32)))
/** A contract that reads 768 storage slots. */
const contract = toHex(ADDRESSES[20] as Uint8Array)
const readsOn = [
  { to: contract, gas: '0x1e8480' },
  'latest',
  { [contract]: { code: '0x6103005b805450600190038060035700' } },
]

type Growing = {
  [M in keyof typeof METHODS]: (typeof METHODS)[M] extends { where: 'replica'; costClass: 'scan' } ? M : never
}[keyof typeof METHODS]

/**
 * Calls that are too heavy for an RPC thread. They cover every method whose work grows with its parameters,
 * and some that read a large block.
 */
const HEAVY = {
  eth_call: [readsOn],
  eth_estimateGas: [readsOn],
  eth_createAccessList: [readsOn],
  eth_simulateV1: [[{ blockStateCalls: [{ calls: [readsOn[0]], stateOverrides: readsOn[2] }] }]],
  eth_fillTransaction: [
    [{ from: who, data: '0x6103005b803150600190038060035700', nonce: '0x0', gasPrice: '0x77359400' }],
  ],
  eth_getStorageValues: [
    [{ [who]: slots }, 'latest'],
    [{ [who]: slots }, old],
  ],
  eth_getProof: [
    [who, slots, 'latest'],
    [who, slots, old],
  ],
  eth_gasPrice: [[]],
  eth_maxPriorityFeePerGas: [[]],
  eth_feeHistory: [
    ['0x64', 'latest', [10, 50]],
    ['0x64', 'latest', []],
  ],
  eth_getLogs: [
    [{ fromBlock: old, toBlock: 'latest' }],
    [{ fromBlock: old, toBlock: 'latest', address: who }],
    [{ fromBlock: old, toBlock: 'latest', topics: [[slots[1], slots[2]]] }],
    [{ fromBlock: old, toBlock: 'latest', topics: [slots] }],
    [{ fromBlock: large, toBlock: large }],
  ],
  drover_getLogs: [[{ fromBlock: old }], [{ fromBlock: old, address: who }]],
  drover_getStateChanges: [[{ fromBlock: old }], [{ fromBlock: old, address: who }]],
} satisfies Record<Growing, readonly (readonly unknown[])[]>
const OTHERS = {
  eth_getBlockReceipts: [[large]],
  debug_getRawReceipts: [[large]],
  debug_traceCall: [[readsOn[0], 'latest', { tracer: 'callTracer', stateOverrides: readsOn[2] }]],
}

/** A store whose row reads advance the returned clock. */
function slowStore() {
  let rows = 0
  const slow = <A extends unknown[], T>(read: (...args: A) => T): ((...args: A) => T) => {
    return (...args) => {
      rows++
      return read(...args)
    }
  }
  const kv = memoryKeyValue()
  const slowly: KeyValue = {
    ...kv,
    read(): ReadTx {
      const tx = kv.read()
      const { get, seek, seekBefore, next } = tx
      return {
        get: slow(get.bind(tx)),
        seek: slow(seek.bind(tx)),
        seekBefore: slow(seekBefore.bind(tx)),
        next: slow(next.bind(tx)),
        release: () => tx.release(),
      }
    },
  }
  const builder = worldBuilder()
  const store = openStore(slowly, { compress: stored, trie: true })
  store.initialise(builder.identity, builder.genesis)
  let world = genesisWorld
  for (let i = 1; i <= BLOCKS; i++) {
    const next = after(world, [
      { who: 8, balance: i * 1e16, slots: SLOTS.map((_, slot) => [slot, 1 + ((i + slot) % 3)]) },
    ])
    const log = {
      address: ADDRESSES[8] as Uint8Array,
      topics: [bigintTo(BigInt(i % 3), 32)],
      data: new Uint8Array(3),
    }
    const logs = Array.from({ length: i === LARGE ? 15 * LOGS : LOGS }, () =>
      Array.from({ length: 3 }, () => log),
    )
    store.commit((writer) =>
      writer.apply(builder.next({ ...difference(world, next), stateRoot: rootOf(next), logs })),
    )
    if (i === INDEXED) store.commit((writer) => void writer.index(1e9))
    world = next
  }
  return {
    /** Opens the store. Reads of state count too, because a cache could hide that they are repeated. */
    open(): Store {
      const opened = openStore(slowly, { compress: stored, trie: true })
      const view: Store['view'] = () => {
        const own = opened.view()
        const stateAt = (number: number): StateView => {
          const view = own.stateAt(number)
          const code = view.code.bind(view)
          const blockHash = view.blockHash.bind(view)
          return { account: slow(view.account.bind(view)), slot: slow(view.slot.bind(view)), code, blockHash }
        }
        return { ...own, stateAt }
      }
      return { ...opened, view }
    },
    rowsRead: () => rows,
    config: builder.genesis.config,
    clock: { ...createVirtualClock(), nowMs: () => rows * ROW_MS },
  }
}

const { open, rowsRead, config, clock } = slowStore()

/**
 * Sends one request to a replica. Returns the response, the rows read, and the longest time for which the RPC thread
 * was blocked.
 *
 * @param threads `one` runs each call at once and to its end, which gives the least number of rows
 */
async function measure(body: object, threads: 'one' | 'two', store: Store = open()) {
  store.commit(() => {}) // so that no read is cached
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  sharedStatus.setReady()
  sharedStatus.setSequence(withView(store, ({ sequence }) => sequence))
  const deps = { sharedStatus, config, clock, log: silent, meter: createMeterRegistry() }
  const queue = createComputeQueue(OPTIONS, deps)
  const [queueEnd, workerEnd] = mailboxPair<ComputeJob, ComputeJobResult>()
  const cancelled = createCancelFlag(new SharedArrayBuffer(CANCELLED_BYTES))
  queue.addWorker({ box: queueEnd, cancelled, kill: assert.fail })
  const workerStore = open()
  startComputeWorker(OPTIONS, { ...deps, openStore: () => workerStore, cancelled, queue: workerEnd })
  const [ours, theirs] = mailboxPair<ChannelMessage>()
  queue.addRpcThread(ours)
  const offload = createOffload(theirs)
  let heldMs = 0
  let offloaded = 0
  const onRpcThread = <T>(run: () => T): T => {
    const startMs = clock.nowMs()
    const result = run()
    heldMs = Math.max(heldMs, clock.nowMs() - startMs)
    return result
  }
  const handler = createTestHandler(OPTIONS, {
    ...deps,
    clock: { ...clock, sleep: async () => {} },
    store,
    nextTurn: (run) => queueMicrotask(() => onRpcThread(run)),
    ...(threads === 'one'
      ? { sliceMs: Infinity }
      : { offload: (...given) => (offloaded++, offload(...given)) }),
  })
  // Each thread loads the newest blocks' changes at its first read.
  for (const each of [store, workerStore])
    withView(each, (at) =>
      at.stateAt(at.heads.head.number).account(ADDRESSES[0] as Uint8Array, new Uint8Array(72)),
    )
  const before = rowsRead()
  const { signal } = new AbortController()
  const response = await onRpcThread(() => handler.handle(utf8(JSON.stringify(body)), { signal }))
  handler.releaseIdleView()
  assert.ok('items' in response)
  const texts = response.items.map((item) => {
    if ('json' in item) return item.json
    return 'parts' in item ? fromUtf8(joinParts(item.parts)) : item.kind
  })
  return { texts, rows: rowsRead() - before, heldMs, offloaded }
}

/** A batch, so that a large result is not paged. */
function batchOf(method: string, params: readonly unknown[]): object[] {
  return [{ jsonrpc: '2.0', id: 1, method, params }]
}

for (const [method, cases] of Object.entries({ ...HEAVY, ...OTHERS }))
  test(`${method} does its work once, and does not block the RPC thread`, async () => {
    for (const params of cases) {
      const body = batchOf(method, params)
      const least = await measure(body, 'one')
      const { texts, rows, heldMs } = await measure(body, 'two')
      assert.match(least.texts[0] ?? '', /^\{"jsonrpc":"2.0","id":1,"result"/)
      assert.ok(texts[0] === least.texts[0], 'the results are equal')
      assert.ok(rows <= least.rows + SETUP_ROWS_MAX, `it read ${rows} rows instead of ${least.rows}`)
      assert.ok(heldMs <= HELD_MS_MAX, `it held its thread for ${heldMs} ms`)
      // The gas price oracle reads a fixed number of blocks, once for each head.
      if (params.length > 0)
        assert.ok(
          least.heldMs > SCAN_TURN_MS || method === 'eth_feeHistory',
          `the example takes only ${least.heldMs} ms`,
        )
    }
  })

test('a single-key read is offloaded if it may search a long state history', async () => {
  const store = open()
  const archive = { ...store, view: () => ({ ...store.view(), seeksAt: () => SEEKS_MAX + 1 }) }
  const body = batchOf('eth_getBalance', [who, old])
  assert.equal((await measure(body, 'two')).offloaded, 0)
  assert.equal((await measure(body, 'two', archive)).offloaded, 1)
})

test('a call that needs a missing trie is forwarded from the RPC thread, regardless of history length', async () => {
  const store = open()
  const noTrie = { seeksAt: () => SEEKS_MAX + 1, proofsAt: () => undefined, trieRows: () => undefined }
  const archive = { ...store, view: () => ({ ...store.view(), ...noTrie }) }
  const body = [
    ...batchOf('eth_getProof', [who, [], old]),
    ...batchOf('eth_simulateV1', [{ blockStateCalls: [{}] }, old]),
  ]
  const { texts, offloaded } = await measure(body, 'two', archive)
  assert.deepEqual([texts, offloaded], [['forward', 'forward'], 0])
})
