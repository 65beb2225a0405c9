import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import test from 'node:test'
import { toHex } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { FIRST_KEY } from '#store/base-state/entries.ts'
import { createChangingChain } from '#replica/state-sync/testing/changing-chain.ts'
import { fuzzDatabase, readDatabase } from '#replica/state-sync/testing/read-database.ts'
import { fileOf, PAGE_BYTES, writeDatabase } from '#replica/state-sync/testing/reth-database.ts'
import { readCommit } from './mdbx.ts'
import { readStateRange } from './tables.ts'

const builder = createChangingChain(createPrng(1))
const chain = [builder.first, builder.next(builder.first)]
const image = writeDatabase({ chain })

test('readStateRange gives the state root, wherever the ranges end', () => {
  for (const entriesMax of [1, 2, 3, 10, 1_000])
    assert.equal(readDatabase(image, entriesMax).root, toHex(chain[1]?.header.stateRoot ?? FIRST_KEY))
})

test('readCommit discards a read that overlaps a commit at any point, and its error', () => {
  // One has its pages elsewhere, so a read fails. With the other, only the meta pages show the commit.
  const moved = writeDatabase({ chain: [createChangingChain(createPrng(2)).first], commitId: 2 })
  const inPlace = writeDatabase({ chain, commitId: 2 })
  const readWithCommitAt = (commitAt: number, other: Uint8Array) => {
    let reads = 0
    const file = fileOf(() => (reads++ < commitAt ? image : other))
    const read = readCommit(file, (commit) => readStateRange(commit, FIRST_KEY, () => false))
    return { read, reads }
  }
  const { read, reads } = readWithCommitAt(Number.POSITIVE_INFINITY, image)
  assert.ok(read)
  // The first and the last three reads are those of the meta pages.
  for (let commitAt = 3; commitAt <= reads - 3; commitAt++)
    for (const other of [moved, inPlace])
      assert.equal(readWithCommitAt(commitAt, other).read, undefined, `read ${commitAt}`)
})

test('readCommit ignores a meta page that is half written, and fails if all are', () => {
  const torn = image.slice()
  const tear = (page: number) => void (torn[page * PAGE_BYTES + 28] = 99)
  tear(0)
  tear(2)
  assert.deepEqual(readDatabase(torn, 100), readDatabase(image, 100))
  tear(1)
  assert.throws(() => readDatabase(torn, 100), { code: 'reth-db/damaged' })
})

test('readCommit refuses an empty file and another version of the format', () => {
  for (const file of [new Uint8Array(0), image.with(20, 4)])
    assert.throws(() => readDatabase(file, 100), { code: 'reth-db/format', message: /import a dump/ })
})

test('a damaged database gives a Fault or another root, and never a crash or an endless loop', () => {
  assert.deepEqual(fuzzDatabase(image, { pageBytes: PAGE_BYTES, runs: 1_000, prng: createPrng(3) }), [
    'other root',
    'reth-db/damaged',
    'reth-db/format',
    'same root',
  ])
})
