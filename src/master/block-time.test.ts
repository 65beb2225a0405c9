import assert from 'node:assert/strict'
import test from 'node:test'
import { createBlockTime } from './block-time.ts'

/** Simulates a chain with a block every `eachMs`. The test controls how late the node delivers each head. */
function chain(eachMs: number, { timestamps = true } = {}) {
  const blockTime = createBlockTime()
  let nowMs = 0
  let number = 0
  const heads = (count: number, pauseMs: number): void => {
    for (let i = 0; i < count; i++) {
      nowMs += pauseMs
      number++
      const timestamp = timestamps ? Math.floor((number * eachMs) / 1_000) : undefined
      blockTime.recordHead(nowMs, { number, timestamp })
    }
  }
  return { blockTime, heads }
}
const near = (found: number | undefined, wanted: number): void =>
  assert.ok(Math.abs((found ?? Number.NaN) - wanted) <= wanted / 10, `${found} ms, not ${wanted}`)

test('BlockTime estimates the interval between heads, however short', () => {
  for (const eachMs of [50, 250, 1_000, 2_000, 12_000]) {
    const { blockTime, heads } = chain(eachMs)
    heads(Math.ceil(30_000 / eachMs), eachMs)
    near(blockTime.ms(), eachMs)
  }
})

test('BlockTime is not skewed by a burst of heads from a node that catches up', () => {
  const { blockTime, heads } = chain(2_000)
  heads(44, 7)
  assert.equal(blockTime.ms(), undefined, 'nothing is known yet')
  heads(4, 2_000)
  near(blockTime.ms(), 2_000)
  heads(300, 7)
  near(blockTime.ms(), 2_000)
})

test('BlockTime ignores heads that the master itself sends to its node', async () => {
  const { blockTime, heads } = chain(1_000)
  await blockTime.pauseDuring(async () => heads(400, 7))
  assert.equal(blockTime.ms(), undefined)
  heads(5, 1_000)
  near(blockTime.ms(), 1_000)
})

test('a pause of the chain does not raise the block time', () => {
  const blockTime = createBlockTime()
  for (const [number, seconds] of [0, 2, 4, 6, 8, 10, 12, 14, 16, 60].entries())
    blockTime.recordHead(1_000 * seconds, { number })
  assert.equal(blockTime.ms(), 2_000)
})
