import assert from 'node:assert/strict'
import test from 'node:test'
import { createJourneys, type Journeys, JOURNEYS_MAX } from './journeys.ts'

/** Appends a chain such as `a1 a2 a3`, in which each block is the child of the previous one. */
function grow(journeys: Journeys, parent: string, hashes: string, atMs = 0): number {
  let below = parent
  let replaced = 0
  for (const hash of hashes.split(' ')) {
    journeys.heard(
      { hash, parent: below, number: Number(hash.slice(1)), transactions: 3, stampedAt: null },
      atMs,
    )
    replaced += journeys.headIs(hash)
    below = hash
  }
  return replaced
}
const struck = (journeys: Journeys): string =>
  journeys
    .list()
    .map(({ hash, replaced }) => (replaced ? `(${hash})` : hash))
    .join(' ')

test('a reorg marks the replaced blocks and keeps their position in the list', () => {
  const journeys = createJourneys()
  grow(journeys, 'a0', 'a1 a2 a3')
  assert.equal(grow(journeys, 'a1', 'b2 b3 b4'), 2)
  assert.equal(struck(journeys), 'a1 (a2) (a3) b2 b3 b4')
  assert.equal(journeys.headIs('a3'), 3)
  assert.equal(struck(journeys), 'a1 a2 a3 (b2) (b3) (b4)')
})

test('a block that only the feed has reported is not marked as replaced', () => {
  const journeys = createJourneys()
  grow(journeys, 'a0', 'a1')
  journeys.heard({ hash: 'a2', parent: 'a1', number: 2, transactions: null, stampedAt: null }, 5)
  assert.equal(journeys.headIs('a1'), 0)
  assert.equal(struck(journeys), 'a1 a2')
  journeys.heard({ hash: 'a2', parent: 'a1', number: 2, transactions: 7, stampedAt: null }, 4)
  assert.deepEqual([journeys.list()[1]?.bornAt, journeys.list()[1]?.transactions], [4, 7])
})

test('block time is measured from parent to child, regardless of the order of reports', () => {
  const gapMs = (isFeedFirst: (n: number) => boolean, isClientSilent: (n: number) => boolean) => {
    const journeys = createJourneys()
    for (let n = 1; n <= 12; n++) {
      const block = { hash: `a${n}`, parent: `a${n - 1}`, number: n, transactions: null }
      if (isFeedFirst(n)) journeys.heard({ ...block, stampedAt: null }, 0)
      if (!isClientSilent(n)) journeys.heard({ ...block, stampedAt: n * 12_000 }, 0)
    }
    return journeys.stampedGapMs()
  }
  const [isOdd, never] = [(n: number) => n % 2 === 1, () => false]
  assert.equal(gapMs(isOdd, never), 12_000)
  assert.equal(gapMs(isOdd, isOdd), null)
})

test('reports from replicas, feed and gateway are kept if they arrive before the block', () => {
  const journeys = createJourneys()
  journeys.applied('a1', 'r1', 20)
  journeys.published('a1', { at: 10, by: 'm1', bytes: 900 })
  journeys.served('a1', 30)
  assert.deepEqual(journeys.list(), [])
  grow(journeys, 'a0', 'a1', 5)
  const [block] = journeys.list()
  assert.deepEqual(
    [block?.bornAt, block?.published?.at, block?.applied['r1'], block?.servedAt],
    [5, 10, 20, 30],
  )
})

test('applying a block also dates its ancestors, without overwriting earlier times', () => {
  const journeys = createJourneys()
  grow(journeys, 'a0', 'a1 a2 a3')
  journeys.applied('a1', 'r1', 10)
  journeys.applied('a3', 'r1', 30)
  assert.deepEqual(
    journeys.list().map(({ applied }) => applied['r1']),
    [10, 30, 30],
  )
})

test('the oldest timelines are evicted', () => {
  const journeys = createJourneys()
  grow(journeys, 'a0', Array.from({ length: 100 }, (_, i) => `a${i + 1}`).join(' '))
  assert.equal(journeys.list().length, JOURNEYS_MAX)
  assert.equal(journeys.newest()?.number, 100)
})

test('repeated reports of an unknown head by 200 replicas are deduplicated, and the first ones count', () => {
  const journeys = createJourneys()
  const before = process.cpuUsage()
  for (let atMs = 100; atMs <= 30_000; atMs += 100)
    for (let n = 0; n < 200; n++) journeys.applied('a1', `r${n}`, atMs)
  assert.ok(process.cpuUsage(before).user < 1_000_000, 'within a second of processor time')
  grow(journeys, 'a0', 'a1')
  assert.deepEqual(Object.values(journeys.list()[0]?.applied ?? {}), Array(200).fill(100))
})

test('a gap in the observed chain marks no earlier block as replaced', () => {
  const journeys = createJourneys()
  grow(journeys, 'a0', 'a1 a2')
  assert.equal(grow(journeys, 'a3', 'a4 a5'), 0)
  assert.equal(struck(journeys), 'a1 a2 a4 a5')
})
