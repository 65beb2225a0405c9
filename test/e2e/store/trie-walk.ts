/**
 * A random walk over a store whose trie is being built: blocks, reorgs, storage wipes, merges, bulk runs, build
 * steps, imports, restarts of state sync, rebases, sweeps and kills, in any order. Whenever the store calls its trie
 * verified, its rows must be those of the model's state, and every block that has proofs must have the right root.
 */
import assert from 'node:assert/strict'
import '#test/support/wasm.ts'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { valuesBefore } from '#ethereum/chain/delta/values-before.ts'
import { Lookup } from '#ethereum/chain/state-view.ts'
import { updateHashedState } from '#ethereum/chain/trie/state-trie.ts'
import { bigintFrom, compareBytes, toHex } from '#base/lib/bytes.ts'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { type KeyValue, reading } from '#base/io/storage/key-value.ts'
import { END_KEY, FIRST_KEY, isEnd, keyOf } from '#store/base-state/entries.ts'
import { addRange, resetSyncedState } from '#store/base-state/synced-state.ts'
import type { ChunkReader } from '#store/chunks/lookup.ts'
import { openStore } from '#store/open-store.ts'
import { blockRows } from '#store/rows/block-rows.ts'
import type { StoreView } from '#store/store-view.ts'
import { withView, type Store } from '#store/store.ts'
import { EAGER_MERGES } from '#store/testing/eager-merges.ts'
import { withoutPreimages } from '#store/testing/frame-builder.ts'
import { killAfter, Killed } from '#store/testing/kill-after.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { chunksOf, entriesOf, trieRowsOf } from '#store/testing/trie-bases.ts'
import {
  ADDRESSES,
  after,
  difference,
  FIRST,
  genesisWorld,
  rootOf,
  SLOTS,
  type World,
  worldBuilder,
} from '#store/testing/trie-world.ts'
import { rowsWithoutHistory } from '#store/trie/block-trie.ts'
import { checkViewTrie } from '#store/trie/check-trie.ts'
import { changesOfEntries } from '#store/trie/state-changes.ts'

export type Base = 'genesis' | 'synced state' | 'snapshot'

const WEIGHTS = {
  block: 12,
  undo: 3,
  merge: 4,
  finalize: 2,
  bulk: 1,
  step: 24,
  finish: 1,
  rebuild: 1,
  rebuildRange: 1,
  import: 1,
  changeBase: 5,
  sweep: 4,
}

/** Runs `operations` random operations and then completes the build. Adds the cases that occurred to `seen`. */
export function walkTrie(
  base: Base,
  { seed, operations }: { seed: number; operations: number },
  seen: Set<string>,
): void {
  const prng = createPrng(seed)
  const walk = new Walk(base, prng, seen)
  const names = Object.entries(WEIGHTS).flatMap(([name, weight]) =>
    Array<keyof typeof WEIGHTS>(weight).fill(name as never),
  )
  for (let i = 0; i < operations; i++) walk[prng.pick(names)]()
  walk.finish()
}

interface Link {
  readonly world: World
  readonly frame?: Frame
}

class Walk {
  readonly #base: Base
  readonly #prng: Prng
  readonly #seen: Set<string>
  readonly #builder = worldBuilder()
  readonly #kv = memoryKeyValue()
  readonly #copy = memoryKeyValue()
  readonly #snapshots = new Map<string, { readonly read: ChunkReader; readonly world: World }>()
  /** Supplies the values before each block. */
  readonly #flat = openStore(memoryKeyValue(), { compress: stored })
  readonly #chain: Link[] = [{ world: genesisWorld }]
  #store: Store
  /** The index in `#chain` of the finalized block. */
  #final = 0

