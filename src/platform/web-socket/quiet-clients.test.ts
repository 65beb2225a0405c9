import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type QuietClient, sweep } from './quiet-clients.ts'

/** What happens to a client within 100 s, swept each second. */
function livesOf(unreadAt: (second: number) => number): string[] {
  const events: string[] = []
  let second = 0
  const client: QuietClient = {
    ping: () => void events.push(`ping after ${second} s`),
    cut: () => void events.push(`cut after ${second} s`),
    unreadBytes: () => unreadAt(second),
    ...{ heardMs: 0, isAsked: false, unreadBefore: 0 },
  }
  for (; second <= 100 && !events.at(-1)?.startsWith('cut'); second++) sweep([client], second * 1_000)
  return events
}

test('a quiet client is asked, and cut if it stays quiet', () => {
  assert.deepEqual(
    livesOf(() => 5),
    ['ping after 30 s', 'cut after 60 s'],
  )
})

test('clients that came together are asked in several sweeps, and each has its full time to answer', () => {
  let second = 0
  const lives = Array.from({ length: 2_500 }, (): number[] => [])
  const clients = lives.map((life): QuietClient => {
    const note = () => void life.push(second)
    return { ping: note, cut: note, unreadBytes: () => 0, heardMs: 0, isAsked: false, unreadBefore: 0 }
  })
  for (; second <= 62; second++) sweep(clients, second * 1_000)
  assert.deepEqual([...new Set(lives.map((life) => life.slice(0, 2).join()))], ['30,60', '31,61', '32,62'])
})

test('a client that takes a long answer is not quiet', () => {
  assert.deepEqual(
    livesOf((second) => 1_000 - second),
    [],
  )
})
