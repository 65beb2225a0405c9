/** Reads a feed up to its current end, with a progress bar on a terminal. */
import { progressBar, startProgress, timeLeft } from '#service/runtime/output/progress.ts'
import { readRange } from '#base/io/record-log/read-range.ts'
import type { LogRecord, RecordLog } from '#base/io/record-log/record-log.ts'

/**
 * Passes the feed's records to `onRecords` in batches, up to the end that the feed had when the call began.
 *
 * @param label text after the record count in the progress bar
 * @param start position to start at; defaults to the feed's first record
 * @returns the position at which reading started, and the position that was the feed's end
 */
export async function readAll(
  log: RecordLog,
  label: string,
  onRecords: (records: readonly LogRecord[]) => Promise<void> | void,
  start?: number,
): Promise<{ first: number; next: number }> {
  const { first, next } = await log.bounds()
  const from = start ?? first
  const progress = startProgress(process.stderr)
  const startedMs = performance.now()

  let at = from
  for await (const records of readRange(log, from, next)) {
    await onRecords(records)
    at += records.length
    progress.show(() => {
      const done = at - from
      const total = next - from
      const elapsedMs = performance.now() - startedMs
      return `${progressBar(done, total)}  ${at} ${label}  ${timeLeft(done, total, elapsedMs)} left`
    })
  }

  return { first: from, next }
}
