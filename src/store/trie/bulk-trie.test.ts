import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import '#test/support/wasm.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { toHex } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { blockRows } from '#store/rows/block-rows.ts'
import { openStore } from '#store/open-store.ts'
import { comparable, dumpTables } from '#store/testing/dump.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { killAfter, Killed } from '#store/testing/kill-after.ts'
import {
  after,
  difference,
  type Edit,
  edit,
  genesisWorld,
  rootOf,
  type World,
  worldBuilder,
} from '#store/testing/trie-world.ts'
import { sized } from '#test/support/size.ts'

type Edits = readonly Edit[]

const histories = fc.array(fc.array(edit, { maxLength: 6 }), { minLength: 1, maxLength: 14 })

function chainOf(histories: readonly Edits[], wrongAt = -1) {
  const builder = worldBuilder()
  let world: World = genesisWorld
  const frames = histories.map((edits, i): Frame => {
    const next = after(world, edits)
    const stateRoot = rootOf(i === wrongAt ? world : next)
    const frame = builder.next({ ...difference(world, next), stateRoot, extra: String(i) })
    world = next
    return frame
  })
  return { builder, frames }
}

function storeOf(kv: KeyValue, { identity, genesis }: ReturnType<typeof worldBuilder>) {
  const store = openStore(kv, { compress: stored, trie: true })
  store.initialise(identity, genesis)
  return store
}

/** Applies blocks one by one, then drops all history. */
function oneByOne({ builder, frames }: ReturnType<typeof chainOf>) {
  const kv = memoryKeyValue()
  const store = storeOf(kv, builder)
  for (const frame of frames) store.commit((writer) => writer.apply(frame))
  const last = frames.at(-1)?.block.header.number ?? 0
  for (let done = false; !done;) store.commit((writer) => void (done = writer.pruneHistory(last, 100)))
  return rowsOf(kv)
}

const rowsOf = (kv: KeyValue) => comparable(dumpTables(kv))

function atOnce(kv: KeyValue, builder: ReturnType<typeof worldBuilder>, frames: readonly Frame[]): void {
  const bulk = storeOf(kv, builder).bulk()
  for (const frame of frames) bulk.add(blockRows(frame, stored))
  assert.ok(bulk.verifyRoot())
  bulk.finish(() => {})
}

test('bulk apply produces the same trie rows as applying blocks one by one', async () => {
  await fc.assert(
    fc.property(histories, fc.nat(13), (history, some) => {
      const chain = chainOf(history)
      const kv = memoryKeyValue()
      const store = storeOf(kv, chain.builder)
      // Some blocks are applied one by one first; the bulk run drops their history.
      for (const frame of chain.frames.slice(0, some)) store.commit((writer) => writer.apply(frame))
      if (some < chain.frames.length) {
        atOnce(kv, chain.builder, chain.frames.slice(some))
        assert.deepEqual(rowsOf(kv), oneByOne(chain))
      }
    }),
    { numRuns: sized(20, 60) },
  )
})

test('bulk apply recovers from a kill at any transaction when the same and later blocks are applied', async () => {
  await fc.assert(
    fc.property(histories, fc.double({ min: 0.3, max: 1, noNaN: true }), (history, part) => {
      const chain = chainOf(history)
      const expected = oneByOne(chain)
      const first = Math.ceil(chain.frames.length * part)
      for (let transactions = 0; ; transactions++) {
        const kv = memoryKeyValue()
        storeOf(kv, chain.builder)
        let isDead = false
        try {
          atOnce(killAfter(kv, transactions), chain.builder, chain.frames.slice(0, first))
        } catch (error) {
          if (!(error instanceof Killed)) throw error
          isDead = true
        }
        const { head } = storeOf(kv, chain.builder).view().heads
        const left = chain.frames.filter(({ block }) => block.header.number > head.number)
        if (left.length > 0) atOnce(kv, chain.builder, left)
        assert.deepEqual(rowsOf(kv), expected, `killed after ${transactions} transactions`)
        if (!isDead) return
      }
    }),
    { numRuns: sized(4, 10) },
  )
})

test('bulk apply writes no state if the last root is wrong, and reports both roots in an incomplete store', () => {
  const history = [1, 2, 3].map((balance): Edits => [{ who: 4, balance, slots: [[1, balance % 2]] }])
  const { builder, frames } = chainOf(history, 2)
  const kv = memoryKeyValue()
  const store = storeOf(kv, builder)
  const { bodies: _bodies, ...before } = dumpTables(kv)
  const bulk = store.bulk()
  for (const frame of frames) bulk.add(blockRows(frame, stored))
  assert.equal(bulk.verifyRoot(), false)
  const { bodies: _rest, ...now } = dumpTables(kv)
  assert.deepEqual(now, before)
  store.commit((writer) => writer.setCatchingUpTo(frames.at(-1)?.block.header.number))
  const again = store.bulk()
  for (const frame of frames) again.add(blockRows(frame, stored))
  assert.ok(again.verifyRoot(), 'verifyRoot must pass while the root is still unknown')
  assert.throws(
    () => again.finish(() => {}),
    (error) =>
      faultCode(error) === 'store/state-root' &&
      String(error).includes(toHex(frames.at(-1)?.block.header.stateRoot ?? new Uint8Array(32))),
  )
})

test('a delta that deletes an account without clearing its storage is refused, although its root matches', () => {
  const next = after(genesisWorld, [{ who: 4, balance: 0, slots: [] }])
  const builder = worldBuilder()
  const frame = builder.next({ ...difference(genesisWorld, next), cleared: [], stateRoot: rootOf(next) })
  const store = storeOf(memoryKeyValue(), builder)
  assert.throws(() => store.commit((writer) => writer.apply(frame)), /does not clear its storage/)
  const bulk = store.bulk()
  bulk.add(blockRows(frame, stored))
  assert.equal(bulk.verifyRoot(), false)
})
