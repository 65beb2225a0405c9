/** A store that is reset at gaps keeps its old blocks, so that backfill has to supply only what is missing. */
import assert from 'node:assert/strict'
import test from 'node:test'
import '#test/support/wasm.ts'
import { type Frame, refOf } from '#ethereum/chain/block/frame.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { concatBytes, fromHex } from '#base/lib/bytes.ts'
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { openStore } from '#store/open-store.ts'
import { CHAIN_TABLES } from '#store/retained-blocks.ts'
import { readBlockHash } from '#store/rows/chain-rows.ts'
import { withView, type Store } from '#store/store.ts'
import { dumpTables } from '#store/testing/dump.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { killAfter, Killed } from '#store/testing/kill-after.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { blockRows } from '#store/rows/block-rows.ts'

const FIRST = 101
const LAST = 190
const ANCESTOR_HASHES = 4
const NONE = new Uint8Array()
const before = { exists: NONE, nonces: NONE, balances: NONE, codeHashes: NONE, slotValues: NONE }
const builder = createChainBuilder({ number: FIRST - 1 })
const logsOf = (count: number) =>
  Array.from({ length: count }, (_, i) => [{ address: makeAddress(i), topics: [], data: NONE }])
const chain = Array.from({ length: LAST + 1 - FIRST }, (_, i) => builder.next({ logs: logsOf(i % 3) }))
const blockAt = (number: number): Frame => chain[number - FIRST] ?? assert.fail()

function startAt(number: number) {
  const below = chain.slice(number - FIRST - ANCESTOR_HASHES, number - FIRST)
  const hashesBelow = concatBytes(...below.map(({ block }) => fromHex(block.header.hash)))
  return { header: blockAt(number).block.header, hashesBelow }
}

/** Backfills down to `oldest`, and returns the numbers of the blocks that it had to supply. */
function backfill(store: Store, oldest: number): number[] {
  const supplied: number[] = []
  const next = (): number => withView(store, ({ chainFrom }) => chainFrom - 1)
  for (let number = next(); number >= oldest; number = next()) {
    store.commit((writer) => writer.prepend(blockAt(number)))
    store.commit((writer) => writer.joinPostings(5))
    supplied.push(number)
  }
  return supplied
}

/** Resets the store at a block, and kills it after every transaction of the reset. */
function reset(kv: KeyValue, store: Store, number: number): void {
  store.commit((writer) => writer.restartAt(startAt(number)))
  for (let transactions = 1; ; transactions++)
    try {
      return openStore(killAfter(kv, transactions), { compress: stored }).finishRestart()
    } catch (error) {
      if (!(error instanceof Killed)) throw error
    }
}

/** Applies canonical blocks and then a branch that will be reorged out. Returns the last canonical one. */
function follow(store: Store, start: number, prng: Prng): number {
  const last = start + prng.between(0, 8)
  const frames = chain.slice(start + 1 - FIRST, last + 1 - FIRST)
  for (let left = prng.pick([0, 0, 2, 7]); left > 0; left--)
    frames.push(builder.next({ parent: frames.at(-1) ?? blockAt(last), logs: logsOf(3), extra: 'orphan' }))
  for (const frame of frames)
    store.commit((writer) => {
      writer.apply({ ...frame, before })
      if (prng.chance(0.5)) writer.index(Number.POSITIVE_INFINITY)
    })
  return last
}

function createStore(start: number, blockHistory: number) {
  const kv = memoryKeyValue()
  const store = openStore(kv, { compress: stored, blockHistory })
  store.initialise(builder.identity, startAt(start))
  return { kv, store }
}

function chainRows(kv: KeyValue) {
  const tables = dumpTables(kv)
  // A body also records whether it came from the feed.
  return CHAIN_TABLES.filter((table) => table !== 'bodies').map((table) => tables[table])
}

