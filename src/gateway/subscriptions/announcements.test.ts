import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Hex } from '#base/lib/bytes.ts'
import { createAnnouncements } from './announcements.ts'

type One = { readonly hash: Hex; readonly atMs: number }

/**
 * Returns the announcements that count as new, in order. `a1 b1` means that node a announces transaction 1
 * and then node b does; `-a` means that node a is lost.
 */
function newAnnouncementsIn(script: string, keptMax = 100): string {
  const announcements = createAnnouncements<string, One>(keptMax)
  const reported = script.split(' ').filter((token) => {
    const [client = '', transaction = ''] = token
    const one = { hash: `0x${transaction}` as Hex, atMs: 0 }
    if (client !== '-') return announcements.add(client, one, 0) === one
    announcements.lost(transaction)
    return false
  })
  return reported.join(' ')
}

test('a transaction that several nodes announce is reported once', () => {
  assert.equal(newAnnouncementsIn('a1 b1 c1 b2 a2 c2'), 'a1 b2')
})

test('a transaction is reported again after each reorg that makes nodes announce it again', () => {
  assert.equal(newAnnouncementsIn('a1 b1 b1 a1 a1 b1'), 'a1 b1 a1')
})

test('announcements that a reconnected node replays are not reported again', () => {
  assert.equal(newAnnouncementsIn('a1 a2 b1 -a a1 a2 a1'), 'a1 a2 a1')
})

test('a transaction is reported again once it has been evicted', () => {
  assert.equal(newAnnouncementsIn('a1 a2 a3 b1', 2), 'a1 a2 a3 b1')
})

test('if a reconnected node replays more than is remembered, only the latest announcements are reported', () => {
  const announcements = createAnnouncements<string, One>(100)
  const isNew = (client: string, n: number, nowMs: number, receivedMs: number) => {
    const one: One = { hash: `0x${n}`, atMs: receivedMs }
    return announcements.add(client, one, nowMs) === one
  }
  for (let n = 0; n < 200; n++) assert.ok(isNew('a', n, n * 1_000, n * 1_000))
  const repeated = Array.from({ length: 111 }, (_, i) => 90 + i)
  // This node received each transaction three seconds later.
  assert.deepEqual(
    repeated.filter((n) => isNew('b', n, 203_000, n * 1_000 + 3_000)),
    [200],
  )
})
