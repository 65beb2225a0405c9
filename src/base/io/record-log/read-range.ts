/**
 * Reads a range of records that the feed has reported to have. The read fails if the feed has since lost its
 * newest records.
 */
import { Fault } from '#base/lib/fault.ts'
import type { LogRecord, RecordLog } from './record-log.ts'

/** Size of one read, plus at most one record. */
const READ_BYTES = 8_000_000

/**
 * Yields the records from position `from` up to but excluding `end`, in the batches that the feed returns.
 *
 * @throws Fault feed/lost if the feed ends before `end`, and the errors of its reads
 */
export async function* readRange(
  feed: Pick<RecordLog, 'read'>,
  from: number,
  end: number,
  signal?: AbortSignal,
  maxBytes: number = READ_BYTES,
): AsyncGenerator<readonly LogRecord[]> {
  for (let at = from; at < end && !signal?.aborted;) {
    const records = await feed.read(at, { maxBytes })
    if (records.length === 0) throw missingRecord(at)
    yield records.filter(({ position }) => position < end)
    at += records.length
  }
}

/**
 * Reads one record that the feed has reported to have.
 *
 * @throws Fault feed/lost if the feed does not return it, and the errors of its reads
 */
export async function readRecord(feed: Pick<RecordLog, 'read'>, position: number): Promise<LogRecord> {
  const [record] = await feed.read(position, { maxBytes: 1 })
  if (record === undefined) throw missingRecord(position)
  return record
}

/** Creates the fault for an empty read below the end that the feed has reported. */
export function missingRecord(position: number): Fault {
  return new Fault(
    'feed/lost',
    `the feed does not return position ${position}, which it has reported to have`,
  )
}
