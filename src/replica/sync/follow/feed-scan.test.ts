import assert from 'node:assert/strict'
import test from 'node:test'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { createThinning, type FinalizedBlock } from './feed-scan.ts'

test('thinning a day of 200 ms blocks visits each entry only a few times', () => {
  const thin = createThinning(undefined)
  const blocks = 432_000
  let settled: FinalizedBlock[] = []
  let looks = 0
  for (let number = 1; number <= blocks && looks < 3 * blocks; number++) {
    settled.push({ position: number, block: { number, hash: '0x' as BlockHash }, scannedBytes: 0 })
    const kept = thin(settled)
    if (kept !== settled) looks += settled.length
    settled = kept
  }
  assert.ok(looks < 3 * blocks, `${looks} looks`)
  assert.ok(settled.length < 20_000, `${settled.length} entries`)
})
