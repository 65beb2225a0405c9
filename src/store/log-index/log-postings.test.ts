import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { equalBytes } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { reading } from '#base/io/storage/key-value.ts'
import { openStore } from '#store/open-store.ts'
import { PART_BYTES } from '#store/parts.ts'
import { withView } from '#store/store.ts'
import { createChainBuilder, makeAddress } from '#store/testing/frame-builder.ts'
import { memoryKeyValue } from '#store/testing/memory-key-value.ts'
import { stored } from '#store/testing/stored.ts'
import { epochsOf, LogSearch } from './log-search.ts'
import { runsOf } from './posting-runs.ts'

function begin() {
  const kv = memoryKeyValue()
  const chain = createChainBuilder()
  const store = openStore(kv, { compress: stored })
  store.initialise(chain.identity, chain.genesis)
  const frames: Frame[] = []
  const add = (senders: readonly number[]): void => {
    const logs = [senders.map((n) => ({ address: makeAddress(n), topics: [], data: new Uint8Array() }))]
    frames.push(chain.next({ parent: frames.at(-1) ?? chain.genesis, logs }))
    store.commit((writer) => (writer.apply(frames.at(-1) as Frame), writer.index(1)))
  }
  const search = (address: Uint8Array, first: number, last: number): string[] =>
    withView(store, (storeView) => {
      const found: string[] = []
      const wanted = new LogSearch({ addresses: [address], topics: [] })
      for (const [from, to] of epochsOf(first, last))
        storeView.indexedLogs(
          wanted,
          { from, to },
          (number, log) => found.push(`${number} ${log.logIndex}`) > 0,
        )
      return found
    })
  return { kv, store, frames, add, search }
}

test('the log index returns exactly the logs of a term while runs are joined and blocks are undone', () => {
  const { kv, store, frames, add, search } = begin()
  const prng = createPrng('postings')
  // Each reorg reaches back into a wide run: one that is half joined, and one that is complete.
  const reorganisations = [165, 330]
  while (frames.length < 340) {
    add(Array.from({ length: prng.pick([0, 3, 9, 20, 20, 250]) }, () => prng.between(0, 11)))
    store.commit((writer) => writer.joinPostings(1))
    const depth =
      frames.length === reorganisations[0] ? reorganisations.shift() && 80 : prng.chance(0.05) && 7
    if (depth) store.commit((writer) => frames.splice(-depth).forEach(() => writer.undo()))
    const address = makeAddress(prng.between(0, 11))
    const from = prng.between(0, frames.length)
    const to = Math.min(frames.length, from + prng.between(0, 99))
    const expected = frames
      .slice(from, to)
      .flatMap(({ block, receipts }) =>
        receipts[0]?.logs.flatMap((log, i) =>
          equalBytes(log.address, address) ? [`${block.header.number} ${i}`] : [],
        ),
      )
    assert.deepEqual(search(address, from + 1, to), expected)
  }
  assert.equal(reading(kv, (tx) => runsOf(tx, { from: 0, to: 127 })).length, 1)
})

test('the log index finds a log whose index does not fit in a posting', () => {
  const { add, search } = begin()
  add([...new Array<number>(65_540).fill(1), 2])
  assert.ok(search(makeAddress(2), 1, 1).includes('1 65540'))
})

test('a search for many terms finds exactly their logs, and reads each row of the index once', () => {
  const { kv, add } = begin()
  const senders = Array.from({ length: 4_000 }, (_, i) => i % 2_000)
  add(senders)

  const wanted = Array.from({ length: 1_000 }, (_, i) => 5 * i)
  const search = new LogSearch({ addresses: wanted.map(makeAddress), topics: [] })
  let reads = 0
  const candidates = reading(kv, (tx) => {
    const counted: Pick<typeof tx, 'get' | 'seek' | 'next'> = {
      get: (...args) => tx.get(...args),
      seek: (...args) => (reads++, tx.seek(...args)),
      next: (...args) => (reads++, tx.next(...args)),
    }
    return search.candidates(counted, 1, 1)
  })

  assert.deepEqual(
    candidates.get(1),
    [...senders.keys()].filter((i) => i % 5 === 0),
  )
  // A posting has 8 bytes. A few more reads list the runs.
  assert.ok(reads <= (8 * senders.length) / PART_BYTES + 8, `${reads} reads`)
})