  constructor(base: Base, prng: Prng, seen: Set<string>) {
    this.#base = base
    this.#prng = prng
    this.#seen = seen
    const { identity, genesis } = this.#builder
    this.#flat.initialise(identity, genesis)
    const start = base === 'genesis' ? genesis : { header: genesis.header, hashesBelow: new Uint8Array(0) }
    openStore(this.#kv, { compress: stored }).initialise(identity, start)
    this.#store = this.#open(this.#kv)
    this.changeBase()
  }

  block(): void {
    this.#note('block')
    const frame = this.#nextFrame()
    this.#store.commit((writer) => writer.apply(frame))
    this.#check()
  }

  undo(): void {
    for (let left = this.#prng.between(1, 5); left > 0 && this.#chain.length - 1 > this.#final; left--) {
      this.#note('undo')
      const was = this.#store.trieStatus()
      if (was.kind === 'verified' && was.from === this.#head().number) this.#seen.add('undo below the build')
      const { frame } = this.#chain.pop() as Link
      for (const store of [this.#flat, this.#store]) store.commit((writer) => void writer.undo())
      const hasChangeSet = was.kind === 'verified' && was.from <= this.#head().number
      const needsBase = frame?.delta.cleared.length && this.#base !== 'genesis' && !hasChangeSet
      if (needsBase) this.#seen.add('wipe undone without a change set')
      else assert.equal(this.#store.trieStatus().kind, was.kind)
      this.#check()
    }
  }

  merge(): void {
    this.#store.commit((writer) => writer.merge())
  }

  finalize(): void {
    this.#final = Math.min(this.#chain.length - 1, this.#final + this.#prng.between(0, 3))
    const mark = this.#refAt(this.#final)
    this.#store.commit((writer) => {
      writer.setFinality({ safe: mark, finalized: mark, verified: mark })
      writer.pruneHistory(mark.number - this.#prng.between(0, 3), 20)
    })
  }

  bulk(): void {
    this.#note('bulk')
    const frames = Array.from({ length: this.#prng.between(1, 4) }, () => this.#nextFrame())
    const run = (store: Store): void => {
      const bulk = store.bulk()
      for (const frame of frames) bulk.add(blockRows(frame, stored))
      assert.ok(bulk.verifyRoot())
      bulk.finish(() => {})
    }
    if (this.#isKilled(run, this.#prng.between(0, 16))) {
      this.#store.buildTrie(1_000)
      frames.push(this.#nextFrame())
      run(this.#store)
    }
    this.#final = this.#chain.length - 1
    this.finalize()
    this.#check()
  }

  step(): void {
    const leavesMax = this.#prng.pick([1, 3, 10, 40, 100])
    if (this.#store.keepsTrie()) return
    if (this.#prng.chance(0.2))
      this.#isKilled((store) => store.buildTrie(leavesMax), this.#prng.between(0, 4))
    else this.#store.buildTrie(leavesMax)
    this.#check()
  }

  finish(): void {
    for (let steps = 0; ; steps++) {
      const { kind } = this.#store.buildTrie(50)
      if (kind === 'verified') break
      assert.ok(steps < 1_000 && (kind === 'building' || kind === 'waiting'), `the build ends with ${kind}`)
      if (kind === 'waiting') this.changeBase()
    }
    const root = rootOf(this.#top().world)
    assert.equal(
      withView(this.#store, (view) => checkViewTrie(view, root, { onProgress() {} })),
      undefined,
    )
    this.#check()
  }

  rebuild(): void {
    this.#store.rebuildTrie()
  }

  /** Damages the trie within a random range, and builds that range again. */
  rebuildRange(): void {
    if (!this.#store.keepsTrie()) return
    const others = entriesOf(this.#edited(this.#edited(this.#top().world)))
    const keys = [FIRST_KEY, ...others.map(keyOf), END_KEY]
    const first = this.#prng.between(0, keys.length - 2)
    const end = Math.min(keys.length - 1, first + this.#prng.between(1, 30))
    this.#store.rebuildTrie({ from: keys[first] as Uint8Array, to: keys[end] as Uint8Array })
    const damage = others
      .slice(Math.max(0, first - 1), end - 1)
      .map((entry) => (this.#prng.chance(0.3) ? { ...entry, value: new Uint8Array(0) } : entry))
    this.#kv.write((tx) => updateHashedState(rowsWithoutHistory(tx), changesOfEntries(damage)))
    this.#seen.add('range')
  }

  import(): void {
    const id = withView(this.#store, (view) => view.baseMarker()?.id)
    if (id === undefined) return
    const rows = trieRowsOf(entriesOf(this.#snapshots.get(id)?.world as World), this.#prng.between(1, 20))
    const run = (store: Store): void => {
      while (rows.length > 0) store.importTrie(rows.splice(0, 15))
      store.finishTrieImport()
      this.#seen.add('import')
    }
    this.#isKilled(run, this.#prng.between(0, 30))
  }

  changeBase(): void {
    if (this.#base === 'synced state') this.#sync()
    if (this.#base === 'snapshot') this.#rebase()
  }

  sweep(): void {
    this.#store.commit((writer) => writer.sweep(this.#chunks, () => this.#prng.chance(0.95)))
  }

  /** Adds a range that is read at the head, as state sync does, and sometimes starts again. */
  #sync(): void {
    let marker = withView(this.#store, (view) => view.stateSyncMarker())
    if (marker === undefined || this.#prng.chance(0.1)) {
      this.#note('new base')
      marker = resetSyncedState(this.#copy, this.#head())
    }
    const from = marker.next
    if (isEnd(from)) return
    const entries = entriesOf(this.#top().world).filter((entry) => compareBytes(keyOf(entry), from) >= 0)
    const [next] = entries.splice(this.#prng.between(20, 150))
    addRange(
      this.#copy,
      { from, to: next ? keyOf(next) : END_KEY, entries },
      { readAt: this.#head(), secondsLeft: 0 },
    )
  }

  #rebase(): void {
    const marker = withView(this.#store, (view) => view.baseMarker())
    const block = this.#refAt(this.#final)
    const { world } = this.#chain[this.#final] as Link
    if (marker !== undefined && (marker.next.length > 0 || block.number < marker.sweptAt)) return
    if (marker !== undefined) this.#note('new base')
    const id = this.#snapshots.size.toString(16).padStart(64, '0')
    const read = chunksOf([entriesOf(genesisWorld), entriesOf(world)], this.#prng.pick([7, 1_000]))
    this.#snapshots.set(id, { read, world })
    this.#store.commit((writer) => writer.setBaseSnapshot({ id, block }))
  }

  readonly #chunks = (id: string): ChunkReader => this.#snapshots.get(id)?.read as ChunkReader

  #open(kv: KeyValue): Store {
    return openStore(kv, {
      compress: stored,
      trie: true,
      policy: EAGER_MERGES,
      copy: this.#copy,
      chunks: this.#chunks,
    })
  }

  /** Runs `work` in a process that is killed after some transactions, and opens the store again. */
  #isKilled(work: (store: Store) => void, transactions: number): boolean {
    this.#store = this.#open(this.#kv)
    try {
      work(this.#open(killAfter(this.#kv, transactions)))
      return false
    } catch (error) {
      if (!(error instanceof Killed)) throw error
      this.#note('kill')
      return true
    }
  }

  #nextFrame(): Frame {
    const { world: before, frame: parent = this.#builder.genesis } = this.#top()
    const world = this.#edited(before)
    const extra = String(this.#prng.between(0, 1e9))
    const made = this.#builder.next({ ...difference(before, world), parent, stateRoot: rootOf(world), extra })
    if (made.delta.cleared.length > 0) this.#note('wipe')
    const values = withView(this.#flat, (view) => valuesBefore(made.delta, view.stateAt(this.#head().number)))
    const plain = this.#base === 'genesis' ? made : { ...made, before: values }
    const frame = this.#prng.chance(0.3) ? withoutPreimages(plain) : plain
    this.#flat.commit((writer) => writer.apply(made))
    this.#chain.push({ world, frame })
    return frame
  }

  #edited(world: World): World {
    const { between } = this.#prng
    let edited = world
    for (let left = between(0, 4); left > 0; left--) {
      const who = between(0, ADDRESSES.length - 1)
      const slots = Array.from(
        { length: who < 16 ? between(0, 6) : 0 },
        () => [between(0, SLOTS.length - 1), between(0, 2)] as const,
      )
      edited = after(edited, [{ who, balance: between(0, 3), slots }])
    }
    return edited
  }

  #check(): void {
    withView(this.#store, (view) => {
      const { kind } = view.trieStatus()
      assert.notEqual(kind, 'mismatch')
      assert.equal(view.trieRows() !== undefined, kind === 'verified', 'only a verified trie is used')
      this.#checkState(view)
      const from = view.proofsFrom()
      if (from === undefined) return
      assert.equal(view.proofsAt(from - 1), undefined)
      for (const { frame } of this.#chain.slice(from - FIRST)) {
        const { number, stateRoot } = frame?.block.header ?? this.#builder.genesis.header
        assert.deepEqual(view.proofsAt(number)?.stateRoot(), stateRoot, `the root of block ${number}`)
      }
      const rows = reading(this.#kv, (tx) => {
        const lines: string[] = []
        for (let row = tx.seek('trie', new Uint8Array(1)); row; row = tx.next('trie'))
          lines.push(toHex(row.key) + toHex(row.value))
        return lines
      })
      const expected = trieRowsOf(entriesOf(this.#top().world), this.#prng.between(5, 100))
      assert.deepEqual(
        rows,
        expected.map(({ key, value }) => toHex(key) + toHex(value)),
      )
    })
  }

  /** Compares one account's slots at one block. They may be missing, but never wrong. */
  #checkState(view: StoreView): void {
    const number = this.#prng.between(view.historyFrom, view.heads.head.number)
    const who = this.#prng.between(0, 15)
    const out = new Uint8Array(32)
    const state = view.stateAt(number)
    const account = this.#chain[number - FIRST]?.world.get(who)
    for (const [i, slot] of SLOTS.entries())
      if (state.slot(ADDRESSES[who] as Uint8Array, slot, out) !== Lookup.missing)
        assert.equal(bigintFrom(out), account?.slots.get(i) ?? 0n, `slot ${i} of ${who} at block ${number}`)
  }

  #note(event: string): void {
    const status = this.#store.trieStatus()
    this.#seen.add(`${event} in ${status.kind === 'building' ? status.stage : status.kind}`)
  }

  #top(): Link {
    return this.#chain.at(-1) as Link
  }

  #head() {
    return this.#refAt(this.#chain.length - 1)
  }

  #refAt(index: number) {
    return refOf(this.#chain[index]?.frame?.block.header ?? this.#builder.genesis.header)
  }
}