test('after any gaps and reorgs, backfill supplies each block once and ends with the rows of a store without gaps', () => {
  for (let seed = 0; seed < 40; seed++) {
    const prng = createPrng(seed)
    let start = 120
    const { kv, store } = createStore(start, Number.POSITIVE_INFINITY)
    const had: number[] = []
    for (let gaps = prng.between(1, 3); gaps > 0; gaps--) {
      had.push(...backfill(store, start + 1 - prng.pick([0, 1, 3, 12])))
      for (let number = follow(store, start, prng); number > start; number--) had.push(number)
      start = withView(store, ({ heads }) => heads.head.number) + prng.between(1, 7)
      reset(kv, store, start)
      const tx = kv.read()
      for (let number = start - ANCESTOR_HASHES; number < start; number++)
        assert.deepEqual(
          readBlockHash(tx, number),
          fromHex(blockAt(number).block.header.hash),
          `seed ${seed}`,
        )
      tx.release()
      assert.equal(
        withView(store, (view) => view.blockFrame(had.at(-1) ?? 0)),
        undefined,
      )
    }
    had.push(...backfill(store, FIRST))
    assert.equal(had.length, start + 1 - FIRST, `seed ${seed}`)
    const whole = createStore(start, 0)
    backfill(whole.store, FIRST)
    assert.deepEqual(chainRows(kv), chainRows(whole.kv), `seed ${seed}`)
  }
})

test('a transaction is found in its canonical block, although a retained orphan has it too', () => {
  const { kv, store } = createStore(120, Number.POSITIVE_INFINITY)
  const { block, receipts } = blockAt(141)
  const { transactions, senders } = block
  const orphan = builder.next({ parent: blockAt(120), extra: 'orphan' })
  const apply = (frame: Frame) => store.commit((writer) => writer.apply({ ...frame, before }))
  apply({ ...orphan, block: { ...orphan.block, transactions, senders }, receipts })
  reset(kv, store, 140)
  const hash = transactions[0]?.hash ?? assert.fail()
  const find = () => withView(store, (view) => view.transaction(hash)?.number)
  assert.equal(find(), undefined)
  apply(blockAt(141))
  assert.equal(find(), 141)
  backfill(store, FIRST)
  assert.equal(find(), 141)
})

test('a reset drops the blocks that --block-history will not reach', () => {
  for (const [blockHistory, retainedTo] of [[0], [9], [10, 120]] as const) {
    const { kv, store } = createStore(120, blockHistory)
    backfill(store, 110)
    reset(kv, store, 130)
    assert.equal(
      withView(store, (view) => view.retainedTo()),
      retainedTo,
    )
    assert.equal(dumpTables(kv).bodies.length > 0, retainedTo !== undefined)
  }
})

test('a store that the feed has left behind retains its blocks at a join point, wherever it is killed', () => {
  const finality = { safe: refOf(blockAt(130).block.header), finalized: refOf(blockAt(130).block.header) }
  const point = { ...startAt(130), joined: { position: 50, machine: Uint8Array.of(1), finality, side: [] } }
  let isKilled = true
  for (let transactions = 0; isKilled; transactions++) {
    const { kv, store } = createStore(120, Number.POSITIVE_INFINITY)
    backfill(store, 110)
    try {
      openStore(killAfter(kv, transactions), { compress: stored }).initialise(builder.identity, point)
      isKilled = false
    } catch (error) {
      if (!(error instanceof Killed)) throw error
    }
    store.initialise(builder.identity, point)
    assert.equal(backfill(store, 110).length, 10)
    assert.equal(
      withView(store, ({ position }) => position),
      50,
    )
  }
})

test('a reset retains the blocks of a store that was killed in a catch-up batch', () => {
  for (let transactions = 1; transactions < 5; transactions++) {
    const { kv, store } = createStore(120, Number.POSITIVE_INFINITY)
    backfill(store, 110)
    const bulk = openStore(killAfter(kv, transactions), { compress: stored }).bulk()
    for (const number of [121, 122]) bulk.add(blockRows(blockAt(number), stored))
    assert.throws(() => bulk.finish(() => {}), Killed)
    reset(kv, store, 130)
    assert.ok(backfill(store, 110).length <= 10)
    const whole = createStore(130, 0)
    backfill(whole.store, 110)
    assert.deepEqual(chainRows(kv), chainRows(whole.kv))
  }
})
