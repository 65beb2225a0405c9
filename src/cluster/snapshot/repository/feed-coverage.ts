/**
 * Checks whether a process that starts from a snapshot can continue on the feed from the snapshot's position,
 * and converts between feed positions and time.
 *
 * In this file, a gap is a range of blocks that the feed has skipped with a `rebase` record. That record sets
 * a newer start block, and makes the state of all earlier snapshots useless.
 */
import { readRange } from '#base/io/record-log/read-range.ts'
import type { LogRecord, RecordLog } from '#base/io/record-log/record-log.ts'
import type { Manifest } from '#store/chunks/manifest.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import { hasLost } from '#cluster/feed/codec/truncation.ts'

const READ_BYTES_MAX = 4 << 20
/**
 * How many records are searched for a heartbeat or a timestamp. It is enough for a few from each master.
 */
const RECENT_RECORDS = 64

/** Returns the reason why the feed cannot be joined at a snapshot, or undefined if it can. */
export type JoinCheck = (snapshot: Manifest) => string | undefined

/**
 * Creates a join check for `snapshots`. A snapshot passes if it belongs to this feed, the feed has not been
 * trimmed past its position, and the feed has not lost the last record that it has applied. The check does
 * not detect a gap.
 */
export async function joinCheckFromBounds(
  feed: RecordLog,
  snapshots: readonly Manifest[],
): Promise<JoinCheck> {
  const identity = await feed.identity()
  const { first, next } = await feed.bounds()

  const lost = new Set<string>()
  for (const { id, feed: snapshotFeed, position, lastDigest: digest } of snapshots) {
    if (snapshotFeed !== identity || !digest) continue
    if (await hasLost(feed, { position: position - 1, digest })) lost.add(id)
  }

  return (snapshot) => {
    if (lost.has(snapshot.id)) return 'the feed has lost the record at which it was taken'
    if (snapshot.feed !== identity || snapshot.position > next) return 'it belongs to another feed'
    if (snapshot.position < first) return 'the feed has been trimmed past it'
    return undefined
  }
}

/**
 * Creates a join check for `snapshots` that also detects gaps.
 * @throws Fault feed/too-old
 */
export async function joinCheckFromRecords(
  feed: RecordLog,
  snapshots: readonly Manifest[],
): Promise<(snapshot: Manifest) => string | undefined> {
  const byBounds = await joinCheckFromBounds(feed, snapshots)
  const from = Math.min(...snapshots.filter((one) => !byBounds(one)).map(({ position }) => position))
  const precedesGap = await gapCheckFrom(feed, from)
  return (snapshot) =>
    byBounds(snapshot) ?? (precedesGap(snapshot) ? 'the feed skipped to a newer block after it' : undefined)
}

/**
 * Returns true if the feed has a `rebase` record after the snapshot.
 * @throws Fault feed/too-old
 */
export async function hasGapAfter(feed: RecordLog, snapshot: Manifest): Promise<boolean> {
  return (await gapCheckFrom(feed, snapshot.position))(snapshot)
}

/**
 * Creates a function that tests whether the feed has a gap after a snapshot, whose position must be `from` or
 * later.
 *
 * There is a gap if the feed's start block is above the snapshot's block. Each heartbeat names the start
 * block, and the position up to which its master had read. Using recent heartbeats saves reading days of
 * records, because only the records after that position are scanned. Any `rebase` among them counts as a gap,
 * even one that fork choice will ignore.
 */
async function gapCheckFrom(feed: RecordLog, from: number): Promise<(snapshot: Manifest) => boolean> {
  const { next } = await feed.bounds()

  let coveredTo = from
  let startNumber = -1
  for await (const { bytes } of recordsBetween(feed, Math.max(from, next - RECENT_RECORDS), next)) {
    const { body } = decodeRecord(bytes)
    if (body.kind !== 'heartbeat' || body.startBlockNumber === undefined) continue
    startNumber = Math.max(startNumber, body.startBlockNumber)
    // Use `readTo` and not the heartbeat's own position, because its master may not have read a `rebase` just
    // before it.
    coveredTo = Math.max(coveredTo, body.readTo ?? 0)
  }

  let rebasedAt = -1
  for await (const { position, bytes } of recordsBetween(feed, coveredTo, next))
    if (decodeRecord(bytes).body.kind === 'rebase') rebasedAt = position

  return ({ block, position }) => block.number < startNumber || position <= rebasedAt
}

/**
 * Yields the records from position `from` up to but excluding `end`.
 * @throws Fault feed/too-old, feed/lost
 */
export async function* recordsBetween(feed: RecordLog, from: number, end: number): AsyncGenerator<LogRecord> {
  for await (const records of readRange(feed, from, end, undefined, READ_BYTES_MAX)) yield* records
}

/**
 * Returns when a record was written, in Unix milliseconds by its master's clock. A record without a
 * timestamp, such as an operator's, uses that of one of the next few. Undefined if none of them has one.
 * @throws Fault feed/too-old, feed/lost
 */
export async function writtenAtMs(feed: RecordLog, position: number): Promise<number | undefined> {
  const end = Math.min(position + RECENT_RECORDS, (await feed.bounds()).next)
  for await (const records of readRange(feed, position, end, undefined, 1))
    for (const { bytes } of records) {
      const time = decodeRecord(bytes).writtenAtMs
      if (time !== undefined) return time
    }
  return undefined
}

/**
 * Finds the first position written at or after `wallMs` (Unix milliseconds), by binary search. A record whose
 * time is unknown counts as new, so the result may be too low, but the records below it are all older.
 * @throws Fault feed/too-old, feed/lost
 */
export async function positionAt(feed: RecordLog, wallMs: number): Promise<number> {
  let { first: low, next: high } = await feed.bounds()
  while (low < high) {
    const middle = Math.floor((low + high) / 2)
    if (((await writtenAtMs(feed, middle)) ?? Infinity) < wallMs) low = middle + 1
    else high = middle
  }
  return low
}
