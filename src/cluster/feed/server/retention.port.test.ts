import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'node:test'
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import { createDisk } from '#base/io/node/disk/disk.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { silent } from '#base/io/logger.ts'
import { createMeterRegistry } from '#base/telemetry/metrics/meter-registry.ts'
import type { LogSegment } from '#base/io/record-log/record-log.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { waitFor } from '#test/support/wait.ts'
import { checkRetention, runRetention, type RetentionOptions, dropReason } from './retention.ts'
import { openSegmentedLog, type SegmentedLog } from '#base/io/record-log/segmented-log.ts'

const WAIT_MS = 30_000
const HOUR_MS = 3_600_000
const CHECK_MS = 60_000
const YEAR_MS = 365 * 24 * HOUR_MS
/** Opening a log reads the wall clock twice: for its first segment, and for itself. */
const WALL_CLOCK_READS = 2
const SEGMENT_BYTES = 2_000
const NEITHER = { retainBytes: undefined, retainAgeMs: undefined, segmentBytesMax: SEGMENT_BYTES }

test('checkRetention requires --accept-history-loss', () => {
  const requested = { ...NEITHER, acceptHistoryLoss: false }
  checkRetention(requested)
  for (const on of [{ retainBytes: 10_000 }, { retainAgeMs: HOUR_MS }]) {
    assert.throws(() => checkRetention({ ...requested, ...on }), {
      code: 'options/retention',
      message: /no new replica and no new master.*--accept-history-loss/,
    })
    checkRetention({ ...requested, ...on, acceptHistoryLoss: true })
  }
})

test('dropReason drops the oldest segment by log size or by age, but never the active one', () => {
  const log = (...startedMs: readonly (number | undefined)[]): LogSegment[] =>
    startedMs.map((at, i) => ({ first: i * 10, next: i * 10 + 10, bytes: 100, startedMs: at }))
  const age = { ...NEITHER, retainAgeMs: 50 }
  const bytes = { ...NEITHER, retainBytes: 250, segmentBytesMax: 100 }
  assert.equal(dropReason(log(1, 2, 3, 4), NEITHER, 1e15), undefined)
  assert.equal(dropReason(log(1, 2), bytes, 1e15), undefined)
  assert.equal(dropReason(log(1, 2, 3), bytes, 4), 'bytes')
  assert.equal(dropReason(log(1), { retainBytes: 1, retainAgeMs: 1, segmentBytesMax: 100 }, 1e15), undefined)
  // Room is left for the active segment at the size that it will reach, which is an eighth of the others.
  const growing = { ...NEITHER, segmentBytesMin: 10 }
  assert.equal(dropReason(log(1, 2, 3), { ...growing, retainBytes: 225 }, 4), undefined)
  assert.equal(dropReason(log(1, 2, 3), { ...growing, retainBytes: 224 }, 4), 'bytes')
  // Started at 1, but written to until the next segment started at 100.
  assert.equal(dropReason(log(1, 100), age, 150), undefined)
  assert.equal(dropReason(log(1, 100), age, 151), 'age')
  // Segments stay if the clock was ahead, or if they predate segment times.
  assert.equal(dropReason(log(1, 10_000), age, 151), undefined)
  assert.equal(dropReason(log(undefined, undefined), age, 151), undefined)
})

interface RetentionFixture {
  readonly log: SegmentedLog
  readonly clock: ReturnType<typeof createVirtualClock>
  /** Counts the completed retention checks. The disk takes real time. */
  readonly completedChecks: () => number
}

async function withLog(
  retain: Partial<RetentionOptions>,
  run: (fixture: RetentionFixture) => Promise<void>,
): Promise<void> {
  const dir = mkdtempSync(join(tmpdir(), 'drover-retention-'))
  const clock = createVirtualClock()
  // From its second reading on, the clock is a year ahead.
  let reads = 0
  const jumping = { ...clock, wallMs: () => clock.wallMs() + (reads++ < WALL_CLOCK_READS ? 0 : YEAR_MS) }
  const deps = { disk: createDisk(dir), random: createRandom(), checksum, clock: jumping, log: silent }
  const log = await openSegmentedLog({ segmentBytesMax: SEGMENT_BYTES }, deps)
  const stop = new AbortController()
  const meter = createMeterRegistry()
  let completedChecks = 0
  const sleep: typeof clock.sleep = (ms, signal) => {
    completedChecks++
    return clock.sleep(ms, signal)
  }
  const counted = { log, clock: { ...clock, sleep }, logger: silent, meter }
  const fixture = runRetention({ ...NEITHER, ...retain }, counted, stop.signal)
  try {
    await run({ log, clock, completedChecks: () => completedChecks })
  } finally {
    stop.abort()
    await fixture
    await log.close()
    rmSync(dir, { recursive: true })
  }
}

const bytesOf = (log: SegmentedLog): number => log.segments().reduce((sum, { bytes }) => sum + bytes, 0)
const append = async (log: SegmentedLog, count: number): Promise<void> => {
  for (let i = 0; i < count; i++) await log.append([new Uint8Array(500)])
}

test('runRetention keeps a growing log within its size limit', async () => {
  await withLog({ retainBytes: 8_000 }, async ({ log }) => {
    await append(log, 200)
    await waitFor('the oldest to be dropped', WAIT_MS, () => (bytesOf(log) <= 8_000 ? true : undefined))
    assert.equal(log.bounds().next, 200)
    assert.ok(log.bounds().first > 150, String(log.bounds().first))
  })
})

test('runRetention drops one segment per check by age, and ignores wall clock jumps while running', async () => {
  await withLog({ retainAgeMs: HOUR_MS }, async ({ log, clock, completedChecks }) => {
    await append(log, 12)
    const begun = log.segments().length
    assert.ok(begun >= 3)
    await clock.advance(HOUR_MS)
    assert.equal(log.segments().length, begun)
    for (let left = begun - 1; left >= 1; left--) {
      const before = completedChecks()
      await clock.advance(CHECK_MS)
      await waitFor('the look to end', WAIT_MS, () => completedChecks() > before || undefined)
      assert.equal(log.segments().length, left)
    }
  })
})
