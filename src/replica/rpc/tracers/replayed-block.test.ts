import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'
import { ACCOUNT_BYTES } from '#ethereum/chain/state-view.ts'
import { bigintFrom } from '#base/lib/bytes.ts'
import { unpaced } from '#base/lib/pace.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import { REPLICA_DEFAULTS } from '#replica/testing/defaults.ts'
import { createResultCache } from '#replica/rpc/view/result-cache.ts'
import type { RpcContext } from '#replica/rpc/view/rpc-context.ts'
import { openStore } from '#store/open-store.ts'
import { type Store, withView } from '#store/store.ts'
import { dumpRows } from '#store/testing/dump.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { replayOf } from './replayed-block.ts'

const TRANSACTIONS = 400
const PAYEE = makeAddress(0xc0)
const LOG = { address: PAYEE, topics: [], data: new Uint8Array() }
/** Each transaction raises a balance by 1,000. The list takes several rows. */
const BALANCES = Array.from({ length: TRANSACTIONS }, (_, i) =>
  [i + 1, 1_000 * (i + 1)].map(BigInt).map(rlpOf),
)
const LIST = encodeRlp([[PAYEE, [], [], BALANCES, [], []]])

function storeWithList() {
  const chain = createChainBuilder()
  const kv = memoryKeyValue()
  const store = openStore(kv, { compress: stored })
  store.initialise(chain.identity, chain.genesis)
  const frame = chain.next({ logs: BALANCES.map(() => [LOG, LOG]), accessList: LIST })
  const replay = (index: number) =>
    withView(store, (storeView) => {
      const { config } = chain.genesis
      const cache = createResultCache(1e6, createMeterRegistry())
      const context = { storeView, head: storeView.heads, config, cache, settings: REPLICA_DEFAULTS }
      const { view, ...started } = replayOf(context as unknown as RpcContext, 1, { index, pace: unpaced })

      const record = new Uint8Array(ACCOUNT_BYTES)
      view.account(PAYEE, record)
      return [started.startIndex, started.logsBefore, bigintFrom(record.subarray(8, 40))]
    })
  return { chain, kv, store, frame, replay }
}

const listOf = (store: Store) => withView(store, (view) => view.accessList(1))

test("the replay of a transaction starts at it, on the state from its block's access list", () => {
  const { store, frame, replay } = storeWithList()
  store.commit((writer) => writer.apply(frame))
  assert.deepEqual(replay(0), [0, 0, 0n])
  assert.deepEqual(replay(300), [300, 600, 300_000n])
  assert.deepEqual(replay(TRANSACTIONS + 5), [TRANSACTIONS, 2 * TRANSACTIONS, 400_000n])
})

test('the replay starts at the first transaction if the frame had no access list', () => {
  const { store, frame, replay } = storeWithList()
  const { accessList: _, ...withoutList } = frame
  store.commit((writer) => writer.apply(withoutList))
  assert.deepEqual(replay(300), [undefined, undefined, 0n])
})

test('an access list is removed with its block, and pruned with the state history', () => {
  const { chain, kv, store, frame } = storeWithList()
  store.commit((writer) => writer.apply(frame))
  assert.deepEqual(listOf(store), LIST)

  store.commit((writer) => assert.deepEqual(writer.undo().accessList, LIST))
  assert.deepEqual(dumpRows(kv).changes, [])

  store.commit((writer) => [frame, chain.next()].forEach((one) => writer.apply(one)))
  store.flushDiffLayers()
  store.commit((writer) => writer.pruneHistory(2, 1))
  assert.equal(listOf(store), undefined)
  store.commit((writer) => writer.pruneHistory(2, 100))
  assert.deepEqual(dumpRows(kv).changes, [])
})
