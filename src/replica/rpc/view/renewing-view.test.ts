import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { ACCOUNT_BYTES, EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { bigintFrom, fromHex } from '#base/lib/bytes.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { openStore } from '#store/open-store.ts'
import type { StoreView } from '#store/store-view.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { createRevisionReader } from './revision.ts'
import { HeadUnavailable } from './rpc-context.ts'
import { openRenewingView } from './renewing-view.ts'

const ALICE = makeAddress(0xa11ce)
const OLD_MS = 501

/** A store in which Alice's balance at block n is n, with a count of its open views. */
function world() {
  const chain = createChainBuilder()
  const store = openStore(memoryKeyValue(), { compress: stored })
  store.initialise(chain.identity, chain.genesis)
  let open = 0
  let bound = 0
  const counted = {
    view(): StoreView {
      const storeView = store.view()
      open++
      bound++
      return {
        ...storeView,
        release() {
          open--
          storeView.release()
        },
      }
    },
  }
  let top = 0
  const add = () => {
    top++
    const after = { nonce: 0n, balance: BigInt(top), codeHash: fromHex(EMPTY_CODE_HASH) }
    const frame = chain.next({ accounts: [{ address: ALICE, after }] })
    store.commit((writer) => writer.apply(frame))
    return refOf(frame.block.header)
  }
  const clock = createVirtualClock()
  const deps = { store: counted, clock, revisionOf: createRevisionReader({ forksRevision: () => 0 }) }
  return { store, deps, add, clock, open: () => open, bound: () => bound }
}

function balance(view: ReturnType<StoreView['stateAt']>): bigint {
  const record = new Uint8Array(ACCOUNT_BYTES)
  view.account(ALICE, record)
  return bigintFrom(record.subarray(8, 40))
}

test('a renewing view stays at its block and holds one recent store view at a time', async () => {
  const { deps, add, clock, open, bound } = world()
  add()
  const head = add()
  const renewed = openRenewingView(head, deps)
  const view = renewed.storeView.stateAt(1)
  for (let i = 0; i < 5; i++) {
    add()
    renewed.pace()
    assert.equal(balance(view), 1n)
    await clock.advance(OLD_MS)
  }
  assert.equal(bound(), 5)
  assert.equal(open(), 1)
  renewed.release()
  assert.equal(open(), 0)
})

test('a renewing view throws and is released once the store cannot serve its head', async () => {
  const { store, deps, add, clock, open } = world()
  add()
  const renewed = openRenewingView(add(), deps)
  store.commit((writer) => void writer.undo())
  renewed.pace() // not due for renewal, and still a correct view of that head
  await clock.advance(OLD_MS)
  assert.throws(() => renewed.pace(), HeadUnavailable)
  renewed.release()
  assert.equal(open(), 0)
})

test('openRenewingView throws for an unavailable head', () => {
  const { store, deps, add, open } = world()
  add()
  const reorged = add()
  store.commit((writer) => void writer.undo())
  assert.throws(() => openRenewingView(reorged, deps), HeadUnavailable)
  assert.equal(open(), 0)
})
