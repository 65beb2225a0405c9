import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { deltaFromDiffs } from '#ethereum/chain/delta/state-diff.ts'
import { prove } from '#ethereum/chain/trie/proof.ts'
import { ACCOUNTS, storageOwner, type TrieReader } from '#ethereum/chain/trie/rows.ts'
import { trieRootOf } from '#ethereum/chain/trie/update.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { openStore } from '#store/open-store.ts'
import { blockRows } from '#store/rows/block-rows.ts'
import { withView, type Store } from '#store/store.ts'
import { createChainBuilder } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { after, contents, edit, FIRST, genesisWorld, rootOf, type World } from '#store/testing/trie-world.ts'
import { createNodeCache, diffStatesUpTo, type NodeSource, type Side } from './diff-states.ts'
import { TimeSlices } from '#base/io/time-slices.ts'

function storeOf(world: World) {
  const builder = createChainBuilder({ ...contents(world), number: FIRST, stateRoot: rootOf(world) })
  const store = openStore(memoryKeyValue(), { compress: stored, trie: true })
  store.initialise(builder.identity, builder.genesis)
  return { store, builder }
}

function diff(stores: Record<Side, Store>, leavesMax: number) {
  const read = <T>(side: Side, use: (rows: TrieReader) => T): T =>
    withView(stores[side], (view) => use(view.trieRows() ?? assert.fail('the trie must stay verified')))
  const source: NodeSource = {
    nodes: (missing, received) =>
      received.add(
        missing.flatMap(({ side, owner, path }) =>
          read(side, (rows) => prove(rows, owner ? storageOwner(owner) : ACCOUNTS, path)),
        ),
      ),
    codes: async () => {},
  }
  const root = (side: Side) => read(side, (rows) => trieRootOf(rows, ACCOUNTS))
  const slices = new TimeSlices(createVirtualClock(), new AbortController().signal)
  return diffStatesUpTo({ before: root('before'), after: root('after') }, leavesMax, {
    source,
    slices,
    cache: createNodeCache(),
  })
}

test('bounded differences lead a store to a moving target, block by block or in bulk', async () => {
  const moves = fc.array(fc.array(edit, { maxLength: 6 }), { minLength: 1, maxLength: 3 })
  const heals = fc.property(
    moves,
    fc.integer({ min: 1, max: 12 }),
    fc.boolean(),
    async (edits, leavesMax, isBulk) => {
      const { store, builder } = storeOf(genesisWorld)
      let world = genesisWorld
      let target = store
      let isHealed = false
      for (let step = 0; !isHealed; step++) {
        if (step < edits.length) target = storeOf((world = after(world, edits[step] ?? []))).store
        const { accounts, isComplete } = await diff({ before: store, after: target }, leavesMax)
        const { delta } = deltaFromDiffs(accounts)
        assert.ok(delta.slots.count <= leavesMax + 1)
        assert.ok(isComplete || delta.accounts.count + delta.slots.count > 0, 'each step must make progress')
        isHealed = isComplete && step >= edits.length - 1
        // The store checks the root of the last frame.
        const frame: Frame = {
          ...builder.next({ stateRoot: rootOf(world) }),
          delta,
          level: isHealed ? 'healed' : 'healing',
        }
        if (isBulk) {
          const bulk = store.bulk()
          bulk.add(blockRows(frame, stored))
          bulk.finish(() => {})
        } else {
          store.commit((writer) => writer.apply(frame))
          store.commit((writer) => writer.apply(writer.undo()))
        }
        const { number } = frame.block.header
        withView(store, (view) => {
          assert.deepEqual([view.isInGap(FIRST), view.isInGap(number)], [false, !isHealed])
          assert.deepEqual(view.proofsAt(number)?.stateRoot(), isHealed ? rootOf(world) : undefined)
        })
      }
    },
  )
  await fc.assert(heals, { numRuns: 25 })
})
