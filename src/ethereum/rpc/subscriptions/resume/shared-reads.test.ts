import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { CACHE_CHARACTERS_MAX } from '#ethereum/rpc/subscriptions/machine/subscriptions.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { shareReads } from './shared-reads.ts'

test('shareReads coalesces concurrent reads of a block, and reads it again later', async () => {
  const clock = createVirtualClock()
  let reads = 0
  const blocks = shareReads({ part: async (_, part) => `${part} ${++reads}` }, clock)
  const read = (part: 'header' | 'receipts') => blocks.part('0x01' as BlockHash, part)
  const together = Promise.all([read('header'), read('receipts'), read('header')])
  await clock.advance(3_000)
  assert.deepEqual(
    [...(await together), await read('header')],
    ['header 1', 'receipts 2', 'header 1', 'header 3'],
  )
})

test('shareReads does not cache beyond its size limit', async () => {
  const clock = createVirtualClock()
  const large = 'x'.repeat(CACHE_CHARACTERS_MAX + 1)
  let reads = 0
  const blocks = shareReads({ part: async () => (reads++, large) }, clock)
  const read = () => blocks.part('0x01' as BlockHash, 'receipts')
  await read()
  await Promise.all([read(), clock.advance(1)])
  assert.equal(reads, 2)
})
