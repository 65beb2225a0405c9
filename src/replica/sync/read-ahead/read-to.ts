/** Reads a stretch of the feed that is there already, in pieces of bounded size. */
import { assert } from '#lib/assert.ts'
import type { LogRecord, RecordLog } from '#io/record-log/record-log.ts'

/** Size of one feed read during catch-up, plus at most one record. */
const READ_BYTES = 8_000_000

/** Records `from` to before `end`, in the feed's pieces. */
export async function* readTo(
  feed: RecordLog,
  from: number,
  end: number,
  signal: AbortSignal,
  maxBytes: number = READ_BYTES,
): AsyncGenerator<readonly LogRecord[]> {
  for (let at = from; at < end && !signal.aborted; ) {
    const records = await feed.read(at, { maxBytes })
    assert(records.length > 0, 'a feed gives what lies below its end')
    yield records.filter(({ position }) => position < end)
    at += records.length
  }
}
