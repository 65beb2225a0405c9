/** Which snapshots a feed can be joined at, and how far back the feed reaches in time. */
import type { LogRecord, RecordLog } from '#io/record-log/record-log.ts'
import type { Manifest } from '#store/chunks/manifest.ts'
import { decodeRecord } from '#feed/codec/record.ts'

const READ_BYTES_MAX = 4 << 20
/** Enough for some beats of each master. */
const RECENT_RECORDS = 64

/** Gives the reason why a snapshot cannot be joined; undefined if it can. */
export type WhyNot = (snapshot: Pick<Manifest, 'feed' | 'position'>) => string | undefined

/** Reads no record, so it does not see a rebase. */
export async function judgeByBounds(feed: RecordLog): Promise<WhyNot> {
  const [identity, { first, next }] = [await feed.identity(), await feed.bounds()]
  return (snapshot) => {
    if (snapshot.feed !== identity || snapshot.position > next) return 'it is of another feed'
    return snapshot.position < first ? 'the feed has dropped the records after it' : undefined
  }
}

/** Reads the feed from the oldest of the snapshots on. A rebase that still lacks votes counts too. */
export async function judgeByRecords(feed: RecordLog, snapshots: readonly Manifest[]): Promise<WhyNot> {
  const [byBounds, { next }] = [await judgeByBounds(feed), await feed.bounds()]
  const from = Math.min(...snapshots.filter((one) => !byBounds(one)).map(({ position }) => position))
  let rebasedAt = -1
  for await (const { position, bytes } of recordsBetween(feed, from, next))
    if (decodeRecord(bytes).body.kind === 'rebase') rebasedAt = position
  return (snapshot) =>
    byBounds(snapshot) ??
    (snapshot.position <= rebasedAt ? 'the feed went on at a newer block after it' : undefined)
}

/**
 * True if the feed has a rebase after the snapshot. The newest beats tell that for the records that their masters
 * had read, which spares reading a day of records. Among the other records each rebase counts, even one that the
 * feed will ignore or that still lacks votes.
 * @throws Fault feed/too-old
 */
export async function hasGapAfter(feed: RecordLog, { position, block }: Manifest): Promise<boolean> {
  const { next } = await feed.bounds()
  let toldTo = position
  for await (const { bytes } of recordsBetween(feed, Math.max(position, next - RECENT_RECORDS), next)) {
    const { body } = decodeRecord(bytes)
    if (body.kind !== 'beat' || body.livingFrom === undefined) continue
    if (body.livingFrom > block.number) return true
    // Not the beat's own position: its master may not have read a rebase that stands before it.
    toldTo = Math.max(toldTo, body.readTo ?? 0)
  }
  for await (const { bytes } of recordsBetween(feed, toldTo, next))
    if (decodeRecord(bytes).body.kind === 'rebase') return true
  return false
}

/** Without the record at `end`. @throws Fault feed/too-old */
export async function* recordsBetween(feed: RecordLog, from: number, end: number): AsyncGenerator<LogRecord> {
  for (let at = from; at < end; ) {
    const records = (await feed.read(at, { maxBytes: READ_BYTES_MAX })).slice(0, end - at)
    if (records.length === 0) return
    yield* records
    at += records.length
  }
}

/** By the clock of its master. A record without a time, as an operator's, takes that of one of the next few. */
export async function writtenAtMs(feed: RecordLog, position: number): Promise<number | undefined> {
  for (const { bytes } of await feed.read(position, { maxBytes: READ_BYTES_MAX / 4 })) {
    const time = decodeRecord(bytes).writtenAtMs
    if (time !== undefined) return time
  }
  return undefined
}

/**
 * The first position that was written at this time or later, by binary search. Records of an import count as
 * old.
 */
export async function positionAt(feed: RecordLog, wallMs: number): Promise<number> {
  let { first: low, next: high } = await feed.bounds()
  while (low < high) {
    const middle = Math.floor((low + high) / 2)
    if (((await writtenAtMs(feed, middle)) ?? 0) < wallMs) low = middle + 1
    else high = middle
  }
  return low
}
