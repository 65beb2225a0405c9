import assert from 'node:assert/strict'
import test from 'node:test'
import { DiskGrowth } from './disk-growth.ts'

test('DiskGrowth reports the rate of the last hour, once it has five minutes of sizes', () => {
  const growth = new DiskGrowth()
  let seconds = 0
  let bytes: number | undefined

  /** Lets the directory grow for some minutes, and returns the reported bytes per second. */
  const run = (minutes: number, bytesPerSecond: number): number | undefined => {
    for (const end = seconds + 60 * minutes; seconds < end; seconds++) {
      bytes &&= bytes + bytesPerSecond
      growth.tick(1_000 * seconds, () => bytes)
    }
    const perDay = growth.bytesPerDay()
    return perDay && perDay / 86_400
  }

  assert.equal(run(10, 0), undefined)
  bytes = 1e9
  assert.equal(run(4, 1_000), undefined)
  assert.equal(run(2, 1_000), 1_000)
  assert.equal(run(62, 10), 10)
  assert.equal(run(62, 0), 0)
  assert.equal(run(62, -10), -10)
})
