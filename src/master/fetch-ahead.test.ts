import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { fetchAhead } from './fetch-ahead.ts'

/** Returns how many blocks are fetched and not yet proven while each block is proven. */
async function heldAt(megagas: readonly number[], megabytes: number): Promise<number[]> {
  const blocks = megagas.map((gas, i) => ({ hash: `0x${i}` as BlockHash, gasUsed: gas * 1e6 }))
  const held: number[] = []
  let fetched = 0

  const fetch = async (hash: BlockHash) => (fetched++, hash)
  for await (const hash of fetchAhead(blocks, { fetch, bytesOf: () => megabytes * 1e6 })) {
    assert.equal(hash, blocks[held.length]?.hash)
    held.push(fetched - held.length)
  }
  return held
}

test('fetchAhead holds eight usual blocks, but fewer heavy ones, and a huge one alone', async () => {
  assert.deepEqual(await heldAt(Array(10).fill(30), 2), [8, 8, 8, 7, 6, 5, 4, 3, 2, 1])
  assert.deepEqual((await heldAt(Array(10).fill(140), 9)).slice(0, 3), [3, 7, 7])
  assert.deepEqual(await heldAt([320, 320, 320], 120), [1, 1, 1])
})

test('fetchAhead holds fewer blocks once they have turned out to be large for their gas', async () => {
  assert.deepEqual((await heldAt(Array(12).fill(10), 50)).slice(7), [2, 2, 2, 2, 1])
})
