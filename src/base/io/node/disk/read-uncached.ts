/**
 * File reads that bypass the page cache, for scrubs: the background scans that check stored data for damage.
 * The cache would hide damage on the disk until the next reboot, and a long scan would evict the pages that
 * other readers need.
 */
import { readSync } from 'node:fs'
import { constants, open } from 'node:fs/promises'

/** Direct I/O needs its offset, length and buffer aligned to the disk's sectors. */
const SECTOR_BYTES = 4_096

/**
 * Reads `length` bytes at `offset` with direct I/O, and fewer only at the end of the file.
 *
 * @returns undefined if the file system does not support direct I/O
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

    // Use a resizable buffer, because only those begin at a page boundary. Resizing it to 0 frees it on
    // return.
    const buffer = new ArrayBuffer(size, { maxByteLength: size })
    using _ = { [Symbol.dispose]: () => buffer.resize(0) }
    const bytes = new Uint8Array(buffer, 0, size)

    // Stop after a read that ends within a sector, which happens only at the end of the file.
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

/**
 * Creates a synchronous `readUncached` for many small reads of files that are open with `O_DIRECT`. The reads share one
 * aligned buffer, and each returns a copy.
 */
export function createUncachedReader(): (
  file: number,
  offset: number,
  length: number,
) => Uint8Array | undefined {
  let buffer = new Uint8Array(0)
  return (file, offset, length) => {
    const skipped = offset % SECTOR_BYTES
    const size = Math.ceil((skipped + length) / SECTOR_BYTES) * SECTOR_BYTES
    if (size > buffer.length) buffer = new Uint8Array(new ArrayBuffer(size, { maxByteLength: size }), 0, size)

    try {
      const end = readSync(file, buffer, 0, size, offset - skipped)
      return buffer.slice(skipped, Math.min(end, skipped + length))
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'EINVAL') throw error
      return undefined
    }
  }
}
