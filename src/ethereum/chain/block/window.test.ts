import assert from 'node:assert/strict'
import test from 'node:test'
import { blocksLasting, windowBlocks } from './window.ts'

test('windowBlocks keeps its minimum time on fast chains, and its count on the others', () => {
  const at = (blockTimeMs: number | undefined): number =>
    windowBlocks({ blocks: 8, minMs: 5_000 }, blockTimeMs)
  assert.deepEqual([12_000, 2_000, 450, 200].map(at), [8, 8, 12, 25])
  assert.deepEqual([undefined, 0].map(at), [8, 8])
  assert.equal(at(200), blocksLasting(5_000))
  assert.equal(at(1), at(50))
})
