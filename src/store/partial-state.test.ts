import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import fc from 'fast-check'
import type { AccountChange, SlotChange } from '#ethereum/chain/delta/delta.ts'
import { valuesBefore } from '#ethereum/chain/delta/values-before.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { EMPTY_CODE_HASH, Lookup } from '#ethereum/chain/state-view.ts'
import { bigintFrom, bigintTo, concatBytes, fromHex, toHex } from '#base/lib/bytes.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { openBaseStore } from './base-state/base.ts'
import type { BaseSources } from './base-state/base-layers.ts'
import { compareEntries, END_KEY, type Entry, keyOf, NO_SLOT } from './base-state/entries.ts'
import { addRange, resetSyncedState } from './base-state/synced-state.ts'
import { FixedCache } from './fixed-cache.ts'
import { openStore } from './open-store.ts'
import { encodeAccount, encodeSlot } from './rows/rows.ts'
import type { StoreView } from './store-view.ts'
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

test('a partial-state store has exactly the keys that blocks changed since its start block', () => {
  const change = fc.record({ holder: fc.nat(2), balance: fc.bigInt(0n, 2n), value: fc.bigInt(0n, 2n) })
  const step = fc.oneof(
    { weight: 3, arbitrary: fc.array(change, { maxLength: 3 }) },
    { weight: 1, arbitrary: fc.constant('undo' as const) },
  )
  fc.assert(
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

test('cached reads equal uncached ones, in old and new views and at every block', () => {
  const change = fc.record({ holder: fc.nat(3), value: fc.bigInt(0n, 3n) })
  const step = fc.oneof(
    change.map((each) => ({ kind: 'apply' as const, ...each })),
    change.map((each) => ({ kind: 'replace' as const, ...each })),
    change.map((each) => ({ kind: 'sync again' as const, ...each })),
    change.map((each) => ({ kind: 'fetch' as const, ...each })),
    fc.constantFrom(...(['undo', 'merge', 'sync more'] as const).map((kind) => ({ kind }))),
  )
  // After each step, a new view is opened or not, and some of the open ones are read.
  const round = fc.record({ step, opens: fc.boolean(), reads: fc.array(fc.nat(), { maxLength: 3 }) })
  fc.assert(
    fc.property(fc.array(round, { minLength: 6, maxLength: 12 }), (rounds) => {
      const world = changingWorld()
      const opened = [world.open()]
      for (const { step, opens, reads } of rounds) {
        world.change(step)
        if (opens) opened.push(world.open())
        for (const read of reads) {
          const { storeView, expected } = opened.at(-1 - (read % opened.length)) as (typeof opened)[number]
          // An old view may already see a key that was fetched later.
          for (const [i, state] of expected.entries())
            for (const [k, found] of readAll(storeView, i).entries())
              if (state[k] !== `${Lookup.missing} 0` || found !== world.fetched.get(k))
                assert.equal(found, state[k])
        }
      }
    }),
    { numRuns: 80 },
  )
})

test('FixedCache returns only what was stored under a key, and keeps most keys that fit', () => {
  const cache = new FixedCache({ keyBytes: 8, valueBytes: 4, entriesMax: 256 })
  const hitsAmong = (keys: number): number => {
    let hits = 0
    for (let key = 1n; key <= keys; key++) {
      cache.key.set(bigintTo(key << (key % 2n === 0n ? 0n : 40n), 8))
      const value = bigintTo(3n * key, 4)
      if (cache.load()) {
        hits++
        assert.deepEqual(cache.value, value)
      } else {
        cache.value.set(value)
        cache.store()
      }
    }
    return hits
  }
  for (let i = 0; i < 3; i++) assert.ok(hitsAmong(1_000) <= 256)
  for (let i = 0; i < 8; i++) hitsAmong(64)
  assert.ok(hitsAmong(64) > 48)
})

type Step =
  | { readonly kind: 'apply' | 'replace' | 'sync again' | 'fetch'; holder: number; value: bigint }
  | { readonly kind: 'undo' | 'merge' | 'sync more' }

/** Creates a store with all sources of state, and a function that changes them in every possible way. */
function changingWorld() {
  const [kv, copy, base] = [memoryKeyValue(), memoryKeyValue(), openBaseStore(memoryKeyValue())]
  const { store, chain } = begin(kv, { copy, base })
  const first = { number: FIRST_NUMBER, hash: chain.genesis.header.hash }
  const blocks: { frame: Frame; state: State }[] = []
  let ranges = 0
  let sync = { entries: entriesOf(FIRST), from: resetSyncedState(copy, first).next }
  const apply = (holder: number, value: bigint, replaced?: Frame): void => {
    const { frame: parent = chain.genesis, state: before = FIRST } = blocks.at(-1) ?? {}
    const state = withValue(before, holder, value)
    const made = frameBetween(before, state, (changes) => chain.next({ ...changes, parent }))
    const frame = replaced === undefined ? made : { ...made, block: replaced.block }
    store.commit((writer) => writer.apply(frame))
    blocks.push({ frame, state })
  }
  const undo = (): Frame | undefined => {
    if (blocks.length > 0) store.commit((writer) => void writer.undo())
    return blocks.pop()?.frame
  }
  const syncMore = (count: number): void => {
    const entries = sync.entries.splice(0, count)
    if (entries.length === 0) return
    const to = sync.entries[0] === undefined ? END_KEY : keyOf(sync.entries[0])
    addRange(copy, { from: sync.from, to, entries }, { readAt: first, secondsLeft: ++ranges })
    sync.from = to
  }
  /** The fetched values, by their position in the result of `readAll`. */
  const fetched = new Map<number, string>()
  return {
    fetched,
    change(step: Step): void {
      switch (step.kind) {
        case 'apply':
          return apply(step.holder, step.value)
        case 'replace': // the same header with other changes
          return apply(step.holder, step.value, undo())
        case 'undo':
          return void undo()
        case 'merge':
          return store.flushDiffLayers()
        case 'sync more':
          return syncMore(2)
        case 'sync again': {
          // A copy may be wrong, and is then replaced.
          const entries = entriesOf(withValue(FIRST, step.holder, step.value))
          sync = { entries, from: resetSyncedState(copy, first).next }
          return syncMore(entries.length)
        }
        case 'fetch': {
          const proven = FIRST.values[step.holder] as bigint
          fetched.set(2 * step.holder + 1, `${lookupOf(proven)} ${proven}`)
          const value = bigintTo(proven, 32)
          return base.insert(first.hash, [
            { kind: 'slot', address: makeAddress(step.holder), slot: KEY, value },
          ])
        }
      }
    },
    /** Opens a view, and reads what it must show at each block through stores whose caches are empty. */
    open() {
      const expected = [FIRST, ...blocks].map((_, i) =>
        readAll(openStore(kv, { compress: stored, copy, base }).view(), i),
      )
      const storeView = store.view()
      // A view opens its base layers at its first read.
      storeView.stateAt(FIRST_NUMBER).slot(makeAddress(HOLDERS.length), KEY, new Uint8Array(32))
      return { storeView, expected }
    },
  }
}

function withValue({ balances, values }: State, holder: number, value: bigint): State {
  return { balances: balances.with(holder, value), values: values.with(holder, value) }
}

function entriesOf({ balances, values }: State): Entry[] {
  return HOLDERS.flatMap((i) => {
    const account = keccak256(makeAddress(i))
    const row = encodeAccount(new Uint8Array(8), bigintTo(balances[i] as bigint, 32), CODE_HASH)
    return [
      { account, slot: NO_SLOT, value: row },
      { account, slot: keccak256(KEY), value: encodeSlot(bigintTo(values[i] as bigint, 32)) },
    ]
  })
    .filter(({ value }) => value.length > 0)
    .sort(compareEntries)
}

/** Reads the account and the slot of each holder after the store's `index`th block. */
function readAll(storeView: StoreView, index: number): string[] {
  const view = storeView.stateAt(FIRST_NUMBER + index)
  return HOLDERS.map(makeAddress).flatMap((address) => {
    const [account, value] = [new Uint8Array(72), new Uint8Array(32)]
    return [
      `${view.account(address, account)} ${bigintFrom(account.subarray(8, 40))}`,
      `${view.slot(address, KEY, value)} ${bigintFrom(value)}`,
    ]
  })
}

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
