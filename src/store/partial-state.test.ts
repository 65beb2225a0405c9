import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import type { AccountChange, SlotChange } from '#ethereum/chain/delta/delta.ts'
import { valuesBefore } from '#ethereum/chain/delta/values-before.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { EMPTY_CODE_HASH, Lookup } from '#ethereum/chain/state-view.ts'
import { bigintFrom, bigintTo, concatBytes, fromHex, toHex } from '#base/lib/bytes.ts'
import type { BaseSources } from './base-state/base-layers.ts'
import { openStore } from './open-store.ts'
import { stored } from './testing/stored.ts'
import { memoryKeyValue } from './testing/memory-key-value.ts'
import { blockRows } from './rows/block-rows.ts'
import { createChainBuilder, makeAddress } from './testing/frame-builder.ts'
import type { Store } from './store.ts'

const FIRST_NUMBER = 300
/** Accounts whose initial state the store never received. Blocks change some of them. */
const HOLDERS = [0, 1, 2, 3]
const CODE_HASH = fromHex(EMPTY_CODE_HASH)

/** Balance of each holder, and the value of its only slot; 0 means absent. */
interface State {
  readonly balances: readonly bigint[]
  readonly values: readonly bigint[]
}
const FIRST: State = { balances: [5n, 0n, 7n, 8n], values: [1n, 2n, 0n, 3n] }
const KEY = bigintTo(1n, 32)

test('a partial-state store has exactly the keys that blocks changed since its start block', async () => {
  const change = fc.record({ holder: fc.nat(2), balance: fc.bigInt(0n, 2n), value: fc.bigInt(0n, 2n) })
  const step = fc.oneof(
    { weight: 3, arbitrary: fc.array(change, { maxLength: 3 }) },
    { weight: 1, arbitrary: fc.constant('undo' as const) },
  )
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 12 }), (steps) => {
      const { store, chain } = begin()
      const states: State[] = [FIRST]
      const frames: Frame[] = []
      const touched = { balances: new Set<number>(), values: new Set<number>() }
      for (const each of steps) {
        if (each === 'undo') {
          const frame = frames.pop()
          if (frame === undefined) continue
          states.pop()
          let undone: Frame | undefined
          store.commit((writer) => void (undone = writer.undo()))
          assert.deepEqual(undone, frame)
        } else {
          const before = states.at(-1) as State
          const after = { balances: [...before.balances], values: [...before.values] }
          for (const { holder, balance, value } of each) {
            after.balances[holder] = balance
            after.values[holder] = value
          }
          const parent = frames.at(-1) ?? chain.genesis
          const frame = frameBetween(before, after, (changes) => chain.next({ ...changes, parent }))
          store.commit((writer) => writer.apply(frame))
          for (const i of HOLDERS) {
            if (before.balances[i] !== after.balances[i]) touched.balances.add(i)
            if (before.values[i] !== after.values[i]) touched.values.add(i)
          }
          frames.push(frame)
          states.push(after)
        }
        compare(store, states, touched)
      }
    }),
    { numRuns: 200 },
  )
})

test('bulk apply on a partial-state store records deleted keys as absent, not missing', () => {
  const { store, chain } = begin()
  const after = { balances: [0n, 0n, 7n, 8n], values: [0n, 2n, 0n, 3n] }
  const frame = frameBetween(FIRST, after, (changes) => chain.next(changes))
  const bulk = store.bulk()
  bulk.add(blockRows(frame, stored))
  bulk.finish(() => {})
  const storeView = store.view()
  const view = storeView.stateAt(FIRST_NUMBER + 1)
  assert.equal(view.account(makeAddress(0), new Uint8Array(72)), Lookup.absent)
  assert.equal(view.account(makeAddress(2), new Uint8Array(72)), Lookup.missing)
  assert.equal(view.slot(makeAddress(0), KEY, new Uint8Array(32)), Lookup.absent)
  assert.equal(view.slot(makeAddress(1), KEY, new Uint8Array(32)), Lookup.missing)
  storeView.release()
})

