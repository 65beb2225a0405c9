/**
 * Implements `KeyValue` on LMDB: a memory-mapped file with one writer, and readers on stable read transactions in any
 * thread or process. Every page that is read is checked, and a power cut loses at most the commits since the last
 * checkpoint. Within a process, open the writer before any reader, because all threads share its memory map.
 */
import { accessSync, constants, existsSync, fstatSync, fsyncSync, statfsSync, statSync } from 'node:fs'
import { constants as osConstants } from 'node:os'
import { dirname } from 'node:path'
import type { RootDatabase, RootDatabaseOptions } from 'lmdb'
import { assert } from '#base/lib/assert.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { type KeyValue, type ReadTx, TABLES, type Table, type WriteTx } from '#base/io/storage/key-value.ts'
import { lockDirectory } from '#base/io/node/disk/directory-lock.ts'
import { addressSpaceBytes, chosenMapSize } from '#base/io/node/memory/address-space.ts'
import { Checkpoints, findCheckpoint, NO_COMMIT, settle } from './checkpoints.ts'
import {
  checkFormat,
  damaged,
  dataFile,
  discardStore,
  lockFile,
  PAGE_BYTES,
  readLastCommit,
  withFile,
} from './data-file.ts'
import { Buffers, Instructions, type NativeTable, native } from './native.ts'
import { createFloorCheck, diskLow, openReserve } from './reserve.ts'
import { repairReason } from './set-aside.ts'
import { type Context, Transaction, type Tables } from './transaction.ts'
import { isPatched, lmdb } from './load.ts'
import { pageCache } from './page-loader.ts'
import { storeLimits } from './limits.ts'
import { halvings, mapSizeFor } from './map-size.ts'
import { warnOfFallback } from '#base/io/node/process/native-modules.ts'
import { makeDirectory } from '#base/io/node/disk/make-directory.ts'

export interface LmdbOptions {
  readonly path: string
  readonly mode: 'writer' | 'reader'
  /**
   * True: a commit returns when it is on disk. False: much faster, but after a power cut the store is
   * at its last checkpoint. `kill -9` loses nothing either way.
   */
  readonly durable: boolean
  /** Set for a cache or a scratch store. It takes no checkpoints, and is empty after a power cut. */
  readonly isDisposable?: true
  /**
   * `random` turns read-ahead off, whose pages would evict needed ones once the file has outgrown memory.
   * Omit it only to scan a whole file. All threads of a process share the setting of the first that opens the file.
   */
  readonly access?: 'random'
  /** Disk space that a writer must leave free (base/io/storage/disk-floor.ts). */
  readonly floorBytes?: number
  /** Overrides the size of the memory map, which follows from `--map-size`, or else from the disk. */
  readonly mapBytes?: number
  /** Called if the store has lost unsynced commits, and resumes from its checkpoint. */
  readonly onRecovered?: () => void
  /** Called with each `store/damaged` fault before it is thrown. */
  readonly onDamage?: (fault: Fault) => void
}

export interface LmdbKeyValue extends KeyValue {
  /**
   * Frees the slots of dead readers, which would otherwise pin old pages forever, and returns their number.
   * Call it every minute.
   */
  maintain(): number
}

/**
 * Writes stop this fraction of the map before its end. There our build fails the transaction, but the package's own
 * remaps the file without locking out reader threads, and ignores a failure (mdb.c, mdb_page_alloc).
 */
const MAP_MARGIN_SHARE = 1 / 256
const TABLES_MAX = 24
/** Concurrent read transactions across all threads and processes. */
const READERS_MAX = 512
const TABLE_OPTIONS = {
  encoding: 'binary',
  keyEncoding: 'binary',
  cache: false,
  compression: false,
} as const
/**
 * By default lmdb retains its free-page list across transactions and saves only the parts that changed. That
 * made a valid commit fail with MDB_BAD_TXN (decision 19). A freshly read list is always saved in full.
 */
