/** Reads past the page cache, which would hide damage on the disk from a scrub until the next reboot. */
import { constants, open } from 'node:fs/promises'

/** Direct I/O needs its offset, length and buffer aligned to the disk's sectors. */
const SECTOR_BYTES = 4_096

/**
 * Reads `length` bytes at `offset` with direct I/O, and fewer only at the end of the file.
 *
 * @returns undefined if the file system does not support that
 */
export async function readUncached(
  path: string,
  offset = 0,
  length = Number.POSITIVE_INFINITY,
): Promise<Uint8Array | undefined> {
  const skipped = offset % SECTOR_BYTES
  try {
    await using file = await open(path, constants.O_RDONLY | constants.O_DIRECT)
    const available = Math.max(0, Math.min(length, (await file.stat()).size - offset))
    const size = Math.ceil((skipped + available) / SECTOR_BYTES) * SECTOR_BYTES
    // Only a resizable buffer begins at a page boundary.
    const buffer = new ArrayBuffer(size, { maxByteLength: size })
    using _ = { [Symbol.dispose]: () => buffer.resize(0) }
    const bytes = new Uint8Array(buffer, 0, size)
    let end = 0
    while (end < size && end % SECTOR_BYTES === 0) {
      const { bytesRead } = await file.read(bytes, end, size - end, offset - skipped + end)
      if (bytesRead === 0) break
      end += bytesRead
    }
    return bytes.slice(skipped, Math.min(end, skipped + length))
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EINVAL') throw error
    return undefined
  }
}
