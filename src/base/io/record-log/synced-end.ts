/**
 * A file that records how far an append-only log has been synced. It lies beside the log's own files, the
 * *segments*. Without it, a truncated or missing last segment, or damage to the last append, would look like
 * a write that a crash has interrupted.
 *
 * It holds one empty record in the log's format, whose field `durable` is that position. It is overwritten
 * after each sync of the log. Any earlier value is still a lower bound, so no append waits for this file to
 * be synced, and it may be lost or damaged.
 */
import { Fault } from '#base/lib/fault.ts'
import type { DiskFile } from '#base/io/storage/disk.ts'
import { type Checksum, decodeRecordAt, encodeAppend } from './segment.ts'

export const SYNCED_END_FILE = 'synced-end'

/** Returns the position below which every record must exist, or 0 if the file is missing or damaged. */
export function decodeSyncedEnd(bytes: Uint8Array | undefined, checksum: Checksum): number {
  return (bytes && decodeRecordAt(bytes, 0, checksum)?.durable) ?? 0
}

/** Records that all positions below `next` have been synced. */
export async function writeSyncedEnd(file: DiskFile, next: number, checksum: Checksum): Promise<void> {
  // Ignore a failure: the file is only a lower bound, and the next append reports a disk that keeps failing.
  await file.write(0, encodeAppend([new Uint8Array()], next, next, checksum)).catch(() => {})
}

/** Checks that the log still has all records that it had synced. @throws Fault feed/damaged */
export function checkSyncedEnd(next: number, syncedEnd: number, name = 'the first segment'): void {
  if (next < syncedEnd)
    throw new Fault(
      'feed/damaged',
      `the records from position ${next} to ${syncedEnd - 1} were synced, but are damaged or missing, in or after ${name}. Check the disk, and delete the file "${SYNCED_END_FILE}" to continue without them`,
      { name },
    )
}