const FREE_PAGES = { maxFreeSpaceToRetain: 0 }
/** lmdb's flag to commit before returning. An exception in the callback aborts the transaction. */
const SYNCHRONOUS_COMMIT = 2
/** MDB_PAGE_NOTFOUND, MDB_CORRUPTED, MDB_VERSION_MISMATCH and MDB_INVALID. */
const DAMAGED: ReadonlySet<unknown> = new Set([-30_797, -30_796, -30_794, -30_793])
const BAD_TRANSACTION = -30_782
/** MDB_MAP_FULL, and MDB_MAP_RESIZED: the writer is another process, and has outgrown this one's map. */
const MAP_FULL: ReadonlySet<unknown> = new Set([-30_792, -30_785])

/**
 * Opens an LMDB database as a `KeyValue`. A writer creates the directory if needed and locks it, whereas a
 * reader requires an existing store.
 *
 * @throws Fault store/not-a-directory, store/not-writable, store/not-found, store/locked, store/disk-low,
 *   store/damaged, store/schema, store/cannot-open
 */
export function openLmdb(options: LmdbOptions): LmdbKeyValue {
  warnOfFallback('lmdb')
  const unlock = options.mode === 'writer' ? prepareWriter(options.path) : prepareReader(options.path)
  try {
    return openEnvironment(options, unlock)
  } catch (cause) {
    unlock()
    throw (cause as { code?: unknown }).code === BAD_TRANSACTION
      ? staleLock(options.path)
      : reported(options, cause)
  }
}

function prepareWriter(path: string): () => void {
  try {
    makeDirectory(path)
    accessSync(path, constants.R_OK | constants.W_OK | constants.X_OK)
    if (existsSync(dataFile(path))) accessSync(dataFile(path), constants.R_OK | constants.W_OK)
    return lockDirectory(path, { code: 'store/locked', what: 'store' })
  } catch (cause) {
    throw toFault(path, cause)
  }
}

function prepareReader(path: string): () => void {
  if (existsSync(path) && !statSync(path).isDirectory()) throw notADirectory(path)
  if (existsSync(dataFile(path))) return () => {}
  throw notFound(path)
}

function notFound(path: string): Fault {
  return new Fault('store/not-found', `no store found in ${path}: start the process that writes it first`, {
    path,
  })
}

/** Checks the data file, and takes a writer's back to its checkpoint if need be. Returns the bytes in use. */
function prepareFile({ path, mode, durable, onRecovered }: LmdbOptions, file: number): number {
  // Its writer may just be creating it.
  if (mode === 'reader' && fstatSync(file).size < 2 * PAGE_BYTES) throw notFound(path)
  // Otherwise LMDB reads without registering, and the writer reuses the pages that are being read.
  if (existsSync(lockFile(path))) accessSync(lockFile(path), constants.W_OK)
  checkFormat(path, file)
  const checkpoint = findCheckpoint(path, file)
  if (mode === 'reader' && checkpoint) {
    const message = `the store in ${path} must first resume from its checkpoint: start the process that writes it`
    throw new Fault('store/not-found', message, { path })
  }
  if (checkpoint?.equals(NO_COMMIT)) {
    discardStore(path)
    return 0
  }
  if (mode === 'writer' && (checkpoint || durable)) settle(file, checkpoint)
  if (checkpoint) onRecovered?.()
  return readLastCommit(path, file).usedBytes
}

