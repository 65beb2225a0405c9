/**
 * Validates the meta pages of LMDB's data file before it is opened. If they are corrupt, lmdb crashes the
 * process with a segfault, whereas this check reports a readable error.
 */
import { closeSync, openSync, readSync, statSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { join } from 'node:path'
import { Fault } from '#lib/fault.ts'

export const PAGE_BYTES = 4_096
const META_PAGES = 2
/** Offset of the magic number in a meta page (mdb.c: MDB_meta follows a page header of 24 bytes). */
const MAGIC_AT = 24
const MAGIC = 0xbeef_c0de
/** Offset of `mm_last_pg` in a meta page. */
const LAST_PAGE_AT = MAGIC_AT + 120

/** Returns the path of LMDB's data file in a store directory. */
export function dataFile(directory: string): string {
  return join(directory, 'data.mdb')
}

/** Writes the dirty pages of a store to disk, without blocking its writer. */
export async function flushDataFile(directory: string): Promise<void> {
  await using file = await open(dataFile(directory), 'r+')
  await file.datasync()
}

/** Unit of `blocks` in the result of stat. */
const BLOCK_BYTES = 512

/** Returns the disk space that the sparse data file occupies, in bytes, or 0 if it does not exist. */
export function bytesOnDisk(directory: string): number {
  return (statSync(dataFile(directory), { throwIfNoEntry: false })?.blocks ?? 0) * BLOCK_BYTES
}

/**
 * Validates the meta pages and returns the size in bytes up to the last page in use.
 *
 * @throws Fault store/damaged if the file is not empty and does not start like an LMDB database
 */
export function checkDataFile(directory: string): number {
  const path = dataFile(directory)
  const pages = new Uint8Array(META_PAGES * PAGE_BYTES)
  const length = readStart(path, pages)
  if (length === 0) return 0
  const view = new DataView(pages.buffer)
  for (let page = 0; page < META_PAGES; page++) {
    const found = view.getUint32(page * PAGE_BYTES + MAGIC_AT, true)
    if (length === pages.length && found === MAGIC) continue
    throw new Fault(
      'store/damaged',
      `${path} is not a store, or its first pages are corrupt: remove the directory and restart, and the replica will resync from the feed`,
      { path, page, found },
    )
  }
  const lastPages = [0, PAGE_BYTES].map((at) => Number(view.getBigUint64(at + LAST_PAGE_AT, true)))
  return (Math.max(...lastPages) + 1) * PAGE_BYTES
}

function readStart(path: string, into: Uint8Array): number {
  const file = openSync(path, 'r')
  try {
    return readSync(file, into, 0, into.length, 0)
  } finally {
    closeSync(file)
  }
}
