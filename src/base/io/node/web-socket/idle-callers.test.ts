import assert from 'node:assert/strict'
import { test } from 'node:test'
import { checkIdle, type MonitoredCaller } from './idle-callers.ts'

/** Returns the events of one caller over 100 s, with a check every second. */
function eventsOf(acceptedAt: (second: number) => number): string[] {
  const events: string[] = []
  let second = 0
  const caller: MonitoredCaller = {
    ping: () => void events.push(`ping after ${second} s`),
    cut: () => void events.push(`cut after ${second} s`),
    acceptedBytes: () => acceptedAt(second),
    lastActiveMs: 0,
    isPinged: false,
    acceptedBefore: 0,
  }
  for (; second <= 100 && !events.at(-1)?.startsWith('cut'); second++) checkIdle(caller, second * 1_000)
  return events
}

test('checkIdle pings an idle caller and disconnects it if it stays silent', () => {
  assert.deepEqual(
    eventsOf(() => 5),
    ['ping after 30 s', 'cut after 60 s'],
  )
})

test('checkIdle does not ping a caller that accepts a message every 12 s', () => {
  assert.deepEqual(
    eventsOf((second) => Math.floor(second / 12)),
    [],
  )
})
