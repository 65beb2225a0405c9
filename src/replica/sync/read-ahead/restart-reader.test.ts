import assert from 'node:assert/strict'
import test from 'node:test'
import * as fc from 'fast-check'
import type { Clock } from '#base/io/clock.ts'
import { silent } from '#base/io/logger.ts'
import { createMemoryRecordLog } from '#base/io/testing/memory-record-log.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { inProcessReader } from '#replica/sync/testing/reader.ts'
import type { Reader, StartReader } from './prepared-frame.ts'
import { withRestarts, RESTARTS_MAX } from './restart-reader.ts'

const { signal } = new AbortController()

async function feedOf(records: number) {
  const feed = createMemoryRecordLog()
  if (records > 0) await feed.append(Array.from({ length: records }, (_, i) => Uint8Array.of(i)))
  return feed
}

/** Creates a clock that advances only while a task sleeps, and by a fixed time for each call to a reader. */
function fastClock(requestedMs = 0) {
  let nowMs = 0
  const sleeps: number[] = []
  const clock: Clock = {
    ...createVirtualClock(),
    nowMs: () => (nowMs += requestedMs),
    sleep: async (delayMs) => {
      nowMs += delayMs
      sleeps.push(delayMs)
    },
  }
  return { clock, sleeps }
}

async function positionsOf(reader: Reader): Promise<number[]> {
  const positions: number[] = []
  for (;;) {
    const records = await reader.next()
    if (records === undefined) return positions
    positions.push(...records.map(({ position }) => position))
  }
}

/** Starts readers that die after the numbers of messages in `deaths`. Later attempts run to the end. */
function dyingAfter(feed: Awaited<ReturnType<typeof feedOf>>, deaths: readonly number[], readers: number) {
  let attempt = 0
  const from: number[] = []
  const start: StartReader = (stretch, until) => {
    from.push(stretch.from)
    const messagesMax = deaths[attempt++]
    return inProcessReader(feed, { readers, ...(messagesMax !== undefined && { messagesMax }) })(
      stretch,
      until,
    )
  }
  return { start, from }
}

test('withRestarts delivers every record once and in order, wherever a reader dies', async () => {
  const story = fc.record({
    records: fc.integer({ min: 1, max: 40 }),
    from: fc.nat(20),
    readers: fc.integer({ min: 1, max: 3 }),
    deaths: fc.array(fc.nat(4), { maxLength: RESTARTS_MAX }),
  })
  await fc.assert(
    fc.property(story, async ({ records, from, readers, deaths }) => {
      const feed = await feedOf(from + records)
      const { start, from: begun } = dyingAfter(feed, deaths, readers)
      const { clock, sleeps } = fastClock()
      const stretch = {
        from,
        end: from + records,
        verify: 'digest',
        hasPartialState: false,
        aheadBytesMax: 1_000,
      } as const
      const reader = await withRestarts(start, { clock, log: silent })(stretch, signal)
      assert.deepEqual(
        await positionsOf(reader),
        Array.from({ length: records }, (_, i) => from + i),
      )
      await reader.close()
      assert.equal(sleeps.length, begun.length - 1)
      assert.deepEqual(
        sleeps,
        sleeps.map((_, i) => 100 * 2 ** i),
      )
    }),
    { numRuns: 60 },
  )
})

test('withRestarts gives up after the last attempt, and resets the count after a stable run', async () => {
  const stretch = {
    from: 0,
    end: 200,
    verify: 'digest',
    hasPartialState: false,
    aheadBytesMax: 1_000,
  } as const
  const always = Array.from({ length: 100 }, () => 1)
  for (const [requestedMs, isGivenUp] of [
    [0, true],
    [30_000, false],
  ] as const) {
    const { start, from } = dyingAfter(await feedOf(stretch.end), always, 1)
    const { clock, sleeps } = fastClock(requestedMs)
    const logged: unknown[] = []
    const log = { ...silent, warn: (_: string, fields?: object) => void logged.push(fields) }
    const reader = await withRestarts(start, { clock, log, reason: () => 'the feed is unreachable' })(
      stretch,
      signal,
    )
    const positions = await positionsOf(reader)
    assert.equal(positions.length < stretch.end, isGivenUp)
    if (isGivenUp) assert.equal(from.length, 1 + RESTARTS_MAX)
    else assert.ok(sleeps.length > RESTARTS_MAX && sleeps.every((ms) => ms === 100), String(sleeps))
    assert.deepEqual(logged[0], { position: 3, reason: 'the feed is unreachable', pauseMs: 100 })
  }
})

test('withRestarts does not restart a reader that was closed or aborted', async () => {
  const stretch = { from: 0, end: 9, verify: 'digest', hasPartialState: false, aheadBytesMax: 1_000 } as const
  const feed = await feedOf(stretch.end)
  const closed = dyingAfter(feed, [1], 1)
  const reader = await withRestarts(closed.start, { clock: fastClock().clock, log: silent })(stretch, signal)
  await reader.close()
  await positionsOf(reader)
  assert.equal(closed.from.length, 1)

  const given = dyingAfter(feed, [0], 1)
  const stop = new AbortController()
  const clock = createVirtualClock()
  const pausing = await withRestarts(given.start, { clock, log: silent })(stretch, stop.signal)
  const rest = positionsOf(pausing)
  await clock.advance(99)
  stop.abort()
  assert.deepEqual(await rest, [])
  await clock.advance(1_000)
  assert.equal(given.from.length, 1)
})
