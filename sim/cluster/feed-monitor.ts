/**
 * Feed monitor: records every position that the feed acknowledges to a master and every record that it
 * delivers to the auditor. It checks that the record at a position changes only if a fault has removed it (P5), and tracks when each
 * record is fsynced and so becomes readable (for P3).
 */
import { equalBytes } from '#base/lib/bytes.ts'
import type { LogRecord, RecordLog } from '#base/io/record-log/record-log.ts'
import type { Incarnation } from '#sim/world/incarnation.ts'
import { SUSPENDED_AFTER_MS } from '#cluster/feed/fork-choice/publish-queue.ts'
import type { World } from '#sim/world/world.ts'

/** A master detects any pause longer than this, however slow its clock runs. */
const ASLEEP_MS_MAX = 1.2 * SUSPENDED_AFTER_MS

/** An append that a master attempted, whether or not it was written. */
export interface AppendAttempt {
  readonly master: string
  readonly records: readonly Uint8Array[]
  /** The master had read, or was required to have read, all records below this position at the time. */
  readonly knownNext: number
}

export interface FeedMonitor {
  /** Wraps a master's newly opened log, and records its appends and the feed's responses. */
  wrap(log: RecordLog, incarnation: Incarnation): RecordLog
  appendAttempts(): readonly AppendAttempt[]
  onRecord(record: LogRecord): void
  /** Returns the records that the auditor has read without a gap, starting at position 0. */
  records(): readonly LogRecord[]
  /** Returns one past the highest position that was acknowledged or delivered. */
  ackedNext(): number
  /** Reports whether the auditor has read every acknowledged record. */
  isAuditorCaughtUp(): boolean
  /** Records that the feed host has fsynced all positions below `next`. */
  onSynced(next: number): void
  /** Records what the feed host has acknowledged, which the auditor may never get to read. */
  onWritten(position: number, bytes: Uint8Array): void
  /** Allows the feed to be shorter when it is next opened. */
  expectLoss(): void
  onOpened(next: number): void
  wasOpened(): boolean
  /** Returns the feed as it was before each loss of its tail. */
  lostFeeds(): readonly (readonly LogRecord[])[]
  /** Returns the simulated time at which the record at this position became readable, by default after all losses. */
  readableMs(position: number, losses?: number): number | undefined
}

export function createFeedMonitor(world: World): FeedMonitor {
  const first = new Map<number, Uint8Array>()
  const syncedMs: number[] = []
  const records: LogRecord[] = []
  const appendAttempts: AppendAttempt[] = []
  let ackedNext = 0
  const written: LogRecord[] = []
  const lostFeeds: LogRecord[][] = []
  const lostSyncedMs: number[][] = []
  let isLossExpected = false
  let wasOpened = false
  const readableNext = (atMs: number): number => 1 + syncedMs.findLastIndex((ms) => ms <= atMs)
  const checkRecord = (position: number, bytes: Uint8Array): void => {
    const known = first.get(position)
    if (known === undefined) {
      first.set(position, bytes.slice())
      ackedNext = Math.max(ackedNext, position + 1)
    } else if (!equalBytes(known, bytes))
      world.violate('P5', `the record at feed position ${position} changed`)
  }
  return {
    wrap(log, incarnation) {
      // A master that has just opened the log, or was paused, must catch up on it before publishing.
      let knownNext = syncedMs.length
      const markKnown = (next: number): void => void (knownNext = Math.max(knownNext, next))
      return {
        read: (from, options) => log.read(from, options),
        async *tail(from, signal) {
          for await (const records of log.tail(from, signal)) {
            yield records
            markKnown((records.at(-1)?.position ?? -1) + 1) // the consumer has processed these, since it requests more
          }
        },
        bounds: () => log.bounds(),
        identity: () => log.identity(),
        close: () => log.close(),
        async append(appended) {
          const pause = incarnation.lastPause()
          if (pause !== undefined && pause.untilMs - pause.fromMs > ASLEEP_MS_MAX)
            markKnown(readableNext(pause.untilMs))
          appendAttempts.push({ master: incarnation.name, records: appended, knownNext })
          const positions = await log.append(appended)
          for (const [i, position] of positions.entries()) checkRecord(position, appended[i] as Uint8Array)
          return positions
        },
      }
    },
    appendAttempts: () => appendAttempts,
    onRecord(record) {
      checkRecord(record.position, record.bytes)
      if (record.position === records.length) records.push(record)
    },
    records: () => records,
    ackedNext: () => ackedNext,
    isAuditorCaughtUp: () => records.length >= ackedNext,
    onSynced(next) {
      while (syncedMs.length < next) syncedMs.push(world.scheduler.nowMs())
    },
    onWritten: (position, bytes) => void (written[position] = { position, bytes }),
    expectLoss: () => void (isLossExpected = true),
    onOpened(next) {
      wasOpened = true
      if (!isLossExpected) return
      isLossExpected = false
      world.trace.line('feed', `has lost positions ${next} to ${written.length - 1}`)
      lostFeeds.push(Object.assign([...records], written).flat())
      lostSyncedMs.push([...syncedMs])
      for (const list of [records, written, syncedMs]) list.splice(next)
      for (const position of first.keys()) if (position >= next) first.delete(position)
      ackedNext = Math.min(ackedNext, next)
      for (const [i, one] of appendAttempts.entries())
        appendAttempts[i] = { ...one, knownNext: Math.min(one.knownNext, next) }
    },
    wasOpened: () => wasOpened,
    lostFeeds: () => lostFeeds,
    readableMs: (position, losses = Infinity) => (lostSyncedMs[losses] ?? syncedMs)[position],
  }
}
