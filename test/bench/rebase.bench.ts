/**
 * Benchmark: the cost of state reads after a month of daily snapshots and rebases, compared with the first
 * day and with a store that never rebases. Each day changes 0.5 % of the slots, which corresponds to 7,200
 * blocks of 1,500 keys among mainnet's 2 billion.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { refOf } from '#chain/block/frame.ts'
import { Lookup } from '#chain/state-view.ts'
import { openChunkReader, openLocalChunks } from '#service/snapshot/locations.ts'
import { assert } from '#lib/assert.ts'
import { openScratch } from '#store/lmdb/scratch.ts'
import { openScope, type Scope } from '#lib/scope.ts'
import { writeLayers } from '#snapshot/create/layers.ts'
import { readState } from '#snapshot/create/read-state.ts'
import type { Manifest, Run } from '#store/chunks/manifest.ts'
import { transientSlotKey } from '#store/base-state/hashed-keys.ts'
import { openStore } from '#store/open-store.ts'
import { encodeSlot } from '#store/rows/rows.ts'
import { inSnapshot, type Store } from '#store/store.ts'
import { stored } from '#store/testing/stored.ts'
import '#test/support/wasm.ts'
import { integerFlag } from '#tools/flags.ts'
import type { Bench } from './bench.ts'
import { median } from './load.ts'
import { genesis, identity } from './m1/preload.ts'
import { addressOf, createRandom, slotKey, slotValue } from './m1/world.ts'

const [CONTRACTS, DAYS, SHARE_A_DAY] = [1_000, 30, 0.005]
const [READS, ROUNDS] = [5_000, 15]

export const bench: Bench = {
  name: 'rebase',
  summary: 'reads from a snapshot-based store: on the first day, and after a month with and without rebases',
  flags: ['slots'],
  async run({ quick, flags }) {
    const slots = integerFlag(flags, 'slots', quick ? 100_000 : 1_000_000)
    await using scope = openScope('rebase')
    const dir = mkdtempSync(join(tmpdir(), 'drover-bench-'))
    scope.defer(() => rmSync(dir, { recursive: true }))
    const [first, rebased, neverRebased] = ['day 1', 'day 30', 'day 30, never rebased'].map((name) =>
      storeIn(dir, name, scope),
    ) as [Subject, Subject, Subject]
    const random = createRandom(1)
    const some = (count: number): number[] =>
      Array.from({ length: count }, () => Math.floor(random() * slots))
    for (let at = 0; at < slots; at += 10_000)
      rebased.write(
        Array.from({ length: 10_000 }, (_, i) => at + i),
        0,
      )
    let snapshot = await rebased.rebase([])
    for (const { store } of [first, neverRebased]) store.commit((writer) => writer.setBaseSnapshot(snapshot))
    for (let day = 1; day <= DAYS; day++) {
      const changed = some(slots * SHARE_A_DAY)
      for (const one of day === 1 ? [first, rebased, neverRebased] : [rebased, neverRebased])
        one.write(changed, day)
      if (day < DAYS) snapshot = await rebased.rebase(snapshot.layers)
    }
    const all = [first, rebased, neverRebased]
    const rounds = Array.from({ length: ROUNDS }, () => all.map(({ store }) => readUs(store, some(READS))))
    const us = (i: number): number => median(rounds.map((round) => round[i] as number))
    const rows = all.map(({ name, kv }, i) => ({
      what: 'a random slot',
      server: name,
      us: us(i),
      '÷ day 1': us(i) / us(0),
      'local layer KB': kv.bytes('storage') / 1_000,
    }))
    return { rows, more: { layers: snapshot.layers.length - 1 } }
  },
}

type Subject = ReturnType<typeof storeIn>

function storeIn(dataPath: string, name: string, scope: Scope) {
  const [kv, scratch] = [
    openScratch(join(dataPath, name), scope),
    openScratch(join(dataPath, `${name} scratch`), scope),
  ]
  const [repository, chunks] = [
    openLocalChunks({ dataPath, freeDiskBytesMin: 0 }),
    openChunkReader({ dataPath, snapshots: [] }, scope),
  ]
  const store = openStore(kv, { compress: stored, chunks })
  store.initialise(identity, { header: genesis.header, hashesBelow: new Uint8Array(0) })
  return {
    name,
    kv,
    store,
    write: (slots: readonly number[], day: number) =>
      kv.write((tx) =>
        slots.forEach((slot) =>
          tx.put('storage', transientSlotKey(...keyOf(slot)), encodeSlot(slotValue(0, slot, day))),
        ),
      ),
    async rebase(before: readonly Run[]): Promise<Manifest> {
      const parts = { kv, scratch, repository, base: repository, copy: undefined, step: async () => {} }
      const state = await readState(0, (read) => inSnapshot(store, read), parts)
      const layers = await writeLayers(state(), before, parts)
      const snapshot = await repository.publish('manifests', {
        layers,
        block: refOf(genesis.header),
      } as Manifest)
      store.commit((writer) => writer.setBaseSnapshot(snapshot))
      for (let rows = 0; inSnapshot(store, (view) => view.baseMarker()?.next.length); )
        store.commit((writer) => writer.sweep(chunks, () => ++rows % 1_000 > 0))
      return snapshot
    },
  }
}

const keyOf = (slot: number) => [addressOf(slot % CONTRACTS), slotKey(0, slot)] as const

function readUs(store: Store, slots: readonly number[]): number {
  const [keys, out, before] = [slots.map(keyOf), new Uint8Array(32), process.cpuUsage()]
  inSnapshot(store, (view) => {
    const state = view.stateAt(0)
    for (const [address, slot] of keys)
      assert(state.slot(address, slot, out) === Lookup.found, 'every slot exists')
  })
  const { user, system } = process.cpuUsage(before)
  return (user + system) / slots.length
}
