import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { toHex } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { Replica, World } from '#replica/state-sync/testing/world.ts'
import { FIRST_KEY } from '#store/base-state/entries.ts'
import type { RootCheckPass } from '#store/base-state/root-check-marker.ts'
import { baseIdOf } from '#store/base-state/verified.ts'
import { openStore } from '#store/open-store.ts'
import { type Store, withView } from '#store/store.ts'
import { EAGER_MERGES } from '#store/testing/eager-merges.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { after, difference, genesisWorld, rootOf, worldBuilder } from '#store/testing/trie-world.ts'
import { createStateHasher, type PassStep } from './hash-state.ts'

function passAtHead(store: Store): RootCheckPass {
  return withView(store, (view) => ({
    block: view.heads.head,
    baseId: baseIdOf(view) ?? assert.fail(),
    startedAtMs: 0,
    next: toHex(FIRST_KEY),
  }))
}

/** Runs a pass to its end, with a new hasher for each step. The pass goes through JSON, as it does in a store. */
function finish(
  store: Store,
  entriesMax: number,
  between = (): void => {},
  pass = passAtHead(store),
): PassStep {
  for (;;) {
    between()
    const step = createStateHasher(store, entriesMax)(JSON.parse(JSON.stringify(pass)))
    if (step.kind !== 'advanced') return step
    pass = step.pass
  }
}

/** A store from genesis, whose blocks create, change and delete accounts and slots. */
function genesisStore(seed: number) {
  const prng = createPrng(seed)
  const builder = worldBuilder()
  const kv = memoryKeyValue()
  const store = openStore(kv, { compress: stored, policy: EAGER_MERGES })
  store.initialise(builder.identity, builder.genesis)

  const chain = [{ world: genesisWorld, parent: builder.genesis as Frame | typeof builder.genesis }]
  const grow = (): void => {
    const { world, parent } = chain.at(-1) ?? assert.fail()
    const slots = Array.from({ length: 4 }, () => [prng.between(0, 23), prng.between(0, 2)] as const)
    const next = after(world, [{ who: prng.between(0, 11), balance: prng.between(0, 5), slots }])
    const extra = toHex(prng.bytes(4))
    const frame = builder.next({ ...difference(world, next), parent, stateRoot: rootOf(next), extra })
    chain.push({ world: next, parent: frame })
    store.commit((writer) => writer.apply(frame))
  }
  const undo = (): void => {
    chain.pop()
    store.commit((writer) => void writer.undo())
  }
  return { kv, store, prng, grow, undo }
}

test('a pass over a full state gets its root while blocks are applied, undone, merged and compacted', () => {
  for (let seed = 0; seed < 2; seed++) {
    const { store, prng, grow, undo } = genesisStore(seed)
    for (let i = 0; i < 20; i++) grow()

    const between = (): void => {
      for (let i = 0; i < 16; i++) grow()
      for (let i = prng.between(0, 3); i > 0; i--) undo()
      store.commit((writer) => {
        const finalized = writer.head()
        writer.setFinality({ finalized, safe: finalized, verified: finalized })
        writer.merge()
        for (let i = 0; i < 3 && writer.shouldWiden(); i++) writer.widenHistory(50)
      })
    }
    assert.deepEqual(finish(store, 6 + 2 * seed, between), { kind: 'equal' }, `seed ${seed}`)
  }
})

test('a pass over a copy of the state gets its root while blocks clear storage and write it again', async () => {
  for (let seed = 0; seed < 4; seed++) {
    const world = new World(seed, { kept: 100, clearChance: 0.15 })
    Object.assign(world.node, { pageSize: () => 200, delayMs: () => 50 })
    const { store } = new Replica(world).start()
    await world.clock.advance(3_000)
    for (let i = 0; i < seed; i++) world.reorg(0)

    const between = (): void => {
      world.reorg(0)
      if (world.prng.chance(0.3)) store.flushDiffLayers()
      world.reorg(1)
    }
    assert.deepEqual(finish(store, 2 + seed, between), { kind: 'equal' }, `seed ${seed}`)
  }
})

test('a pass finds each wrong, missing or extra row', () => {
  const { kv, store, grow } = genesisStore(1)
  grow()
  store.flushDiffLayers()

  for (const table of ['accounts', 'storage'] as const) {
    const { key, value } = kv.write((tx) => structuredClone(tx.seek(table, FIRST_KEY))) ?? assert.fail()
    const other = key.with(-1, (key.at(-1) as number) ^ 1)
    for (const change of [
      () => kv.write((tx) => tx.put(table, key, value.with(-1, 99))),
      () => kv.write((tx) => tx.put(table, key, new Uint8Array(200))),
      () => kv.write((tx) => tx.remove(table, key)),
      () => kv.write((tx) => tx.put(table, other, value)),
    ]) {
      change()
      assert.equal(finish(store, 5).kind, 'differs', String(change))
      kv.write((tx) => (tx.put(table, key, value), tx.remove(table, other)))
      assert.equal(finish(store, 5).kind, 'equal')
    }
  }
})

test('a pass whose block is reorged out or pruned is lost, and finds no difference', () => {
  const { store, grow, undo } = genesisStore(1)
  grow()
  const reorged = passAtHead(store)
  undo()
  grow()
  assert.equal(finish(store, 5, undefined, reorged).kind, 'lost')

  const pruned = passAtHead(store)
  grow()
  store.commit((writer) => void writer.pruneHistory(writer.head().number, 100))
  assert.equal(finish(store, 5, undefined, pruned).kind, 'lost')
})
