/**
 * Sizes the memory map of a store, so that its disk fills up before the map does. A map cannot grow while the
 * store is open, because other threads are reading it. It costs only address space, since the file is sparse.
 */
import { storeLimits } from './limits.ts'

const MIB = 2 ** 20
const TIB = 2 ** 40
/**
 * The size of the map relative to the disk. It allows for a file system that compresses, and for a volume
 * that is enlarged while the store is open.
 */
const DISK_FACTOR = 2
/**
 * The share of the address space for one map. A replica maps up to three stores, and its threads need the
 * rest.
 */
const ADDRESS_SPACE_SHARE = 1 / 8
/** The least space for growth that a reduced map must have. */
const ROOM_BYTES_MIN = 256 * MIB

/**
 * Returns the size of the map in bytes. It is a whole number of steps, and leaves at least half a step for
 * growth. A step is one tebibyte or, if that is less, the store's share of the address space.
 *
 * @param diskBytes the capacity of the store's file system
 */
export function mapSizeFor(usedBytes: number, diskBytes: number, addressSpaceBytes = Infinity): number {
  const share = Math.floor((ADDRESS_SPACE_SHARE * addressSpaceBytes) / MIB) * MIB
  const step = Math.min(TIB, share)
  const forDisk = Math.min(DISK_FACTOR * diskBytes, storeLimits.mapBytesMax.value, share)
  return Math.ceil(Math.max(forDisk, usedBytes + step / 2) / step) * step
}

/**
 * Lists the map sizes to try in order, each with half the space for growth of the one before. Smaller sizes
 * are needed because a system can refuse a map that fits into the address space: qemu-user 7 does so if the
 * map exceeds the machine's memory.
 */
export function halvings(mapBytes: number, usedBytes: number): number[] {
  const sizes = [mapBytes]
  for (let room = (mapBytes - usedBytes) / 2; room >= ROOM_BYTES_MIN; room /= 2)
    sizes.push(Math.ceil((usedBytes + room) / MIB) * MIB)
  return sizes
}
