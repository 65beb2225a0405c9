/**
 * Recognizes a snapshot repository that has been replaced by an empty one, as a directory is while its mount is absent.
 * New snapshots then go to the disk below the mount point, and are hidden when the mount returns, so the feed must
 * not be trimmed for them.
 *
 * The repository has a record of the last test restore. A file in the job's own directory says that it must.
 */
import { join } from 'node:path'
import type { Logger } from '#base/io/logger.ts'
import { ifPossible } from '#base/io/node/disk/if-possible.ts'
import { readCheckedFile, writeCheckedFile } from '#base/io/node/disk/small-file.ts'
import type { ObjectStore } from '#base/io/storage/object-store.ts'
import { Fault } from '#base/lib/fault.ts'
import { TEST_RESTORE_KEY } from './test-restore.ts'

const fileIn = (dataPath: string): string => join(dataPath, 'retain-repository')

/** Notes that a repository has the record of a test restore. A full disk is ignored, because trimming frees space. */
export function rememberRepository({ address }: ObjectStore, dataPath: string): void {
  ifPossible(() => writeCheckedFile(fileIn(dataPath), address))
}

/** Checks that a remembered repository still has that record. @throws Fault snapshot/storage */
export async function requireSameRepository(
  objects: ObjectStore,
  dataPath: string,
  log: Logger,
): Promise<void> {
  const file = fileIn(dataPath)
  if (readCheckedFile(file, log) !== objects.address) return
  if ((await objects.get(TEST_RESTORE_KEY)) !== undefined) return

  throw new Fault(
    'snapshot/storage',
    `feed not trimmed because ${objects.address} lacks what the last run wrote there: check its mount. If you have emptied it, delete ${file}`,
  )
}
