import assert from 'node:assert/strict'
import test from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { FetchAccount, StateNeed } from '#replica/rpc/state-fetch/state-need.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import {
  CONCURRENT_FETCHES_MAX,
  createStateSupplierFactory,
  FETCH_ROUNDS_MAX,
  UNAIDED_ROUNDS_MAX,
} from './state-supplier.ts'
import { createStateFetcher } from '#replica/rpc/state-fetch/state-fetcher.ts'
import { openBaseStore } from '#store/base-state/base.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { silent } from '#base/io/logger.ts'

const block = '0x01' as BlockHash
const WITNESS: StateNeed = { of: 7, kind: 'witness', block }
const KEYS: StateNeed & { kind: 'keys' } = {
  of: 7,
  kind: 'keys',
  cold: { first: block, block, stateRoot: new Uint8Array(32), keys: [] },
}
const { signal } = new AbortController()

function rig(responses: Readonly<Record<string, unknown>> = {}, isDiskLow = () => false) {
  const requested: string[] = []
  const clock = createVirtualClock()
  const request = async (method: string) => {
    requested.push(method)
    return responses[method]
  }
  const fetcher = createStateFetcher({
    request,
    log: silent,
    kept: { add() {} },
    base: openBaseStore(memoryKeyValue()),
  })
  const open = createStateSupplierFactory({ request, clock, fetcher, isDiskLow })
  return { requested, clock, begin: (account: FetchAccount = { callerKey: 1, fetches: 0 }) => open(account) }
}

test('concurrent traces of one block share one witness request', async () => {
  const { requested, begin } = rig({ debug_executionWitness: 'nodes' })
  for (const supplied of await Promise.all(Array.from({ length: 10 }, () => begin()(WITNESS, signal))))
    assert.deepEqual(supplied, { of: 7, kind: 'witness', json: 'nodes' })
  assert.equal(requested.length, 1)
})

test('without a witness, the supplier returns the oldest state that the node reports', async () => {
  const { begin } = rig({ eth_capabilities: { state: { oldestBlock: '0x9' } } })
  assert.deepEqual(await begin()(WITNESS, signal), { of: 7, kind: 'noWitness', oldestState: 9 })
  assert.deepEqual(await rig().begin()(WITNESS, signal), { of: 7, kind: 'nothing' })
})

test('the supplier gives up after its round limit, after its timeout, or on abort', async () => {
  const { requested, begin, clock } = rig()
  const eager = begin()
  const slow = begin()
  for (let i = 0; i < FETCH_ROUNDS_MAX; i++) assert.ok(await eager(KEYS, signal))
  assert.equal(await eager(KEYS, signal), undefined)
  await clock.advance(replicaRpcLimits.traceStateFetchTimeoutMs.value + 1)
  assert.equal(await slow(WITNESS, signal), undefined)
  assert.equal(await begin()(WITNESS, AbortSignal.abort()), undefined)
  assert.deepEqual(requested, [])
})

test('a call that the node cannot trace at its block is traced at the head, and may fetch more single keys', async () => {
  const { requested, begin } = rig()
  const supply = begin()
  await supply({ of: 7, kind: 'prestates', calls: [[{}, { blockHash: block }]] }, signal)
  assert.deepEqual(requested, ['debug_traceCall', 'debug_traceCall'])
  for (let i = 0; i < UNAIDED_ROUNDS_MAX; i++) assert.ok(await supply(KEYS, signal))
  assert.equal(await supply(KEYS, signal), undefined)
})

test('a stalled witness request does not delay other traces below the concurrency limit', async () => {
  const { begin } = rig({ debug_executionWitness: new Promise(() => {}) })
  void begin()(WITNESS, signal)
  for (let i = 0; i < 2 * CONCURRENT_FETCHES_MAX; i++) assert.ok(await begin()(KEYS, signal))
})

test('each block of a range has its own time for the responses of the node', async () => {
  const { requested, begin, clock } = rig()
  const supply = begin()
  for (let of = 1; of <= 5; of++) {
    assert.ok(await supply({ of, kind: 'responses', calls: [['debug_traceBlockByHash', [block]]] }, signal))
    await clock.advance(replicaRpcLimits.traceStateFetchTimeoutMs.value / 2)
  }
  assert.equal(requested.length, 5)
})

test('the fetches of one call stay within its budget, and a round that exceeds it is not begun', async () => {
  const max = replicaRpcLimits.stateFetchesMax.value
  const hex = (i: number) => `0x${i.toString(16).padStart(40, '0')}` as const
  const many = <T>(length: number, make: (i: number) => T) => Array.from({ length }, (_, i) => make(i))
  const calls = (of: number, count: number): StateNeed => ({
    of,
    kind: 'responses',
    calls: many(count, (i) => ['eth_getCode', [hex(i)]]),
  })
  const { requested, begin } = rig()
  for (const keys of [
    many(max + 1, (i) => ({ kind: 'account', address: hex(i) }) as const),
    many(16 * max, (i) => ({ kind: 'slot', address: hex(0), slot: hex(i) }) as const),
  ])
    assert.equal(await begin()({ ...KEYS, cold: { ...KEYS.cold, keys } }, signal), undefined)
  assert.equal(await begin()(calls(1, max + 1), signal), undefined)
  assert.equal(requested.length, 0)
  const account = { callerKey: 1, fetches: 0 }
  const supply = begin(account)
  assert.ok(await supply(calls(1, max), signal))
  assert.equal(await supply(calls(1, 1), signal), undefined)
  for (let number = 2; number < 100; number++) await supply(calls(number, max), signal)
  assert.deepEqual([requested.length, account.fetches], [16 * max, 16 * max])
})

test('fetches name their caller, and end when a node is lost during one', async () => {
  const callers: unknown[] = []
  let isLost = false
  const account = { callerKey: 9, fetches: 0, onLost: () => void (isLost = true), hasLostNode: () => isLost }
  const supply = createStateSupplierFactory({
    request: async (_method, _params, options) => (callers.push(options?.callerKey), options?.onLost?.()),
    clock: createVirtualClock(),
    fetcher: { store: () => true, fetch: async () => true },
  })(account)
  assert.equal(
    await supply(
      {
        of: 'calls',
        kind: 'prestates',
        calls: [
          [{}, block],
          [{}, block],
        ],
      },
      signal,
    ),
    undefined,
  )
  assert.deepEqual([callers, isLost], [[9], true])
})

test('below the disk floor, the supplier requests only what it need not store', async () => {
  const { requested, begin } = rig({}, () => true)
  const prestates: StateNeed = { of: 7, kind: 'prestates', calls: [[{}, { blockHash: block }]] }
  for (const need of [WITNESS, KEYS, prestates]) assert.equal(await begin()(need, signal), undefined)
  assert.ok(await begin()({ of: 7, kind: 'responses', calls: [['eth_getCode', []]] }, signal))
  assert.deepEqual(requested, ['eth_getCode'])
})
