/** Brings the stores of a data directory into a file format that this release can open. */
import { type FloorOptions, floorOf } from '#base/io/storage/disk-floor.ts'
import type { Logger } from '#base/io/logger.ts'
import { addChecksums } from '#store/lmdb/add-checksums.ts'
import { repairReason } from '#store/lmdb/set-aside.ts'
import { storesIn } from './repair.ts'

/**
 * Converts each store that needs it, unless it is marked as damaged. Await it before opening a store.
 *
 * @throws Fault store/locked, store/disk-low; the signal's reason
 */
export async function convertStores(
  options: FloorOptions & { readonly dataPath: string },
  log: Logger,
  signal: AbortSignal,
): Promise<void> {
  for (const path of storesIn(options)) {
    if (repairReason(path, 'damaged') !== undefined) continue
    await addChecksums({ path, floorBytes: floorOf('blocks', options) }, log, signal)
  }
}