test('a partial-state store has the header and ancestor hashes of its start block, but no body', () => {
  const { store, chain } = begin()
  const { header } = chain.genesis
  const storeView = store.view()
  assert.equal(storeView.heads.head.hash, header.hash)
  assert.equal(storeView.header(FIRST_NUMBER)?.hash, header.hash)
  assert.equal(storeView.chainFrom, FIRST_NUMBER + 1)
  assert.equal(storeView.rawBlock(FIRST_NUMBER), undefined)
  const hash = new Uint8Array(32)
  const view = storeView.stateAt(FIRST_NUMBER)
  assert.equal(view.blockHash(FIRST_NUMBER - 2, hash), Lookup.found)
  assert.equal(toHex(hash), toHex(bigintTo(1n, 32)))
  assert.equal(view.blockHash(FIRST_NUMBER - 3, hash), Lookup.absent)
  storeView.release()
})

function begin(kv = memoryKeyValue(), sources: BaseSources = {}) {
  const chain = createChainBuilder({ number: FIRST_NUMBER })
  const store = openStore(kv, { compress: stored, ...sources })
  const hashesBelow = concatBytes(bigintTo(1n, 32), bigintTo(2n, 32))
  store.initialise(chain.identity, { header: chain.genesis.header, hashesBelow })
  return { store, chain }
}

function compare(
  store: Store,
  states: readonly State[],
  touched: Record<'balances' | 'values', ReadonlySet<number>>,
): void {
  const storeView = store.view()
  const account = new Uint8Array(72)
  const word = new Uint8Array(32)
  states.forEach((state, i) => {
    const view = storeView.stateAt(FIRST_NUMBER + i)
    for (const holder of HOLDERS) {
      const balance = state.balances[holder] as bigint
      const value = state.values[holder] as bigint
      const found = view.account(makeAddress(holder), account)
      assert.equal(found, touched.balances.has(holder) ? lookupOf(balance) : Lookup.missing)
      if (found === Lookup.found) assert.equal(bigintFrom(account.subarray(8, 40)), balance)
      const slot = view.slot(makeAddress(holder), KEY, word)
      assert.equal(slot, touched.values.has(holder) ? lookupOf(value) : Lookup.missing)
      if (slot === Lookup.found) assert.equal(bigintFrom(word), value)
    }
  })
  storeView.release()
}

function lookupOf(value: bigint): Lookup {
  return value === 0n ? Lookup.absent : Lookup.found
}

function frameBetween(
  before: State,
  after: State,
  make: (changes: { accounts: AccountChange[]; slots: SlotChange[] }) => Frame,
): Frame {
  const accounts = HOLDERS.filter((i) => before.balances[i] !== after.balances[i])
  const slots = HOLDERS.filter((i) => before.values[i] !== after.values[i])
  const frame = make({
    accounts: accounts.map((i) => ({
      address: makeAddress(i),
      after:
        after.balances[i] === 0n
          ? undefined
          : { nonce: 0n, balance: after.balances[i] as bigint, codeHash: CODE_HASH },
    })),
    slots: slots.map((i) => ({
      address: makeAddress(i),
      key: KEY,
      value: bigintTo(after.values[i] as bigint, 32),
    })),
  })
  const holderOf = (address: Uint8Array): number => Number(bigintFrom(address))
  const values = valuesBefore(frame.delta, {
    account(address, out) {
      const balance = before.balances[holderOf(address)] as bigint
      out.set(concatBytes(new Uint8Array(8), bigintTo(balance, 32), CODE_HASH))
      return lookupOf(balance)
    },
    slot(address, _, out) {
      const value = before.values[holderOf(address)] as bigint
      out.set(bigintTo(value, 32))
      return lookupOf(value)
    },
  })
  return { ...frame, before: values }
}
