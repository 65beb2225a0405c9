import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { BlockData } from '#ethereum/rpc/subscriptions/machine/block-data.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { FIXED_BUDGET } from '#base/io/memory-budget.ts'
import { shareReads } from './shared-reads.ts'

test('shareReads coalesces concurrent reads of a block, and reads it again later', async () => {
  const clock = createVirtualClock()
  let reads = 0
  const blocks = shareReads(async (_, part) => new BlockData(`${part} ${++reads}`), clock)
  const read = async (part: 'header' | 'receipts') => (await blocks.read('0x01' as BlockHash, part))?.json
  const together = Promise.all([read('header'), read('receipts'), read('header')])
  await clock.advance(3_000)
  assert.deepEqual(
    [...(await together), await read('header')],
    ['header 1', 'receipts 2', 'header 1', 'header 3'],
  )
})

test('shareReads does not cache a block whose text and index exceed half the memory budget', async () => {
  const clock = createVirtualClock()
  const large = new BlockData('x'.repeat(300))
  let reads = 0
  const blocks = shareReads(async () => (reads++, large), clock, { ...FIXED_BUDGET, retainedBytesMax: 1_000 })
  const read = () => blocks.read('0x01' as BlockHash, 'receipts')
  await read()
  await Promise.all([read(), clock.advance(1)])
  assert.equal(reads, 2)
})

test('shareReads gives all subscribers one object for as long as they keep resuming, but retries a failure', async () => {
  const clock = createVirtualClock()
  let reads = 0
  const blocks = shareReads(async () => (++reads === 1 ? undefined : new BlockData('[]')), clock)

  const results = new Set<BlockData | undefined>()
  for (let i = 0; i < 10; i++) {
    const [data] = await Promise.all([blocks.read('0x01' as BlockHash, 'receipts'), clock.advance(1_000)])
    results.add(data)
  }
  assert.deepEqual([reads, results.size], [2, 2])
})
