/**
 * Binds this thread's `PageCache` to the page loader in our build of lmdb's native module
 * (vendor/lmdb/page-loader.c). With another build, all reads block.
 *
 * A page is *cold* if it is not in the kernel's page cache. During a trial, a read of a cold page does not
 * wait for the disk. It is a *miss*: it starts loading the page in the background and throws `WOULD_BLOCK`.
 */
import { closeSync, existsSync, openSync, readSync } from 'node:fs'
import { performance } from 'node:perf_hooks' // the global is a getter
import { PageCache, type PageLoader } from '#base/io/storage/page-cache.ts'
import { loadNative } from '#base/io/node/process/native-modules.ts'
import { ifPossible } from '#base/io/node/disk/if-possible.ts'
import { PAGE_BYTES } from './data-file.ts'

interface NativeLoader {
  openLoader(coldRead: Float64Array, onFinished: () => void): void
  startLoad(id: number, file: number | string, offset: number, length: number): void
  takeLoad(shouldWait: boolean): ReturnType<PageLoader['take']>
  /** Returns the number of bytes read, which is 0 after an error, or undefined if the read would block. */
  readCached(file: number, offset: number, into: Uint8Array): number | undefined
  /** Returns whether resolving the path may block, because the kernel has not cached its lookup. */
  isPathCold(path: string): boolean
}

/** The indexes in `coldRead` of the fields of `struct cold_read` (page-loader.h). */
const PAGES_MAX = 0
const COUNT = 1
const FILE = 2
const OFFSETS = 3

const CLOSE_RETRY_MS = 100
/**
 * The time during which opening one path causes at most one miss. Opening a file is a miss if the kernel has
 * not cached the lookup of its path. Some file systems cache no lookups, or no failed ones, so their paths
 * would otherwise miss in every trial.
 */
const LOOKUP_TTL_MS = 60_000
/** The paths that have been loaded, and the time at which this set is cleared. */
const lookups = { paths: new Set<string>(), untilMs: 0 }

/** Memory shared with the native module, in which it reports the pages that a read has missed. */
const coldRead = new Float64Array(OFFSETS + 16)
const native = loadNative<NativeLoader>('lmdb')

/** This thread's page cache. Like the native module's buffers, it serves all stores of the thread. */
export const pageCache = new PageCache({
  nowMs: () => performance.now(),
  start(id, { file, offset, length }) {
    if (typeof file === 'string') lookups.paths.add(file)
    native?.startLoad(id, file, offset, length)
  },
  take: (mode) => native?.takeLoad(mode === 'wait'),
})
native?.openLoader(coldRead, () => pageCache.collect())

/**
 * Keeps the next LMDB read of a trial from blocking. If it misses a leaf page of the B-tree, the next
 * `readAhead` leaves are loaded too.
 */
export function beginRead(readAhead: number): void {
  if (pageCache.trials !== undefined) coldRead[PAGES_MAX] = 1 + readAhead
}

/**
 * Ends the read that `beginRead` prepared, and reports a miss if there was one. The read's own result does
 * not reveal a miss, because lmdb's backward search drops errors.
 *
 * @throws WOULD_BLOCK
 */
export function endRead(): void {
  coldRead[PAGES_MAX] = 0
  if (coldRead[COUNT] !== 0) reportMiss()
}

/** Opens a file for `readRange`, or returns undefined if that fails. @throws WOULD_BLOCK in a trial */
export function openForReading(path: string): number | undefined {
  if (pageCache.trials !== undefined && native?.isPathCold(path)) {
    if (performance.now() > lookups.untilMs) {
      lookups.paths.clear()
      lookups.untilMs = performance.now() + LOOKUP_TTL_MS
    }
    if (!lookups.paths.has(path) || pageCache.isLoading(path))
      pageCache.miss([{ file: path, offset: 0, length: 0 }])
  }

  // Check that the file exists first, because an exception costs ten times as much, and most of a snapshot's
  // chunks are absent while it is being downloaded.
  return existsSync(path) ? ifPossible(() => openSync(path, 'r')) : undefined
}

/** Reads from a file, and returns the number of bytes, which is 0 after an error. @throws WOULD_BLOCK in a trial */
export function readRange(file: number, offset: number, into: Uint8Array): number {
  if (native === undefined || pageCache.trials === undefined)
    return ifPossible(() => readSync(file, into, 0, into.length, offset)) ?? 0
  return native.readCached(file, offset, into) ?? pageCache.miss([{ file, offset, length: into.length }])
}

/** Closes a file from `openForReading` as soon as no background load uses it. */
export function closeWhenLoaded(file: number): void {
  if (pageCache.isLoading(file)) setTimeout(closeWhenLoaded, CLOSE_RETRY_MS, file).unref()
  else closeSync(file)
}

/** Passes the pages that the native module has missed to the page cache, which loads them and throws `WOULD_BLOCK`. */
function reportMiss(): never {
  const offsets = coldRead.subarray(OFFSETS, OFFSETS + (coldRead[COUNT] as number))
  const file = coldRead[FILE] as number
  coldRead[COUNT] = 0
  return pageCache.miss(Array.from(offsets, (offset) => ({ file, offset, length: PAGE_BYTES })))
}
