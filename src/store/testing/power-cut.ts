/** Imitates a power cut for an LMDB store. */
import { RECORD_AT, writeRecord } from '#store/lmdb/checkpoints.ts'
import { COMMIT, dataFile, readAt, withFile } from '#store/lmdb/data-file.ts'

/**
 * Makes the store of a killed process look as it would after a reboot, so that it rolls back to its
 * checkpoint, the last commit that it has synced to disk.
 */
export function loseUnsyncedCommits(directory: string): void {
  withFile(dataFile(directory), 'r+', (file) => {
    const commit = readAt(file, RECORD_AT, COMMIT.bytes)
    if (commit.some((byte) => byte !== 0)) writeRecord(file, commit)
  })
}
