/**
 * Checks that no call blocks its RPC thread. The clock advances only when a row is read, so a loop that fails
 * to call `pace` runs to completion and the test detects it.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { bigintTo, toHex, utf8 } from '#lib/bytes.ts'
import { silent } from '#io/logger.ts'
import { createMeterRegistry } from '#telemetry/metrics/meter-registry.ts'
import type { KeyValue, ReadTx } from '#io/storage/key-value.ts'
import { createVirtualClock } from '#io/testing/virtual-clock.ts'
import type { METHODS } from '#rpc/method-table.ts'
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
import { createRpcHandler } from '#replica/rpc/batch/rpc-handler.ts'
import { SHARED_STATUS_BYTES, createSharedStatus } from '#store/progress/shared-status.ts'
import { SEEKS_MAX } from '#replica/rpc/view/rpc-context.ts'
import { INLINE_CALL_MS_MAX, PAUSE_MS_MAX } from '#replica/rpc/batch/batch-execution.ts'

const ROW_MS = 0.05
const PAUSE_MS = 10
/**
 * A call's time limit, plus its longest and its current loop iteration: one block, proof or index chunk each.
 */
const HELD_MS_MAX = INLINE_CALL_MS_MAX + 4
const BLOCKS = 100
const INDEXED = 50
const LOGS = 30

const who = toHex(ADDRESSES[8] as Uint8Array)
const old = `0x${(FIRST + 2).toString(16)}`
const slots = Array.from({ length: 1_000 }, (_, i) => toHex(bigintTo(BigInt(i), 32)))
/** A contract that reads storage slots in an endless loop. */
const contract = toHex(ADDRESSES[20] as Uint8Array)
const readsOn = [{ to: contract }, 'latest', { [contract]: { code: '0x5f5b805450600101600156' } }]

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
  eth_fillTransaction: [[{ to: who, nonce: '0x0' }]],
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
    ['0x20', 'latest', [10, 50]],
    ['0x20', 'latest', []],
  ],
  eth_getLogs: [
    [{ fromBlock: old, toBlock: 'latest' }],
    [{ fromBlock: old, toBlock: 'latest', address: who }],
    [{ fromBlock: old, toBlock: 'latest', topics: [[slots[1], slots[2]]] }],
  ],
  drover_getLogs: [[{ fromBlock: old }], [{ fromBlock: old, address: who }]],
} satisfies Record<Growing, readonly (readonly unknown[])[]>
const LARGE_BLOCK = { eth_getBlockReceipts: [[old]], debug_getRawReceipts: [[old]] }

/** A store whose row reads advance the returned clock. */
function slowStore() {
  let nowMs = 0
  let row = 0
  let pausedRows: readonly number[] = []
  /** The thread is preempted at these rows, counted from now. Repeating a row lengthens its pause. */
  const pauseAtRows = (...rows: number[]) => void (pausedRows = rows.map((one) => row + one))
  const slow = <A extends unknown[], T>(read: (...args: A) => T): ((...args: A) => T) => {
    return (...args) => {
      row++
      nowMs += PAUSE_MS * pausedRows.filter((paused) => paused === row).length || ROW_MS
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
      { who: 8, balance: i, slots: SLOTS.map((_, slot) => [slot, 1 + ((i + slot) % 3)]) },
    ])
    const log = {
      address: ADDRESSES[8] as Uint8Array,
      topics: [bigintTo(BigInt(i % 3), 32)],
      data: new Uint8Array(3),
    }
    const logs = Array.from({ length: LOGS }, () => Array.from({ length: 3 }, () => log))
    store.commit((writer) =>
      writer.apply(builder.next({ ...difference(world, next), stateRoot: rootOf(next), logs })),
    )
    if (i === INDEXED) store.commit((writer) => void writer.index(1e9))
    world = next
  }
  return {
    store,
    pauseAtRows,
    config: builder.genesis.config,
    clock: { ...createVirtualClock(), nowMs: () => nowMs },
  }
}

const { store, pauseAtRows, config, clock } = slowStore()

/**
 * Measures how long a call blocks the RPC thread before it is offloaded. Undefined if it is not offloaded.
 */
async function heldMsOf(
  method: string,
  params: readonly unknown[],
  from = store,
): Promise<number | undefined> {
  store.commit(() => {}) // so that no read is cached
  const sharedStatus = createSharedStatus(new SharedArrayBuffer(SHARED_STATUS_BYTES))
  sharedStatus.setReady()
  let heldMs: number | undefined
  const handler = createRpcHandler(
    { clientVersion: '', serve: 'eager', callGasMax: 50_000_000, callTimeMaxMs: 5_000, cacheBytes: 1e6 },
    {
      store: from,
      sharedStatus,
      config,
      clock,
      log: silent,
      meter: createMeterRegistry(),
      onceChanged: () => () => {},
      offload: async () => {
        heldMs = clock.nowMs() - startMs
        return { kind: 'failed' }
      },
    },
  )
  const body = utf8(JSON.stringify({ jsonrpc: '2.0', id: 1, method, params }))
  const startMs = clock.nowMs()
  await handler.handle(body, { signal: new AbortController().signal })
  handler.releaseIdleSnapshot()
  return heldMs
}

for (const [method, cases] of Object.entries({ ...HEAVY, ...LARGE_BLOCK }))
  test(`${method} is offloaded before it blocks the RPC thread`, async () => {
    for (const params of cases) {
      const heldMs = await heldMsOf(method, params)
      assert.ok(heldMs !== undefined, 'the call ran to completion on the RPC thread')
      assert.ok(heldMs <= HELD_MS_MAX, `it held its thread for ${heldMs} ms`)
    }
  })

test('a light call tolerates one preemption, but is offloaded after two', async () => {
  const light = [{ [who]: slots.slice(0, 10) }, old]
  pauseAtRows(5)
  assert.equal(await heldMsOf('eth_getStorageValues', light), undefined)
  pauseAtRows(5, 9)
  assert.notEqual(await heldMsOf('eth_getStorageValues', light), undefined)
})

test('a light call is offloaded after one preemption that exceeds the limit', async () => {
  const pauses = Math.ceil(PAUSE_MS_MAX / PAUSE_MS) + 1
  pauseAtRows(...Array<number>(pauses).fill(5))
  assert.notEqual(await heldMsOf('eth_getStorageValues', [{ [who]: slots.slice(0, 10) }, old]), undefined)
})

test('a single-key read is offloaded if it may search a long state history', async () => {
  const seeksAt = (): number => SEEKS_MAX + 1
  const archive = { ...store, snapshot: () => ({ ...store.snapshot(), seeksAt }) }
  assert.equal(await heldMsOf('eth_getBalance', [who, old]), undefined)
  assert.ok(((await heldMsOf('eth_getBalance', [who, old], archive)) ?? assert.fail()) <= HELD_MS_MAX)
})

test('a call that needs a missing trie is forwarded from the RPC thread, regardless of history length', async () => {
  const seeksAt = (): number => SEEKS_MAX + 1
  const noTrie = { seeksAt, proofsAt: () => undefined, trieRows: () => undefined }
  const archive = { ...store, snapshot: () => ({ ...store.snapshot(), ...noTrie }) }
  assert.equal(await heldMsOf('eth_getProof', [who, [], old], archive), undefined)
  assert.equal(await heldMsOf('eth_simulateV1', [{ blockStateCalls: [{}] }, old], archive), undefined)
})
