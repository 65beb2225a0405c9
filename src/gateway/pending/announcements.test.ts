import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Hex } from '#lib/bytes.ts'
import { createAnnouncements } from './announcements.ts'

/** `a1 b1`: client a announces transaction 1, then client b does; `-a`: client a is lost. The news, in order. */
function newsIn(words: string, keptMax = 100): string {
  const announcements = createAnnouncements<string>(keptMax)
  const news = words.split(' ').filter((word) => {
    const [client = '', transaction = ''] = word
    if (client !== '-') return announcements.isNews(client, `0x${transaction}` as Hex, { nowMs: 0, ageMs: 0 })
    announcements.lost(transaction)
    return false
  })
  return news.join(' ')
}

test('users hear once of a transaction that several clients announce', () => {
  assert.equal(newsIn('a1 b1 c1 b2 a2 c2'), 'a1 b2')
})

test('users hear again of a transaction that clients announce again after a reorganisation, and once more after the next', () => {
  assert.equal(newsIn('a1 b1 b1 a1 a1 b1'), 'a1 b1 a1')
})

test('a client that was linked again repeats its announcements, which are no news', () => {
  assert.equal(newsIn('a1 a2 b1 -a a1 a2 a1'), 'a1 a2 a1')
})

test('a transaction is news again once it is forgotten', () => {
  assert.equal(newsIn('a1 a2 a3 b1', 2), 'a1 a2 a3 b1')
})

test('a client that is back with more than is remembered has no news but the latest', () => {
  const announcements = createAnnouncements<string>(100)
  const isNews = (client: string, n: number, nowMs: number, heardMs: number) =>
    announcements.isNews(client, `0x${n}`, { nowMs, ageMs: nowMs - heardMs })
  for (let n = 0; n < 200; n++) assert.ok(isNews('a', n, n * 1_000, n * 1_000))
  const repeated = Array.from({ length: 111 }, (_, i) => 90 + i)
  // It has heard of each three seconds later.
  assert.deepEqual(
    repeated.filter((n) => isNews('b', n, 203_000, n * 1_000 + 3_000)),
    [200],
  )
})
