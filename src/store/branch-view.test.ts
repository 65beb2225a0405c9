import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import '#test/support/wasm.ts'
import type { AccountChange, SlotChange } from '#ethereum/chain/delta/delta.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import type { Log } from '#ethereum/chain/transaction/receipt.ts'
import { ACCOUNT_BYTES, EMPTY_CODE_HASH } from '#ethereum/chain/state-view.ts'
import { bigintTo, fromHex, toHex } from '#base/lib/bytes.ts'
import { transientAccountKey, transientSlotKey } from './base-state/hashed-keys.ts'
import { branchView } from './branch-view.ts'
import { openStore } from './open-store.ts'
import { Tag, withTag } from './rows/rows.ts'
import type { StoreView } from './store-view.ts'
import type { Store } from './store.ts'
import { createChainBuilder, makeAddress, type NextBlock } from './testing/frame-builder.ts'
import { memoryKeyValue } from './testing/memory-key-value.ts'
import { stored } from './testing/stored.ts'

const ADDRESSES = [1, 2, 3].map((n) => makeAddress(n))
const KEYS = [1n, 2n].map((n) => bigintTo(n, 32))

interface Plan {
  readonly balances: readonly (number | undefined)[]
  readonly values: readonly number[]
  readonly cleared: boolean
  readonly logs: readonly number[]
}
const plan = fc.record<Plan>({
  balances: fc.array(fc.option(fc.nat(3), { nil: undefined }), { minLength: 3, maxLength: 3 }),
  values: fc.array(fc.nat(2), { minLength: 2, maxLength: 2 }),
  cleared: fc.boolean(),
  logs: fc.array(fc.nat(3), { maxLength: 2 }),
})
const plans = fc.array(plan, { minLength: 1, maxLength: 4 })

function blockOf({ balances, values, cleared, logs }: Plan, extra: string): NextBlock {
  const accounts = balances
    .with(0, cleared ? undefined : (balances[0] ?? 0))
    .map((balance, i): AccountChange => {
      const codeHash = fromHex(EMPTY_CODE_HASH)
      const after = balance === undefined ? undefined : { nonce: 1n, balance: BigInt(balance), codeHash }
      return { address: ADDRESSES[i] as Uint8Array, after }
    })
  const slots = values.map((value, i): SlotChange => {
    return {
      address: ADDRESSES[0] as Uint8Array,
      key: KEYS[i] as Uint8Array,
      value: bigintTo(BigInt(value), 32),
    }
  })
  const log = (n: number): Log => {
    const topics = Array.from({ length: n }, () => bigintTo(BigInt(n), 32))
    return { address: ADDRESSES[n % 3] as Uint8Array, topics, data: new Uint8Array(n).fill(n) }
  }
  return {
    accounts,
    slots: cleared ? [] : slots,
    ...(cleared && { cleared: [ADDRESSES[0] as Uint8Array] }),
    logs: logs.map((count) => Array.from({ length: count }, (_, i) => log(i))),
    extra,
  }
}

test('branchView returns the same data as a store in which the branch is canonical', async () => {
  await fc.assert(
    fc.property(plans, plans, plans, (common, branch, chain) => {
      const builder = createChainBuilder()
      const [store, reference] = [0, 1].map((): Store => {
        const store = openStore(memoryKeyValue(), { compress: stored })
        store.initialise(builder.identity, builder.genesis)
        return store
      }) as [Store, Store]
      const apply = (store: Store, frames: readonly Frame[]): void => {
        for (const frame of frames) store.commit((writer) => writer.apply(frame))
      }
      const shared = common.map((each) => builder.next(blockOf(each, 'shared')))
      const leaves = shared.at(-1) as Frame
      const grown = (all: readonly Plan[], extra: string): Frame[] => {
        let parent = leaves
        return all.map((each) => (parent = builder.next({ ...blockOf(each, extra), parent })))
      }
      const sideChain = grown(branch, 'beside')
      apply(store, [...shared, ...grown(chain, 'chain')])
      apply(reference, [...shared, ...sideChain])
      const storeView = store.view()
      const twin = reference.view()
      const last = leaves.block.header.number + branch.length
      assert.deepEqual(dumpView(branchView(storeView, sideChain), last), dumpView(twin, last))
      storeView.release()
      twin.release()
    }),
  )
})

/**
 * Collects all data of a view up to block `last`, and for a few blocks above it, which must not exist.
 */
function dumpView(storeView: StoreView, last: number): unknown {
  return Array.from({ length: last + 3 }, (_, number) => {
    const hash = storeView.hashAt(number)
    const logs: unknown[] = []
    storeView.logs(number, (log) => {
      const { bytes, dataTo, addressAt, topicsAt, topicCount, dataAt, logIndex, transactionIndex } = log
      const row = toHex(bytes.subarray(0, dataTo))
      logs.push({ addressAt, topicsAt, topicCount, dataAt, logIndex, transactionIndex, row })
      return true
    })
    const { transactionHash, ...context } = storeView.logContext(number) ?? {}
    return {
      hash,
      logContext: context,
      logs,
      hashes: storeView.transactionHashes(number),
      first: transactionHash?.(0),
      header: storeView.header(number),
      number: hash && storeView.numberOf(hash),
      block: storeView.block(number),
      raw: storeView.rawBlock(number),
      summary: storeView.blockSummary(number),
      receipts: storeView.receipts(number),
      receiptList: storeView.receiptList(number),
      state: number > last ? undefined : stateAt(storeView, number),
      preimages: number > last || number === 0 ? undefined : storeView.changedBy(number).preimages,
    }
  })
}

function stateAt(storeView: StoreView, number: number): unknown {
  const view = storeView.stateAt(number)
  const out = new Uint8Array(ACCOUNT_BYTES)
  const word = new Uint8Array(32)
  return [
    ADDRESSES.map((address) => (view.account(address, out) === 1 ? toHex(out) : 'absent')),
    KEYS.map((key) => {
      view.slot(ADDRESSES[0] as Uint8Array, key, word)
      return toHex(word)
    }),
    ADDRESSES.map((address) => storeView.valueAt(number, withTag(Tag.account, transientAccountKey(address)))),
    KEYS.map((key) =>
      storeView.valueAt(number, withTag(Tag.slot, transientSlotKey(ADDRESSES[0] as Uint8Array, key))),
    ),
    Array.from({ length: number + 1 }, (_, at) => [view.blockHash(at, word), toHex(word)]),
  ]
}
