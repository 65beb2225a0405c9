/** Reads the state from recorded database files of Base's node (storage v1 and v2) and of reth 2 (storage v2). */
import '#test/support/wasm.ts'
import assert from 'node:assert/strict'
import { mkdirSync, mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { gunzipSync, zstdDecompressSync } from 'node:zlib'
import { createRethFiles } from '#service/replica/reth-files.ts'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { createPrng } from '#base/lib/prng.ts'
import { FIRST_KEY } from '#store/base-state/entries.ts'
import { findDatabase } from '#replica/state-sync/reth/find-database.ts'
import { type MdbxFile, readCommit } from '#replica/state-sync/reth/mdbx.ts'
import { readStateRange } from '#replica/state-sync/reth/tables.ts'
import { fuzzDatabase, readDatabase } from '#replica/state-sync/testing/read-database.ts'
import { fileOf } from '#replica/state-sync/testing/reth-database.ts'
import { BaseReplay, RECORDED_DATABASE } from '#test/e2e/execution-clients/base-replay.ts'
import { needs, type Suite, testData } from '#test/support/prerequisites.ts'

const DATABASES = [
  {
    suite: 'base-reth',
    name: 'mdbx.dat.gz',
    root: '0x2a8e81ceef4e6cd0c7aae9455e43b8410c94db7c60e5b9ba6325a126a0bb232c',
    content: { number: 14, written: 14, isSyncing: false, accounts: 336, slots: 477, codes: 60 },
  },
  {
    suite: 'reth',
    name: 'mdbx-v2.dat.gz',
    root: '0xfe473cb83c86bac4a6bbaa0c1a748dcf3c57ac9542574bf169a7e4494ef94c6c',
    content: { number: 63, written: 63, isSyncing: false, accounts: 520, slots: 759, codes: 109 },
  },
] as const
const V2_HEAD = '0xba02f76350cda41d2d69054cf0980fac118101b2838c97b5e5180b4ea061e712' as BlockHash

function imageOf(suite: Suite, name: string): Uint8Array {
  return new Uint8Array(gunzipSync(readFileSync(join(testData(suite), name))))
}

for (const { suite, name, root, content } of DATABASES) {
  test(`${name} has its recorded state root, in ranges of any size`, needs(suite), () => {
    for (const entriesMax of [1, 7, 100_000])
      assert.partialDeepStrictEqual(readDatabase(imageOf(suite, name), entriesMax), { root, ...content })
  })

  test(`a damaged ${name} never causes a crash or an endless loop`, needs(suite), () => {
    const outcomes = fuzzDatabase(imageOf(suite, name), { pageBytes: 4_096, runs: 150, prng: createPrng(1) })
    assert.ok(outcomes.includes('reth-db/damaged'))
  })
}

test("the database of Base's node 1.8 has the state root of its last recorded block", () => {
  const replay = new BaseReplay('ipc', '1.8')
  while (!replay.isOver) replay.advance()
  const { number, stateRoot } = replay.head

  const read = readDatabase(new Uint8Array(zstdDecompressSync(readFileSync(RECORDED_DATABASE))), 7)
  assert.partialDeepStrictEqual(read, { root: stateRoot, number: Number(number), written: Number(number) })
})

test('mdbx-partial.dat.gz is recognised as partly written', needs('reth'), () => {
  const read = readDatabase(imageOf('reth', 'mdbx-partial.dat.gz'), 100)
  assert.partialDeepStrictEqual(read, { number: 70, written: 66, isSyncing: false })
})

test('--reth-datadir reads a file on disk, and explains why one cannot be used', needs('reth'), () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'drover-reth-'))
  const files = createRethFiles({ rethDataPath: dir.path, stateSyncEnodes: [] })
  const path = join(dir.path, 'db', 'mdbx.dat')
  const find = (genesisHash: BlockHash) => findDatabase(files, { genesisHash, hashAt: () => undefined })
  assert.equal(find(V2_HEAD)?.fault?.code, 'reth-db/not-readable')

  const image = imageOf('reth', 'mdbx-v2.dat.gz')
  mkdirSync(join(dir.path, 'db'))
  writeFileSync(path, image, { mode: 0o444 })
  assert.equal(find(`0x${'1'.repeat(64)}` as BlockHash)?.fault?.code, 'reth-db/other-chain')
  assert.partialDeepStrictEqual(find(V2_HEAD), { path, number: 63 })

  using onDisk = files.open(path)
  const readAll = (file: MdbxFile) =>
    readCommit(file, (commit) => readStateRange(commit, FIRST_KEY, () => false))
  assert.deepEqual(readAll(onDisk), readAll(fileOf(() => image)))
})