function openEnvironment(options: LmdbOptions, unlock: () => void): LmdbKeyValue {
  const { path, durable, access } = options
  const isWriter = options.mode === 'writer'
  const isNew = !existsSync(dataFile(path))
  const usedBytes = isNew
    ? 0
    : withFile(dataFile(path), isWriter ? 'r+' : 'r', (file) => prepareFile(options, file))
  const { blocks, bsize } = statfsSync(path)
  const chosen = options.mapBytes ?? chosenMapSize()
  const mapSizes = chosen
    ? [chosen]
    : halvings(mapSizeFor(usedBytes, blocks * bsize, addressSpaceBytes()), usedBytes)
  // lmdb supports this option, but its types lack it.
  const paging = { noReadAhead: access === 'random' }
  const { root, mapSize } = openRoot(mapSizes, {
    path,
    ...TABLE_OPTIONS,
    noSubdir: false,
    readOnly: !isWriter,
    noSync: !durable,
    // The package's own build cannot combine this with checkpoints (vendor/lmdb/README.md).
    useWritemap: !durable && isPatched,
    overlappingSync: false,
    ...paging,
    ...FREE_PAGES,
    pageSize: PAGE_BYTES,
    maxDbs: TABLES_MAX,
    maxReaders: READERS_MAX,
  })
  try {
    const tables = Object.fromEntries(TABLES.map((name) => [name, openTable(root, name, path)])) as Tables
    root.readerCheck()
    if (isNew) for (const directory of [path, dirname(path)]) withFile(directory, 'r', fsyncSync)
    return keyValue(options, { root, tables, usedBytesMax: (1 - MAP_MARGIN_SHARE) * mapSize, unlock })
  } catch (cause) {
    const fault = findDamage(root, path) ?? cause
    void root.close()
    throw fault
  }
}

/** Opens the environment with the first of the map sizes that the system grants. */
function openRoot(
  [mapSize = 0, ...smaller]: readonly number[],
  settings: RootDatabaseOptions & { path: string },
): { root: RootDatabase; mapSize: number } {
  try {
    return { root: lmdb.open({ ...settings, mapSize }), mapSize }
  } catch (cause) {
    const { path } = settings
    const map = `a memory map of ${Math.ceil(mapSize / 2 ** 20)} MiB`
    const { code } = cause as { code?: unknown }
    // Only the system's errors have positive numbers.
    if (typeof code !== 'number' || code < 0 || toFault(path, cause) !== cause) throw cause
    const problems: Record<number, string> = {
      [osConstants.errno.ENOMEM]:
        `${map} does not fit into the address space: lower --map-size, or raise \`ulimit -v\` (LimitAS= in a unit)`,
      [osConstants.errno.EFBIG]:
        `its file cannot be as long as ${map}: lower --map-size, or raise \`ulimit -f\``,
    }
    if (code in problems && smaller.length > 0) return openRoot(smaller, settings)
    const problem =
      problems[code] ??
      `${messageOf(cause)}: check the limits of the process, and that the file system supports locks and memory maps`
    throw new Fault('store/cannot-open', `cannot open the store in ${path}: ${problem}`, { path }, { cause })
  }
}

function openTable(root: RootDatabase, name: Table, path: string): NativeTable {
  const table = root.openDB({ name, ...TABLE_OPTIONS }) as NativeTable | undefined
  if (table !== undefined) return table
  // Only a reader gets here, because a writer creates the tables that are missing. It does so one at a time, before
  // it writes any row.
  const others = TABLES.map(
    (other) => root.openDB({ name: other, ...TABLE_OPTIONS }) as NativeTable | undefined,
  )
  if (others.every((other) => [...(other?.getKeys({ limit: 1 }) ?? [])].length === 0)) throw notFound(path)
  throw new Fault(
    'store/schema',
    `the store in ${path} has no table ${name}, so a different release wrote it: run that release, or remove the data directory and restart to resync from a snapshot or the feed`,
    { path, table: name },
  )
}

interface Opened {
  readonly root: RootDatabase
  readonly tables: Tables
  readonly usedBytesMax: number
  readonly unlock: () => void
}

/** lmdb's environment, which its types omit. The optional fields come from our patch. */
interface Environment {
  readonly address: number
  info(): { lastPageNumber: number; lastTxnId: number; writtenPages?: number; damagedPage?: number }
}

function environmentOf(root: RootDatabase): Environment {
  return (root as unknown as { readonly env: Environment }).env
}

