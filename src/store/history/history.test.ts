import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { Lookup } from '#ethereum/chain/state-view.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { refOf } from '#ethereum/chain/block/frame.ts'
import { bigintFrom, bigintTo } from '#base/lib/bytes.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { blockRows } from '#store/rows/block-rows.ts'
import type { StoreView } from '#store/store-view.ts'
import { openStore } from '#store/open-store.ts'
import type { Store } from '#store/store.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'

const ADDRESSES = [makeAddress(1), makeAddress(2)]
const SLOTS = [bigintTo(0n, 32), bigintTo(1n, 32), bigintTo(2n ** 255n, 32)]
const EMPTY = new Uint8Array(32).fill(0xc5)
/** How often blocks change each slot. */
const CHANGES = [0.6, 0.1, 0.01]
/** The number of blocks that may be undone. */
const UNFINALIZED_BLOCKS = 20
const WIDENED_ROWS = 50

/**
 * The full state after one block: balances by address and values by `address/slot`. Absent keys are omitted.
 */
type State = ReadonlyMap<string, bigint>

/** A store paired with a reference model that keeps the state after every block. */
class Pair {
  readonly kv: KeyValue = memoryKeyValue()
  readonly builder = createChainBuilder()
  readonly #chain: { readonly frame: Frame | undefined; readonly state: State }[] = [
    { frame: undefined, state: new Map() },
  ]
  store: Store
  #finalized = 0
  #historyFrom = 0
  #random: () => number
  #built = 0

  constructor(seed: number) {
    this.store = openStore(this.kv, { compress: stored })
    this.store.initialise(this.builder.identity, this.builder.genesis)
    let state = seed
    this.#random = () => {
      state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0
      return state / 2 ** 32
    }
  }

  head(): number {
    return this.#chain.length - 1
  }

  /** Builds the next block. Some blocks delete an account with its storage. */
  #next(): Frame {
    const before = (this.#chain.at(-1) as { state: State }).state
    const after = new Map(before)
    ADDRESSES.forEach((_, i) => {
      if (this.#random() < 0.03) {
        for (const key of before.keys()) if (key.startsWith(String(i))) after.delete(key)
        return
      }
      if (!after.has(String(i)) || this.#random() < 0.5)
        after.set(String(i), BigInt(1 + Math.floor(this.#random() * 1e6)))
      SLOTS.forEach((__, j) => {
        // The first slot changes often, the last one rarely.
        if (this.#random() > (CHANGES[j] as number)) return
        const value = BigInt(Math.floor(this.#random() * 5))
        if (value === 0n) after.delete(`${i}/${j}`)
        else after.set(`${i}/${j}`, value)
      })
    })
    const frame = this.builder.next({
      parent: this.#chain.at(-1)?.frame ?? this.builder.genesis,
      accounts: ADDRESSES.flatMap((address, i) => {
        const was = before.get(String(i))
        const is = after.get(String(i))
        if (was === is) return []
        return [
          { address, after: is === undefined ? undefined : { nonce: 0n, balance: is, codeHash: EMPTY } },
        ]
      }),
      slots: ADDRESSES.flatMap((address, i) =>
        SLOTS.flatMap((key, j) => {
          const was = before.get(`${i}/${j}`)
          const is = after.get(`${i}/${j}`)
          const isListed = after.has(String(i)) && was !== is
          return isListed ? [{ address, key, value: bigintTo(is ?? 0n, 32) }] : []
        }),
      ),
      cleared: ADDRESSES.filter(
        (_, i) => !after.has(String(i)) && SLOTS.some((__, j) => before.has(`${i}/${j}`)),
      ),
      extra: `${this.#built++}`,
    })
    this.#chain.push({ frame, state: after })
    return frame
  }

  apply(count: number): void {
    this.store.commit((writer) => {
      for (let left = count; left > 0; left--) writer.apply(this.#next())
    })
  }

  /** Replaces some blocks with as many blocks of another branch, in one commit. */
  reorganise(depth: number): void {
    const undone = Math.min(depth, this.head() - Math.max(this.#finalized, this.#historyFrom))
    this.store.commit((writer) => {
      for (let left = undone; left > 0; left--) assert.deepEqual(writer.undo(), this.#chain.pop()?.frame)
      for (let left = undone; left > 0; left--) writer.apply(this.#next())
    })
  }

  /** Applies many blocks at once, without history. All earlier history is dropped. */
  applyBulk(count: number): void {
    const bulk = this.store.bulk()
    for (let left = count; left > 0; left--) bulk.add(blockRows(this.#next(), stored))
    this.#finalized = this.#historyFrom = this.head()
    bulk.finish((writer) => this.#mark(writer))
  }

  #mark(writer: Parameters<Parameters<Store['commit']>[0]>[0]): void {
    const { frame } = this.#chain[this.#finalized] as { frame: Frame | undefined }
    const ref = refOf(frame?.block.header ?? this.builder.genesis.header)
    writer.setFinality({ safe: ref, finalized: ref, verified: ref })
  }

  widen(steps: number): void {
    this.#finalized = Math.max(this.#finalized, this.head() - UNFINALIZED_BLOCKS)
    this.store.commit((writer) => this.#mark(writer))
    for (let left = steps; left > 0; left--)
      this.store.commit((writer) => void (writer.shouldWiden() && writer.widenHistory(WIDENED_ROWS)))
  }

  prune(part: number, rowsMax: number): void {
    const to = Math.floor(this.#historyFrom + part * (this.#finalized - this.#historyFrom))
    for (let isDone = false; !isDone;)
      this.store.commit((writer) => void (isDone = writer.pruneHistory(to, rowsMax)))
    this.#historyFrom = Math.max(this.#historyFrom, to)
  }

  reopen(): void {
    this.store = openStore(this.kv, { compress: stored })
  }

  /** Compares the state at the edges of the history window and of segments, and at some blocks in between. */
  compare(): void {
    const storeView = this.store.view()
    assert.equal(storeView.historyFrom, this.#historyFrom)
    assert.equal(storeView.heads.head.number, this.head())
    const edges = [0, 1, 2, 15, 16, 17, 127, 128, 129].flatMap((n) => [
      n,
      this.head() - n,
      this.#historyFrom + n,
    ])
    const some = Array.from({ length: 12 }, () => Math.floor(this.#random() * (this.head() + 1)))
    for (const number of new Set([...edges, ...some]))
      if (number >= this.#historyFrom && number <= this.head()) this.#compareAt(storeView, number)
    if (this.#historyFrom > 0)
      assert.throws(() => storeView.stateAt(this.#historyFrom - 1), /state history window/)
    storeView.release()
  }

  #compareAt(storeView: StoreView, number: number): void {
    const { state } = this.#chain[number] as { state: State }
    const view = storeView.stateAt(number)
    const out = new Uint8Array(72)
    ADDRESSES.forEach((address, i) => {
      const balance = state.get(String(i))
      assert.equal(view.account(address, out), balance === undefined ? Lookup.absent : Lookup.found)
      if (balance !== undefined) assert.equal(bigintFrom(out.subarray(8, 40)), balance)
      SLOTS.forEach((slot, j) => {
        view.slot(address, slot, out)
        const expected = state.get(`${i}/${j}`) ?? 0n
        assert.equal(
          bigintFrom(out.subarray(0, 32)),
          expected,
          `slot ${i}/${j} at ${number} of ${this.head()}`,
        )
      })
    })
  }
}

const command = fc.oneof(
  {
    weight: 5,
    arbitrary: fc.record({ kind: fc.constant('apply' as const), count: fc.integer({ min: 1, max: 150 }) }),
  },
  {
    weight: 2,
    arbitrary: fc.record({
      kind: fc.constant('reorganise' as const),
      count: fc.integer({ min: 1, max: UNFINALIZED_BLOCKS }),
    }),
  },
  {
    weight: 4,
    arbitrary: fc.record({ kind: fc.constant('widen' as const), count: fc.integer({ min: 1, max: 80 }) }),
  },
  {
    weight: 1,
    arbitrary: fc.record({
      kind: fc.constant('takeAtOnce' as const),
      count: fc.integer({ min: 1, max: 200 }),
    }),
  },
  {
    weight: 2,
    arbitrary: fc.record({
      kind: fc.constant('prune' as const),
      part: fc.integer({ min: 0, max: 100 }).map((percent) => percent / 100),
      rowsMax: fc.integer({ min: 1, max: 300 }),
    }),
  },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant('reopen' as const) }) },
)

test('historical state matches the model through reorgs, pruning, widening and bulk runs', async () => {
  await fc.assert(
    fc.property(fc.array(command, { minLength: 3, maxLength: 14 }), fc.integer(), (commands, seed) => {
      const pair = new Pair(seed)
      for (const each of commands) {
        switch (each.kind) {
          case 'apply':
            pair.apply(each.count)
            break
          case 'reorganise':
            pair.reorganise(each.count)
            break
          case 'widen':
            pair.widen(each.count)
            break
          case 'takeAtOnce':
            pair.applyBulk(each.count)
            break
          case 'prune':
            pair.prune(each.part, each.rowsMax)
            break
          case 'reopen':
            pair.reopen()
        }
        pair.compare()
      }
    }),
    { numRuns: 25 },
  )
})

test('an archive reads the correct state of every block before, during and after widening', () => {
  const pair = new Pair(7)
  pair.apply(700)
  pair.compare()
  for (let i = 0; i < 120; i++) {
    pair.widen(1)
    if (i % 8 === 0) pair.compare()
  }
  pair.reorganise(UNFINALIZED_BLOCKS)
  pair.apply(100)
  pair.widen(100)
  for (let i = 0; i < 10; i++) pair.compare()
})
