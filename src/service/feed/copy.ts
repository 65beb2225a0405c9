/** Copies records from one feed to another, preserving their positions. */
import { equalBytes } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'
import type { LogRecord, RecordLog } from '#io/record-log/record-log.ts'

/**
 * Returns the position at which to resume copying: the one after the target's last record.
 *
 * @throws Fault feed/copy if either feed was trimmed, or that record differs from the source's
 */
export async function findResumePosition(from: RecordLog, to: RecordLog): Promise<number> {
  const [sourceBounds, targetBounds] = await Promise.all([from.bounds(), to.bounds()])
  if (sourceBounds.first !== 0 || targetBounds.first !== 0)
    throw new Fault('feed/copy', 'cannot copy from or to a trimmed feed: record positions would not match')
  const last = targetBounds.next - 1
  if (last < 0) return 0
  const [targetRecord] = await to.read(last, { maxBytes: 1 })
  const [sourceRecord] = await from.read(last, { maxBytes: 1 })
  if (
    targetRecord === undefined ||
    sourceRecord === undefined ||
    !equalBytes(targetRecord.bytes, sourceRecord.bytes)
  )
    throw new Fault(
      'feed/copy',
      `the target holds a different feed (record ${last} differs from the source): copy to an empty feed`,
    )
  return targetBounds.next
}

/** Appends records at the positions that they have in their source. @throws Fault feed/copy */
export async function appendCopies(to: RecordLog, records: readonly LogRecord[]): Promise<void> {
  const positions = await to.append(records.map(({ bytes }) => bytes))
  if (positions[0] !== records[0]?.position)
    throw new Fault(
      'feed/copy',
      `another process is writing to the target feed: record ${records[0]?.position} was appended at position ${positions[0]}`,
    )
}
