import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RecentMisses } from './recent-misses.ts'

/** Returns the keys of consecutive slots of one contract. */
function slotKeys(count: number): string[] {
  const address = `0x${'11'.repeat(20)}`
  return Array.from({ length: count }, (_, slot) => `${address}0x${slot.toString(16).padStart(64, '0')}`)
}

test('RecentMisses reports every second miss of a key', () => {
  const misses = new RecentMisses()
  const reported = Array.from({ length: 4 }, () => misses.isRepeated('key'))
  assert.deepEqual(reported, [false, true, false, true])
})

// With 100,000 keys, some buckets get more keys than they have entries.
for (const [count, roundsMax] of [
  [5_000, 2],
  [100_000, 5],
] as const)
  test(`RecentMisses reports all of ${count} keys that a caller polls in a fixed order`, () => {
    const misses = new RecentMisses()

    let missing = slotKeys(count)
    for (let round = 0; round < roundsMax; round++) missing = missing.filter((key) => !misses.isRepeated(key))

    assert.equal(missing.length, 0)
  })
