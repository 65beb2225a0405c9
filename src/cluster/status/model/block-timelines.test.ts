import assert from 'node:assert/strict'
import test from 'node:test'
import { createBlockTimelines, type BlockTimelines, TIMELINES_MAX } from './block-timelines.ts'

/** Appends a chain such as `a1 a2 a3`, in which each block is the child of the previous one. */
function grow(timelines: BlockTimelines, parent: string, hashes: string, atMs = 0): number {
  let below = parent
  let replaced = 0
  for (const hash of hashes.split(' ')) {
    timelines.observe(
      { hash, parent: below, number: Number(hash.slice(1)), transactions: 3, timestampMs: null },
      atMs,
    )
    replaced += timelines.setHead(hash)
    below = hash
  }
  return replaced
}
const struck = (timelines: BlockTimelines): string =>
  timelines
    .list()
    .map(({ hash, replaced }) => (replaced ? `(${hash})` : hash))
    .join(' ')

test('a reorg marks the replaced blocks and keeps their position in the list', () => {
  const timelines = createBlockTimelines()
  grow(timelines, 'a0', 'a1 a2 a3')
  assert.equal(grow(timelines, 'a1', 'b2 b3 b4', 1), 2)
  assert.equal(struck(timelines), 'a1 (a2) (a3) b2 b3 b4')
  assert.equal(timelines.setHead('a3'), 3)
  assert.equal(struck(timelines), 'a1 a2 a3 (b2) (b3) (b4)')
})

test('a block that only the feed has reported is not marked as replaced', () => {
  const timelines = createBlockTimelines()
  grow(timelines, 'a0', 'a1')
  timelines.observe({ hash: 'a2', parent: 'a1', number: 2, transactions: null, timestampMs: null }, 5)
  assert.equal(timelines.setHead('a1'), 0)
  assert.equal(struck(timelines), 'a1 a2')
  timelines.observe({ hash: 'a2', parent: 'a1', number: 2, transactions: 7, timestampMs: null }, 4)
  assert.deepEqual([timelines.list()[1]?.firstSeenAt, timelines.list()[1]?.transactions], [4, 7])
})

test('block time is measured from parent to child, regardless of the order of reports', () => {
  const gapMs = (isFeedFirst: (n: number) => boolean, isClientSilent: (n: number) => boolean) => {
    const timelines = createBlockTimelines()
    for (let n = 1; n <= 12; n++) {
      const block = { hash: `a${n}`, parent: `a${n - 1}`, number: n, transactions: null }
      if (isFeedFirst(n)) timelines.observe({ ...block, timestampMs: null }, 0)
      if (!isClientSilent(n)) timelines.observe({ ...block, timestampMs: n * 12_000 }, 0)
    }
    return timelines.headerBlockTimeMs()
  }
  const isOdd = (n: number) => n % 2 === 1
  const never = () => false
  assert.equal(gapMs(isOdd, never), 12_000)
  assert.equal(gapMs(isOdd, isOdd), null)
})

test('applying a block also dates its ancestors, without overwriting earlier times', () => {
  const timelines = createBlockTimelines()
  grow(timelines, 'a0', 'a1 a2 a3')
  timelines.applied('a1', 'r1', 10)
  timelines.applied('a3', 'r1', 30)
  assert.deepEqual(
    timelines.list().map(({ applied }) => applied['r1']),
    [10, 30, 30],
  )
})

test('the oldest timelines are evicted', () => {
  const timelines = createBlockTimelines()
  grow(timelines, 'a0', Array.from({ length: 100 }, (_, i) => `a${i + 1}`).join(' '))
  assert.equal(timelines.list().length, TIMELINES_MAX)
  assert.equal(timelines.list().at(-1)?.number, 100)
})

test('a gap in the observed chain marks no earlier block as replaced', () => {
  const timelines = createBlockTimelines()
  grow(timelines, 'a0', 'a1 a2')
  assert.equal(grow(timelines, 'a3', 'a4 a5'), 0)
  assert.equal(struck(timelines), 'a1 a2 a4 a5')
})
