/** Reads a range of existing feed records in batches of bounded size. */
import { Fault } from '#lib/fault.ts'
import type { LogRecord, RecordLog } from '#io/record-log/record-log.ts'

/** Size of one feed read during catch-up, plus at most one record. */
const READ_BYTES = 8_000_000

/**
 * Yields the records from position `from` up to but excluding `end`, in the batches that the feed returns.
 */
export async function* readRange(
  feed: RecordLog,
  from: number,
  end: number,
  signal: AbortSignal,
  maxBytes: number = READ_BYTES,
): AsyncGenerator<readonly LogRecord[]> {
  for (let at = from; at < end && !signal.aborted; ) {
    const records = await feed.read(at, { maxBytes })
    if (records.length === 0) throw new Fault('feed/lost', `the feed no longer reaches position ${at}`)
    yield records.filter(({ position }) => position < end)
    at += records.length
  }
}