/** Returns a fault if any thread has met a damaged page. The errors that follow from one have various codes. */
function findDamage(root: RootDatabase, path: string): Fault | undefined {
  const page = environmentOf(root).info().damagedPage
  return page === undefined
    ? undefined
    : damaged(path, `page ${page} does not match its checksum, or is outdated`)
}

function keyValue(options: LmdbOptions, { root, tables, usedBytesMax, unlock }: Opened): LmdbKeyValue {
  const { path, durable, floorBytes = 0 } = options
  const isWriter = options.mode === 'writer'
  const environment = environmentOf(root)
  const fail = (cause: unknown): never => {
    throw reported(options, findDamage(root, path) ?? cause)
  }
  const reportMismatch = (invariant: string): void => {
    const fault = damaged(path, `assertion failed: ${invariant}`)
    // If a new store fails in the same way, that is a bug, and another rebuild would not help.
    const isRepeated = (['refilling', 'repaired'] as const).some(
      (stage) => repairReason(path, stage) === fault.message,
    )
    // A trial that has missed a page runs on guesses.
    if (!isRepeated && !pageCache.hasMissed) fail(fault)
  }
  const context = { tables, buffers: new Buffers(tables.meta), fail, reportMismatch }
  const read = (): ReadTx => {
    try {
      return bindReader(root, context)
    } catch (cause) {
      return fail(cause)
    }
  }
  const writtenBytes = (): number => {
    const { lastPageNumber, writtenPages = lastPageNumber } = environment.info()
    return writtenPages * PAGE_BYTES
  }
  const isUnsynced = isWriter && !durable
  const checkpoints = isUnsynced
    ? new Checkpoints(path, { read: options.isDisposable ? undefined : read, writtenBytes })
    : undefined
  const reserve = isUnsynced ? openReserve(dataFile(path)) : undefined
  const checkFloor = createFloorCheck(path, floorBytes)
  const instructions = new Instructions(environment.address, () => reserve?.row())
  const commit = <T>(lastTxnId: number, isDiskLow: boolean, change: (tx: WriteTx) => T): T => {
    assert(isWriter, 'a read-only store must not be written')
    try {
      checkpoints?.beforeCommit(storeLimits[isDiskLow ? 'diskReserveBytes' : 'unsyncedBytesMax'].value)
      return writeOnce(root, new Transaction(context, 0, instructions), (tx) => {
        if (root.getWriteTxnId() <= lastTxnId) throw staleTransaction(path)
        return change(tx)
      })
    } catch (cause) {
      return fail(cause)
    }
  }
  let closing: Promise<void> | undefined
  return {
    pageCache,
    read,
    write(change, space) {
      const { lastPageNumber, lastTxnId } = environment.info()
      const usedBytes = (lastPageNumber + 1) * PAGE_BYTES
      if (usedBytes > usedBytesMax) throw mapFull(path)
      const isDiskLow = checkFloor(usedBytes, space)
      reserve?.ensure(usedBytes)
      return commit(lastTxnId, isDiskLow, change)
    },
    clear: (table) => commit(environment.info().lastTxnId, false, (tx) => tx.clear(table)),
    sync: () => checkpoints?.take(),
    bytes(table) {
      root.resetReadTxn()
      const bound = root.useReadTransaction()
      const { treeBranchPageCount, treeLeafPageCount, overflowPages } = tables[table].db.stat()
      bound.done()
      // lmdb ignores an error here, and returns arbitrary numbers.
      const damage = findDamage(root, path)
      return damage ? fail(damage) : (treeBranchPageCount + treeLeafPageCount + overflowPages) * PAGE_BYTES
    },
    reusableBytes() {
      const usedBytes = (environment.info().lastPageNumber + 1) * PAGE_BYTES
      return Math.max(
        0,
        TABLES.reduce((left, table) => left - this.bytes(table), usedBytes),
      )
    },
    close: () =>
      (closing ??= closeInTime(root, checkpoints).finally(() => {
        reserve?.close()
        unlock()
      })),
    maintain: () => root.readerCheck(),
  }
}

