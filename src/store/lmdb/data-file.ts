/**
 * Reads and checks LMDB's data file before it is mapped. lmdb trusts the meta pages and the length of the
 * file, so they are checked here. All other pages are checked as they are read (vendor/lmdb/checksums.h).
 *
 * There are two builds of LMDB, and neither reads the other's files: our patched one, which adds a checksum
 * to each page, and the `lmdb` package's own, which is used where ours does not load.
 */
import { closeSync, fstatSync, openSync, readSync, rmSync, statSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { join } from 'node:path'
import { checksum } from '#base/io/node/checksum/crc32c.ts'
import { Fault } from '#base/lib/fault.ts'
import { isPatched } from './load.ts'

export const PAGE_BYTES = 4_096
/** Offsets of the two meta pages, which commits write in turn. */
export const META_PAGES = [0, PAGE_BYTES]

/** Size of a page header (mdb.c: MDB_page_header) in the loaded build of LMDB, which is ours or the package's own. */
const HEADER_BYTES = isPatched ? 32 : 24
/** Size of a page header in the build that is not loaded. */
const OTHER_HEADER_BYTES = isPatched ? 24 : 32
const MAGIC = 0xbeef_c0de
/** The fixed bytes around the start of MDB_meta: the flag P_META, the magic number and the version. */
const SIGNATURE = { at: HEADER_BYTES - 6, bytes: Buffer.from('080000000000dec0efbe02000000', 'hex') }

/** The part of a meta page that a commit writes, from `mm_mapsize` on. */
export const COMMIT = { at: HEADER_BYTES + 16, bytes: 136 }
/** Offsets of fields within a commit. */
const LAST_PAGE_AT = 104
const TRANSACTION_AT = 112
const CHECKSUM_AT = 128

/**
 * The number of attempts to read the meta pages, a millisecond apart. A read is torn if another thread
 * commits during it.
 */
const READ_ATTEMPTS = 50

/** Returns the path of LMDB's data file in a store directory. */
export function dataFile(directory: string): string {
  return join(directory, 'data.mdb')
}

/** Returns the path of the file in which LMDB registers its readers. */
export function lockFile(directory: string): string {
  return join(directory, 'lock.mdb')
}

/** Removes the files of a store, except the lock of the process that holds it. */
export function discardStore(directory: string): void {
  rmSync(dataFile(directory), { force: true })
  rmSync(lockFile(directory), { force: true })
}

/** Writes the dirty pages of a store to disk, without blocking its writer. */
export async function flushDataFile(directory: string): Promise<void> {
  await using file = await open(dataFile(directory), 'r+')
  await file.datasync()
}

/** Unit of `blocks` in the result of stat. */
const BLOCK_BYTES = 512

/** Returns the disk space that the sparse data file occupies, in bytes, or 0 if it does not exist. */
export function bytesOnDisk(directory: string, file = dataFile(directory)): number {
  return (statSync(file, { throwIfNoEntry: false })?.blocks ?? 0) * BLOCK_BYTES
}

/** Calls `use` with a descriptor of the file or directory at `path`. */
export function withFile<T>(path: string, flags: 'r' | 'r+', use: (file: number) => T): T {
  const file = openSync(path, flags)
  try {
    return use(file)
  } finally {
    closeSync(file)
  }
}

/** Reads `length` bytes. Those beyond the end of the file are zero. */
export function readAt(file: number, position: number, length: number): Buffer {
  const bytes = Buffer.alloc(length)
  readSync(file, bytes, 0, length, position)
  return bytes
}

/**
 * Checks that this build of LMDB can read the file.
 *
 * @throws Fault store/damaged, or store/schema if the other build of LMDB has written it
 */
export function checkFormat(path: string, file: number): void {
  const { at, bytes } = SIGNATURE
  if (META_PAGES.every((page) => readAt(file, page + at, bytes.length).equals(bytes))) return

  if (!isOfOtherBuild(file)) throw damaged(path, 'its first pages are missing or corrupt')

  const problem = isPatched
    ? 'has no page checksums: start its replica or master, which adds them'
    : 'has page checksums, but the native module for them has not loaded: run drover doctor to see why'
  throw new Fault('store/schema', `the store in ${path} ${problem}`, { path })
}

/** Reports whether the file has page checksums while this build has none, or the reverse. */
export function isOfOtherBuild(file: number): boolean {
  return readAt(file, OTHER_HEADER_BYTES, 4).readUInt32LE() === MAGIC
}

/**
 * Reads the newest commit from the meta pages.
 *
 * @returns its bytes, and the size of the file up to the last page that it uses
 * @throws Fault store/damaged
 */
export function readLastCommit(path: string, file: number): { commit: Buffer; usedBytes: number } {
  for (let attempt = 0; attempt < READ_ATTEMPTS; attempt++) {
    const commits = META_PAGES.map((page) => readAt(file, page + COMMIT.at, COMMIT.bytes))

    // Require both pages to be intact, because it is impossible to tell whether a damaged one was the newer.
    if (isPatched && !commits.every(isIntact)) {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1) // blocks for 1 ms
      continue
    }

    const commit = commits.reduce((a, b) => (field(a, TRANSACTION_AT) > field(b, TRANSACTION_AT) ? a : b))
    const usedBytes = (field(commit, LAST_PAGE_AT) + 1) * PAGE_BYTES
    if (isPatched && fstatSync(file).size < usedBytes) throw damaged(path, 'its file is truncated')
    return { commit, usedBytes }
  }

  throw damaged(path, 'a meta page does not match its checksum')
}

function isIntact(commit: Buffer): boolean {
  return field(commit, CHECKSUM_AT) === checksum(commit.subarray(0, CHECKSUM_AT))
}

function field(commit: Buffer, at: number): number {
  return Number(commit.readBigUInt64LE(at))
}

/** Creates the fault for a damaged store in the directory `path`. */
export function damaged(path: string, reason: string): Fault {
  return new Fault(
    'store/damaged',
    `the store in ${path} is damaged (${reason}): its replica or master rebuilds it; check the disk if this recurs`,
    { path },
  )
}
