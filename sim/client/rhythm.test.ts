import assert from 'node:assert/strict'
import test from 'node:test'
import { createPrng } from '#base/lib/prng.ts'
import '#test/support/wasm.ts'
import { createBlockBuilder } from './block-builder.ts'
import { createGenesis, GENESIS_TIMESTAMP } from './genesis.ts'
import { type Rhythm, RHYTHMS } from './rhythm.ts'

function secondsOfTenBlocks(rhythm: Rhythm): number[] {
  const builder = createBlockBuilder(createGenesis())
  const random = createPrng('rhythm')
  let block = builder.first
  return Array.from({ length: 10 }, () => {
    block = builder.next(block, random, rhythm)
    return block.header.timestamp - GENESIS_TIMESTAMP
  })
}

test('the blocks of one second share a timestamp in the rhythms of Base and BNB Smart Chain', () => {
  assert.deepEqual(secondsOfTenBlocks(RHYTHMS.base), [0, 0, 0, 0, 1, 1, 1, 1, 1, 2])
  assert.deepEqual(secondsOfTenBlocks(RHYTHMS.bsc), [0, 0, 1, 1, 2, 2, 3, 3, 4, 4])
})

test("every block has a later timestamp than its parent's in any other rhythm", () => {
  assert.deepEqual(secondsOfTenBlocks({ blockMs: 200 }), [1, 2, 3, 4, 5, 6, 7, 8, 9, 10])
})