/** Syncs and closes the store. If that takes too long, the store stays open, as a killed process would leave it. */
async function closeInTime(root: RootDatabase, checkpoints: Checkpoints | undefined): Promise<void> {
  if ((await checkpoints?.close(storeLimits.closeTimeoutMs.value)) !== false) await root.close()
}

function writeOnce<T>(root: RootDatabase, tx: Transaction, change: (tx: WriteTx) => T): T {
  let outcome: { readonly value: T } | undefined
  root.transactionSync(() => {
    try {
      outcome = { value: change(tx) } // not returned: lmdb would wait for a promise
    } finally {
      tx.end()
    }
  }, SYNCHRONOUS_COMMIT)
  assert(outcome !== undefined, 'a completed transaction must have run its callback')
  return outcome.value
}

function bindReader(root: RootDatabase, context: Context): ReadTx {
  root.resetReadTxn() // otherwise the read transaction may be up to one event loop turn old
  const bound = root.useReadTransaction() as unknown as { readonly address: number; done(): void }
  const tx = new Transaction(context, bound.address)
  const { readRowAddress } = native
  return {
    get: (table, key) => tx.get(table, key),
    seek: (table, key) => tx.seek(table, key),
    seekBefore: (table, key) => tx.seekBefore(table, key),
    next: (table) => tx.next(table),
    addressOf:
      readRowAddress === undefined
        ? undefined
        : (table) => [readRowAddress, bound.address, context.tables[table].db.dbi],
    release() {
      tx.end()
      bound.done()
      root.resetReadTxn()
    },
  }
}

/** Converts an error like `toFault`, and reports it if it is damage to this store. */
function reported({ path, onDamage }: LmdbOptions, cause: unknown): unknown {
  const fault = toFault(path, cause)
  if (fault instanceof Fault && fault.code === 'store/damaged' && fault.detail['path'] === path)
    onDamage?.(fault)
  return fault
}

/**
 * Turns an error of the disk or the file into a fault for the operator. Returns any other error unchanged.
 */
function toFault(path: string, cause: unknown): unknown {
  if (cause instanceof Fault) return cause
  const { code } = cause as { code?: unknown }
  if (code === 'ENOTDIR' || code === 'EEXIST') return notADirectory(path, cause)
  if (code === 'EACCES' || code === 'EPERM' || code === 'EROFS' || code === 13 || code === 30) {
    return new Fault(
      'store/not-writable',
      `store directory ${path} is not writable: check its owner, permissions and mount options`,
      { path },
      { cause },
    )
  }
  if (MAP_FULL.has(code)) return mapFull(path)
  if (DAMAGED.has(code)) return damaged(path, messageOf(cause))
  return diskLow(path, cause)
}

/** Possible only with the lmdb package's own binary (decision 74). A commit would replace the previous one. */
function staleTransaction(path: string): Fault {
  return new Fault(
    'store/stale-transaction',
    `another process opened the store in ${path} during a commit: nothing is lost, but this process must restart`,
    { path },
  )
}

/** The meta pages are intact, but the lock file names another commit. It is reset once no process has it open. */
function staleLock(path: string): Fault {
  return new Fault(
    'store/locked',
    `another process still reads a later commit of the store in ${path}: stop it, such as a running snapshot`,
    { path },
  )
}

function mapFull(path: string): Fault {
  return new Fault(
    'store/disk-low',
    `the memory map of the store in ${path} is full: restart the process to enlarge it, with a larger --map-size if that is set`,
    { path },
  )
}

function notADirectory(path: string, cause?: unknown): Fault {
  return new Fault(
    'store/not-a-directory',
    `${path} is not a directory: the store needs its own directory`,
    { path },
    { cause },
  )
}
