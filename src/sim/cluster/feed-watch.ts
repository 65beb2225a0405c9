/**
 * Feed monitor: records every position that the feed acknowledges to a master and every record that it
 * delivers to the auditor. It checks that the record at a position never changes (P5), and tracks when each
 * record is fsynced and so becomes readable (for P3).
 */
import { equalBytes } from '#lib/bytes.ts'
import type { LogRecord, RecordLog } from '#io/record-log/record-log.ts'
import type { Life } from '#sim/world/life.ts'
import { ASLEEP_MS } from '#feed/fork-choice/publishing.ts'
import type { World } from '#sim/world/world.ts'

/** A master detects any pause longer than this, however slow its clock runs. */
const ASLEEP_MS_MAX = 1.2 * ASLEEP_MS

/** An append that a master attempted, whether or not it was written. */
export interface Said {
  readonly master: string
  readonly records: readonly Uint8Array[]
  /** The master had read, or was required to have read, all records below this position at the time. */
  readonly knownNext: number
}

export interface FeedWatch {
  /** Wraps a master's newly opened log, and records its appends and the feed's responses. */
  watch(log: RecordLog, life: Life): RecordLog
  said(): readonly Said[]
  seen(record: LogRecord): void
  /** Returns the records that the auditor has read without a gap, starting at position 0. */
  records(): readonly LogRecord[]
  /** Returns one past the highest position that was acknowledged or delivered. */
  promisedNext(): number
  /** Reports whether the auditor has read every acknowledged record. */
  hasHeardAll(): boolean
  /** Records that the feed host has fsynced all positions below `next`. */
  synced(next: number): void
  /** Returns the simulated time at which the record at this position became readable. */
  readableMs(position: number): number | undefined
}

export function createFeedWatch(world: World): FeedWatch {
  const first = new Map<number, Uint8Array>()
  const syncedMs: number[] = []
  const records: LogRecord[] = []
  const said: Said[] = []
  let promisedNext = 0
  const readableNext = (atMs: number): number => 1 + syncedMs.findLastIndex((ms) => ms <= atMs)
  const note = (position: number, bytes: Uint8Array): void => {
    const known = first.get(position)
    if (known === undefined) {
      first.set(position, bytes.slice())
      promisedNext = Math.max(promisedNext, position + 1)
    } else if (!equalBytes(known, bytes))
      world.violate('P5', `the record at feed position ${position} changed`)
  }
  return {
    watch(log, life) {
      // A master that has just opened the log, or was paused, must catch up on it before publishing.
      let knownNext = syncedMs.length
      const know = (next: number): void => void (knownNext = Math.max(knownNext, next))
      return {
        read: (from, options) => log.read(from, options),
        async *tail(from, signal) {
          for await (const records of log.tail(from, signal)) {
            yield records
            know((records.at(-1)?.position ?? -1) + 1) // the consumer has processed these, since it requests more
          }
        },
        bounds: () => log.bounds(),
        identity: () => log.identity(),
        close: () => log.close(),
        async append(appended) {
          const slept = life.lastPause()
          if (slept !== undefined && slept.untilMs - slept.fromMs > ASLEEP_MS_MAX)
            know(readableNext(slept.untilMs))
          said.push({ master: life.name, records: appended, knownNext })
          const positions = await log.append(appended)
          for (const [i, position] of positions.entries()) note(position, appended[i] as Uint8Array)
          return positions
        },
      }
    },
    said: () => said,
    seen(record) {
      note(record.position, record.bytes)
      if (record.position === records.length) records.push(record)
    },
    records: () => records,
    promisedNext: () => promisedNext,
    hasHeardAll: () => records.length >= promisedNext,
    synced(next) {
      while (syncedMs.length < next) syncedMs.push(world.scheduler.nowMs())
    },
    readableMs: (position) => syncedMs[position],
  }
}
