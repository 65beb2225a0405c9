/**
 * Checks the diff layer rules of README.md. Random scripts run against a store and against a model that keeps
 * the full state of every block. `SCRIPTS=3000` runs more scripts.
 */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { stateRoot } from '#ethereum/chain/block/roots.ts'
import { valuesBefore } from '#ethereum/chain/delta/values-before.ts'
import { EMPTY_CODE_HASH, Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintFrom, bigintTo, concatBytes, fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { reading } from '#base/io/storage/key-value.ts'
import { transientSlotKey } from '#store/base-state/hashed-keys.ts'
import { FIRST_ROW } from '#store/base-state/local-layer.ts'
import { readStatus, type DiffLayerStatus } from '#store/meta.ts'
import { openStore } from '#store/open-store.ts'
import { slotsOf } from '#store/preimages.ts'
import { blockRows } from '#store/rows/block-rows.ts'
import { Tag, withTag } from '#store/rows/rows.ts'
import type { StoreView } from '#store/store-view.ts'
import { withView, type Store, type StoreWriter } from '#store/store.ts'
import { dumpRows } from '#store/testing/dump.ts'
import { EAGER_MERGES } from '#store/testing/eager-merges.ts'
import {
  type ChainBuilder,
  createChainBuilder,
  makeAddress,
  withoutPreimages,
} from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { MERGE_POLICY, type MergePolicy } from './limits.ts'

const SCRIPTS = Number(process.env['SCRIPTS'] ?? 40)
const KINDS = ['full state', 'a base', 'a trie'] as const
const ADDRESSES = [makeAddress(1), makeAddress(2)]
/** A key without a slot represents the account's balance, which is 0 if the account does not exist. */
const KEYS: readonly { readonly address: Uint8Array; readonly slot?: Uint8Array }[] = [
  ...ADDRESSES.map((address) => ({ address })),
  ...ADDRESSES.flatMap((address) =>
    [0n, 1n, 2n ** 200n, 2n ** 256n - 1n].map((n) => ({ address, slot: bigintTo(n, 32) })),
  ),
]
const TAGGED = KEYS.map(({ address, slot }) =>
  toHex(slot ? withTag(Tag.slot, transientSlotKey(address, slot)) : withTag(Tag.account, keccak256(address))),
)
const FIRST: State = KEYS.map((_, i) => BigInt((i + 1) % 3))
const codeHash = fromHex(EMPTY_CODE_HASH)

/** A value for each key. */
type State = readonly bigint[]

interface Expected {
  /** By block number. */
  readonly states: readonly State[]
  /** Keys that the store must have locally. All others are missing. */
  readonly known: ReadonlySet<number>
  /** By account, the first block that cleared its storage. */
  readonly clearedAt: readonly number[]
}

for (const kind of KINDS)
  test(`diff layers: with ${kind}, every view reads the state of each block at any stage of a merge`, () => {
    for (let seed = 0; seed < SCRIPTS; seed++) {
      const prng = createPrng(`${kind} ${seed}`)
      const runBlocks = prng.pick([1, 2, 4])
      const policy = {
        runBlocks,
        blocksMax: 3 * runBlocks,
        changesMax: prng.pick([5, 16, 999]),
        stepChanges: prng.between(1, 4),
      }
      assert.doesNotThrow(() => runScript(new Pair(kind, policy, prng), prng), `seed ${seed}`)
    }
  })

test('apply writes no state rows, and an idle merge step merges few changes', () => {
  const pair = new Pair('full state', { ...MERGE_POLICY, stepChanges: 20 })
  const stateRows = () =>
    (({ accounts, storage, history }) => [accounts, storage, history])(dumpRows(pair.kv))
  const before = stateRows()
  for (let i = 0; i < 30; i++) pair.apply()
  pair.merge()
  assert.deepEqual(stateRows(), before)
  pair.apply()
  pair.merge()
  assert.equal(pair.waiting().merge?.to, 15)
  while (withView(pair.store, ({ nextMaintenanceTask }) => nextMaintenanceTask()) === 'merge') pair.merge()
  assert.equal(pair.waiting().blocks, 16)
})

test('diff layers stay within their limits if the writer is never idle', () => {
  for (const changesMax of [40, 9_999]) {
    const pair = new Pair('full state', { ...MERGE_POLICY, changesMax })
    for (let i = 0; i < 150; i++) {
      pair.apply()
      assert.ok(pair.waiting().blocks <= 48 + 16 && pair.waiting().changes <= 2 * changesMax)
    }
  }
})

test('pruning and merging leave no stale rows', () => {
  const pair = new Pair('full state', MERGE_POLICY)
  const metaRows = dumpRows(pair.kv).meta.length
  for (let i = 0; i < 63; i++) pair.apply()
  pair.store.flushDiffLayers()
  do pair.store.commit((writer) => void writer.pruneHistory(63, 3))
  while (withView(pair.store, ({ nextMaintenanceTask }) => nextMaintenanceTask()) === 'prune')
  const { history, changes, meta } = dumpRows(pair.kv)
  assert.deepEqual([history, changes, meta.length], [[], [], metaRows])
})

test('preimages stay in proportion to the live slots, however their slots are deleted', () => {
  const address = makeAddress(1)
  const slot = (key: number, value: bigint) => ({
    address,
    key: bigintTo(BigInt(key), 32),
    value: bigintTo(value, 32),
  })
  for (const how of ['by key', 'by hash', 'with the account'])
    for (const isBulk of [false, true]) {
      const kv = memoryKeyValue()
      const builder = createChainBuilder()
      const store = openStore(kv, { compress: stored, policy: EAGER_MERGES })
      store.initialise(builder.identity, builder.genesis)
      for (let number = 1; number <= 120; number++) {
        const deletion =
          how === 'with the account'
            ? { accounts: [{ address, after: undefined }], cleared: [address] }
            : { slots: [slot(number - 1, 0n)] }
        const plain = builder.next(number % 2 ? { slots: [slot(number, 1n)] } : deletion)
        const frame = how === 'by hash' && number % 4 > 1 ? withoutPreimages(plain) : plain
        const bulk = isBulk ? store.bulk() : undefined
        bulk?.add(blockRows(frame, stored))
        if (bulk) bulk.finish(() => {})
        else
          store.commit(
            (writer) => (writer.apply(frame), void writer.pruneHistory(Math.max(0, number - 4), 9)),
          )
      }
      assert.ok(dumpRows(kv).preimages.length < 8, `deleted ${how}, in bulk: ${isBulk}`)
    }
})

test('a slot that was created by hash keeps the key that a later block names', () => {
  const address = makeAddress(1)
  const key = bigintTo(5n, 32)
  const builder = createChainBuilder()
  const store = openStore(memoryKeyValue(), { compress: stored })
  store.initialise(builder.identity, builder.genesis)
  const write = (value: bigint) => builder.next({ slots: [{ address, key, value: bigintTo(value, 32) }] })
  for (const frame of [withoutPreimages(write(1n)), write(2n)]) store.commit((writer) => writer.apply(frame))
  const hash = keccak256(address)
  const listed = () =>
    withView(store, (view) => [view.hasHashOnlySlots(hash, 2), view.plainSlots(slotsOf(hash))])
  assert.deepEqual(listed(), [false, [concatBytes(hash, key)]])
  store.flushDiffLayers()
  assert.deepEqual(listed(), [false, [concatBytes(hash, key)]])
})

function runScript(pair: Pair, prng: Prng): void {
  const times = (count: number, step: () => void) => new Array<() => void>(count).fill(step)
  const steps = [
    ...times(12, () => pair.apply()),
    ...times(8, () => pair.merge()),
    ...times(2, () => pair.undo(prng.between(1, 4))),
    () => pair.apply({ clears: true }),
    () => pair.replaceHead(),
    () => pair.fail(),
    () => pair.prune(prng.between(0, 7)),
    () => (prng.chance(0.3) ? pair.catchUp() : pair.reopen()),
  ]
  // Acts as another thread that reads only occasionally.
  const reader = openStore(pair.kv, { compress: stored })
  let held = { storeView: reader.view(), expected: pair.expected() }
  for (let i = 0; i < 60; i++) {
    prng.pick(steps)()
    if (prng.chance(0.5)) continue
    const now = { storeView: reader.view(), expected: pair.expected() }
    // An old view may read state for the first time after a newer one.
    for (const { storeView, expected } of prng.chance(0.5) ? [now, held] : [held])
      compare(storeView, expected, prng)
    held.storeView.release()
    held = now
  }
}

class Pair {
  readonly kv = memoryKeyValue()
  store: Store
  readonly reopen: () => void
  readonly #kind: (typeof KINDS)[number]
  readonly #prng: Prng
  readonly #builder: ChainBuilder
  readonly #frames: Frame[] = []
  readonly #states = [FIRST]
  readonly #known = new Set<number>()

  constructor(kind: (typeof KINDS)[number], policy: MergePolicy, prng = createPrng('pair')) {
    const open = (): Store => openStore(this.kv, { compress: stored, trie: kind === 'a trie', policy })
    this.#kind = kind
    this.#prng = prng
    this.#builder = createChainBuilder({
      ...changesOf(FIRST, (i) => FIRST[i] !== 0n),
      stateRoot: rootOf(FIRST),
    })
    const { identity, genesis } = this.#builder
    this.store = open()
    this.store.initialise(
      identity,
      kind === 'a base' ? { header: genesis.header, hashesBelow: new Uint8Array() } : genesis,
    )
    this.reopen = () => void (this.store = open())
  }

  expected(): Expected {
    const known = new Set(this.#kind === 'a base' ? this.#known : KEYS.keys())
    return { states: [...this.#states], known, clearedAt: this.#clearedAt() }
  }
  waiting(): DiffLayerStatus {
    return reading(this.kv, readStatus).diffLayers
  }
  apply({ clears = false } = {}): void {
    this.store.commit((writer) => writer.apply(this.#keep(this.#next(clears))))
  }
  merge(): void {
    this.store.commit((writer) => writer.merge())
  }
  undo(depth: number): void {
    const { historyFrom } = reading(this.kv, readStatus)
    this.store.commit((writer) => {
      for (let left = depth; left > 0 && writer.head().number > historyFrom; left--) {
        assert.deepEqual(writer.undo(), this.#frames.pop())
        this.#states.pop()
      }
    })
  }
  /** Replaces the head block. Without a trie the new block has the same hash, as after a feed has lost and healed it. */
  replaceHead(): void {
    this.undo(1)
    this.apply()
  }
  fail(): void {
    const change = (writer: StoreWriter): void => {
      writer.apply(this.#next(false).frame)
      writer.merge()
      throw new Error('the disk is full')
    }
    assert.throws(() => this.store.commit(change), /disk/)
  }
  prune(kept: number): void {
    this.store.commit((writer) => void writer.pruneHistory(Math.max(0, writer.head().number - kept), 9))
  }
  catchUp(): void {
    const bulk = this.store.bulk()
    const frame = this.#keep(this.#next(this.#prng.chance(0.3)))
    bulk.add(blockRows(frame, stored))
    bulk.finish((writer) => assert.deepEqual(writer.head(), refOf(frame.block.header)))
  }

  #next(clears: boolean): { frame: Frame; after: State } {
    const prng = this.#prng
    const before = this.#states.at(-1) as State
    const drawn = before.map((value, i) =>
      prng.chance(i % 2 ? 0.7 : 0.15)
        ? prng.pick([i < 2 ? 2n : 0n, i < 2 ? 3n : 0n, 1n, 300n, 2n ** 255n])
        : value,
    )
    const isAbsent = ADDRESSES.map((_, i) => drawn[i] === 0n || (clears && prng.chance(0.7)))
    const after = drawn.map((value, i) => (isAbsent[ownerOf(i)] ? 0n : value))
    const plain = this.#builder.next({
      parent: this.#frames.at(-1) ?? this.#builder.genesis,
      cleared: ADDRESSES.filter((_, who) => clearsStorage(before, after, who)),
      ...changesOf(after, (i) => isListed(before, after, i)),
      ...(this.#kind === 'a trie' && { stateRoot: rootOf(after) }),
    })
    const frame =
      this.#kind === 'a base' ? { ...plain, before: valuesBefore(plain.delta, viewOf(before)) } : plain
    return { after, frame: prng.chance(0.3) ? withoutPreimages(frame) : frame }
  }

  #keep({ frame, after }: { frame: Frame; after: State }): Frame {
    const before = this.#states.at(-1) as State
    const clearedAt = this.#clearedAt()
    // A change after a clearing says nothing about the blocks before it.
    for (const [i, { slot }] of KEYS.entries())
      if (isListed(before, after, i) && !(slot && Number.isFinite(clearedAt[ownerOf(i)]))) this.#known.add(i)
    this.#frames.push(frame)
    this.#states.push(after)
    return frame
  }

  #clearedAt(): number[] {
    const states = this.#states
    return ADDRESSES.map((_, who) => {
      const number = states.findIndex(
        (state, i) => i > 0 && clearsStorage(states[i - 1] as State, state, who),
      )
      return number < 0 ? Number.POSITIVE_INFINITY : number
    })
  }
}

function ownerOf(key: number): number {
  return ADDRESSES.indexOf(KEYS[key]?.address as Uint8Array)
}

function clearsStorage(before: State, after: State, who: number): boolean {
  return after[who] === 0n && KEYS.some(({ slot }, i) => slot && ownerOf(i) === who && before[i] !== 0n)
}

function isListed(before: State, after: State, i: number): boolean {
  return after[i] !== before[i] && (KEYS[i]?.slot === undefined || after[ownerOf(i)] !== 0n)
}

function compare(storeView: StoreView, { states, known, clearedAt }: Expected, prng: Prng): void {
  const out = new Uint8Array(72)
  const isHidden = (i: number, number: number): boolean =>
    KEYS[i]?.slot !== undefined && (clearedAt[ownerOf(i)] as number) <= number
  for (let number = storeView.historyFrom; number < states.length; number++) {
    const view = storeView.stateAt(number)
    KEYS.forEach(({ address, slot }, i) => {
      const found = slot ? view.slot(address, slot, out.subarray(8)) : view.account(address, out.fill(0))
      const value = found === Lookup.missing ? undefined : bigintFrom(out.subarray(8, 40))
      const expected = known.has(i) || isHidden(i, number) ? states[number]?.[i] : undefined
      assert.equal(value, expected, `key ${i} at block ${number}`)
    })
  }
  const number = prng.between(storeView.historyFrom, states.length - 1)
  const state = states[number] as State
  for (const address of storeView.hasPartialState ? [] : ADDRESSES) {
    const filled = KEYS.filter((key, i) => key.slot && key.address === address && state[i] !== 0n)
    const view = storeView.stateAt(number)
    assert.equal(view.hasStorage?.(address), filled.length > 0)
    assert.equal([...(view.slotKeys?.(address) ?? [])].length, filled.length)
    if (storeView.hasHashOnlySlots(keccak256(address), number)) continue
    const listed = storeView.plainSlots(slotsOf(keccak256(address))).map((key) => toHex(key, 32))
    for (const { slot } of filled) assert.ok(listed.includes(toHex(slot as Uint8Array)))
  }
  if (!storeView.hasPartialState) return
  const listed: string[] = []
  for (let from: Uint8Array | undefined = FIRST_ROW; from !== undefined;) {
    const { rows, next } = storeView.localRows(number, { from, rowsMax: 3 })
    listed.push(...rows.map(({ key }) => toHex(key)))
    from = next
  }
  // A slot that a marker hides needs a row only if it is not zero.
  const optional = TAGGED.filter((_, i) => isHidden(i, number) && state[i] === 0n)
  const expected = [
    ...ADDRESSES.flatMap((address, who) =>
      (clearedAt[who] as number) <= number ? toHex(withTag(Tag.cleared, keccak256(address))) : [],
    ),
    ...TAGGED.filter((_, i) => known.has(i) || isHidden(i, number)),
  ]
  const isRequired = (key: string): boolean => !optional.includes(key as Hex)
  assert.deepEqual(listed.filter(isRequired), expected.filter(isRequired).sort())
}

function textOf(address: Uint8Array, slot: Uint8Array = new Uint8Array()): string {
  return toHex(concatBytes(address, slot))
}

function changesOf(state: State, includes: (i: number) => boolean) {
  const listed = KEYS.flatMap((key, i) => (includes(i) ? [{ ...key, value: state[i] as bigint }] : []))
  return {
    accounts: listed.flatMap(({ address, slot, value }) =>
      slot ? [] : [{ address, after: value === 0n ? undefined : { nonce: 1n, balance: value, codeHash } }],
    ),
    slots: listed.flatMap(({ address, slot, value }) =>
      slot ? [{ address, key: slot, value: bigintTo(value, 32) }] : [],
    ),
  }
}

function rootOf(state: State): Uint8Array {
  const { accounts, slots } = changesOf(state, (i) => state[i] !== 0n)
  return stateRoot(accounts, slots)
}

function viewOf(state: State): StateView {
  const word = (address: Uint8Array, slot?: Uint8Array): Uint8Array =>
    bigintTo(
      state[KEYS.findIndex((key) => textOf(key.address, key.slot) === textOf(address, slot))] as bigint,
      32,
    )
  return {
    account(address, out) {
      out.set(concatBytes(bigintTo(1n, 8), word(address), codeHash))
      return word(address).some(Boolean) ? Lookup.found : Lookup.absent
    },
    slot: (address, slot, out) => (out.set(word(address, slot)), Lookup.found),
    code: () => undefined,
    blockHash: () => Lookup.absent,
  }
}
