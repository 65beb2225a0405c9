/**
 * Differential random walk: a snapshot-based store and a flat store get the same blocks, reorgs, merges and
 * prunes. In between, the first one takes snapshots, rebases and sweeps. There are few keys and values, so
 * keys often return to an earlier value, and accounts are often deleted and created again.
 */
import assert from 'node:assert/strict'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import { valuesBefore } from '#ethereum/chain/delta/values-before.ts'
import { ACCOUNT_BYTES, EMPTY_CODE_HASH, Lookup } from '#ethereum/chain/state-view.ts'
import { bigintTo, fromHex } from '#base/lib/bytes.ts'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { canRebaseOnto } from '#cluster/snapshot/restore/rebase.ts'
import { addLayer, writeLayers } from '#cluster/snapshot/create/layers.ts'
import { readState } from '#cluster/snapshot/create/read-state.ts'
import { openBaseStore } from '#store/base-state/base.ts'
import type { Manifest } from '#store/chunks/manifest.ts'
import { difference } from '#store/chunks/sorted-rows.ts'
import { openStore } from '#store/open-store.ts'
import { Tag, withTag } from '#store/rows/rows.ts'
import type { StoreView } from '#store/store-view.ts'
import { withView, type StoreWriter } from '#store/store.ts'
import { EAGER_MERGES } from '#store/testing/eager-merges.ts'
import { createChainBuilder, makeAddress, withoutPreimages } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import '#test/support/wasm.ts'
import { memoryRepository } from './memory-objects.ts'

const ADDRESSES = [1, 2, 3, 4].map((n) => makeAddress(n))
const WORDS = [0n, 1n, 2n].map((n) => bigintTo(n, 32))
const codeHash = fromHex(EMPTY_CODE_HASH)

/**
 * Runs `operations` random steps and returns how often each kind ran.
 * @throws if the two stores differ
 */
export async function walkLayeredStore(seed: number, operations: number): Promise<Walk['counts']> {
  const prng = createPrng(seed)
  const walk = new Walk(prng)
  await walk.begin()
  const weights = {
    block: 6,
    undo: 1,
    finalize: 2,
    merge: 4,
    prune: 1,
    snapshot: 1,
    rebase: 2,
    sweep: 6,
    read: 3,
  }
  const names = Object.entries(weights).flatMap(([name, weight]) =>
    Array<keyof typeof weights>(weight).fill(name as never),
  )
  for (let i = 0; i < operations; i++) await walk[prng.pick(names)]()
  return walk.counts
}

