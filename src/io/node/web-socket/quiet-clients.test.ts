import assert from 'node:assert/strict'
import { test } from 'node:test'
import { checkQuiet, type QuietClient } from './quiet-clients.ts'

/** Returns the events of one client over 100 s, with a check every second. */
function livesOf(unreadAt: (second: number) => number): string[] {
  const events: string[] = []
  let second = 0
  const client: QuietClient = {
    ping: () => void events.push(`ping after ${second} s`),
    cut: () => void events.push(`cut after ${second} s`),
    unreadBytes: () => unreadAt(second),
    ...{ heardMs: 0, isAsked: false, unreadBefore: 0 },
  }
  for (; second <= 100 && !events.at(-1)?.startsWith('cut'); second++) checkQuiet(client, second * 1_000)
  return events
}

test('checkIdle pings an idle client and disconnects it if it stays silent', () => {
  assert.deepEqual(
    livesOf(() => 5),
    ['ping after 30 s', 'cut after 60 s'],
  )
})

test('checkIdle treats a client that reads a large response as active', () => {
  assert.deepEqual(
    livesOf((second) => 1_000 - second),
    [],
  )
})
