/**
 * Sizes the memory map of a store, so that its disk fills up before the map does. A map cannot grow while the
 * store is open, because lmdb remaps the file without locking out reader threads. It costs only address
 * space, since the file is sparse.
 */
import { storeLimits } from './limits.ts'

const TIB = 2 ** 40
/** Allows for a file system that compresses, and for a volume that is enlarged while the store is open. */
const DISK_FACTOR = 2

/**
 * Returns the size of the map in bytes: whole tebibytes, with at least half of one left for growth.
 *
 * @param diskBytes the capacity of the store's file system
 */
export function mapSizeFor(usedBytes: number, diskBytes: number): number {
  const forDisk = Math.min(DISK_FACTOR * diskBytes, storeLimits.mapBytesMax.value)
  return Math.ceil(Math.max(forDisk, usedBytes + TIB / 2) / TIB) * TIB
}