class Walk {
  readonly counts = { reads: 0, rebases: 0, layered: 0, sweeps: 0, missing: 0 }
  readonly #prng: Prng
  readonly #location = memoryRepository(300)
  readonly #chunks = this.#location.chunks()
  readonly #chain = createChainBuilder()
  readonly #kv = memoryKeyValue()
  readonly #scratch = memoryKeyValue()
  readonly #base = openBaseStore(memoryKeyValue())
  readonly #flat = openStore(memoryKeyValue(), { compress: stored })
  readonly #top = openStore(this.#kv, {
    compress: stored,
    policy: EAGER_MERGES,
    chunks: this.#chunks,
    base: this.#base,
  })
  readonly #frames: Frame[] = []
  readonly #snapshots: Manifest[] = []
  #final = 0

  constructor(prng: Prng) {
    this.#prng = prng
  }

  async begin(): Promise<void> {
    const { identity, genesis } = this.#chain
    this.#flat.initialise(identity, genesis)
    this.#top.initialise(identity, { header: genesis.header, hashesBelow: new Uint8Array(0) })
    await this.snapshot()
    this.rebase()
  }

  block(): void {
    const { pick, between, chance } = this.#prng
    const frame = withView(this.#flat, (view) => {
      const state = view.stateAt(this.#frames.length)
      const address = pick(ADDRESSES)
      const key = pick(WORDS)
      const value = pick(WORDS)
      const exists = state.account(address, new Uint8Array(ACCOUNT_BYTES)) === Lookup.found
      const isDeleted = exists && address === this.#doomed() && chance(0.3)
      const after = isDeleted ? undefined : { nonce: 1n, balance: BigInt(between(1, 2)), codeHash }
      const made = this.#chain.next({
        parent: this.#frames.at(-1) ?? this.#chain.genesis,
        extra: `${between(0, 1e9)}`,
        accounts: isDeleted || !exists || chance(0.3) ? [{ address, after }] : [],
        slots: isDeleted ? [] : [{ address, key, value }],
        cleared: isDeleted && state.hasStorage?.(address) ? [address] : [],
      })
      return { ...made, before: valuesBefore(made.delta, state) }
    })
    const applied = chance(0.3) ? withoutPreimages(frame) : frame
    this.#frames.push(applied)
    this.#both((writer) => writer.apply(applied))
  }

  /** The account that blocks may delete now. Each gets its turn after snapshots have its slots. */
  #doomed(): Uint8Array | undefined {
    return ADDRESSES[Math.floor(this.#frames.length / 30) - 1]
  }

  undo(): void {
    for (let left = this.#prng.between(1, 6); left > 0 && this.#frames.length > this.#final; left--) {
      const frame = this.#frames.pop()
      this.#flat.commit((writer) => writer.undo())
      this.#top.commit((writer) => assert.deepEqual(writer.undo(), frame))
    }
  }

  finalize(): void {
    this.#final = Math.min(this.#frames.length, this.#final + this.#prng.between(0, 4))
    const mark = this.#refAt(this.#final)
    this.#top.commit((writer) => writer.setFinality({ safe: mark, finalized: mark, verified: mark }))
  }

  merge(): void {
    this.#top.commit((writer) => writer.merge())
  }

  prune(): void {
    const to = this.#final - this.#prng.between(0, 8)
    this.#both((writer) => writer.pruneHistory(to, 100))
  }

  async snapshot(): Promise<void> {
    const { repository } = this.#location
    const parts = {
      repository,
      base: repository,
      kv: this.#kv,
      copy: undefined,
      scratch: this.#scratch,
      step: async () => {},
    }
    const state = await readState(this.#final, (read) => withView(this.#top, read), parts)
    // The store's own markers would hide a cleared slot that the snapshot has kept.
    for await (const rows of state.rows())
      for (const { key, value } of rows) {
        const tagged = withTag(key.length === 64 ? Tag.slot : Tag.account, key)
        assert.deepEqual(
          value,
          withView(this.#flat, (view) => view.valueAt(this.#final, tagged)),
        )
      }
    const last = this.#snapshots.at(-1)
    const isIncremental = last !== undefined && last.id === state.baseId
    const layers = isIncremental
      ? await addLayer(await state.changes(this.#chunks(last.id)), last.layers, parts)
      : await writeLayers(state.rows(), last?.layers ?? [], parts)
    for await (const wrong of difference(repository.state(layers), state.rows())) assert.deepEqual(wrong, [])
    this.#snapshots.push(await repository.publish({ layers, block: this.#refAt(this.#final) } as Manifest))
  }

  rebase(): void {
    const next = withView(this.#top, (view) =>
      this.#snapshots.slice(-4).find((one) => canRebaseOnto(one, view)),
    )
    if (next === undefined) return
    this.#top.commit((writer) => writer.setBaseSnapshot(next))
    this.counts.rebases++
    if (next.layers.length > 1) this.counts.layered++
    this.read()
  }

  sweep(): void {
    const before = this.#kv.bytes('storage')
    this.#top.commit((writer) => writer.sweep(this.#chunks, () => this.#prng.chance(0.4)))
    if (this.#kv.bytes('storage') < before) this.counts.sweeps++
  }

  read(): void {
    const number = withView(this.#top, ({ historyFrom }) =>
      this.#prng.between(historyFrom, this.#frames.length),
    )
    withView(this.#top, (top) => withView(this.#flat, (flat) => this.#compare(top, flat, number)))
    this.counts.reads++
  }

  #compare(top: StoreView, flat: StoreView, number: number): void {
    const base = top.baseMarker()?.block ?? assert.fail()
    // A snapshot from after a clearing lacks the cleared slots. Nothing else may be missing.
    const mayLackSlots = Math.min(top.lastClearedAt, base.number) > number
    for (const address of ADDRESSES)
      for (const slot of [undefined, ...WORDS]) {
        const read = (view: StoreView, at: number) => {
          const state = view.stateAt(at)
          const out = new Uint8Array(ACCOUNT_BYTES)
          return { found: slot ? state.slot(address, slot, out) : state.account(address, out), out }
        }
        // A store that was restored from the same snapshot may have left its value in the base store.
        if (slot && base.number >= flat.historyFrom && read(top, number).found === Lookup.missing) {
          const value = read(flat, base.number).out.slice(0, 32)
          this.#base.insert(base.hash, [{ kind: 'slot', address, slot, value }])
        }
        const own = read(top, number)
        if (slot && mayLackSlots && own.found === Lookup.missing) this.counts.missing++
        else assert.deepEqual(own, read(flat, number), `the state of block ${number} differs`)
      }
  }

  #refAt(number: number) {
    return refOf((this.#frames[number - 1]?.block ?? this.#chain.genesis).header)
  }

  #both(change: (writer: StoreWriter) => void): void {
    for (const store of [this.#flat, this.#top]) store.commit(change)
  }
}
