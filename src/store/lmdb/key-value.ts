/**
 * Implements `KeyValue` on LMDB: a memory-mapped file with one writer, and readers on stable read
 * transactions in any thread or process. Within a process, open the writer before any reader, because all
 * threads share its memory map.
 *
 * Drover patches LMDB (*our build*) so that every page that is read is checked against a checksum. Where that
 * build does not load, the `lmdb` package's own is used. A writer that does not sync each commit regularly
 * takes a *checkpoint*: it syncs one commit and keeps its pages intact. A power cut loses at most the commits
 * since then.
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
import { Buffers, Instructions, type NativeTable } from './native.ts'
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
   * Omit it only to scan a whole file. The first thread that opens the file decides for its whole process.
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
 * The fraction of the map that is left unused at its end. At the end of the map our build of LMDB fails the
 * transaction, but the package's own build remaps the file without locking out reader threads, and ignores a
 * failure to do so (mdb.c, mdb_page_alloc).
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
/** MDB_BAD_TXN. */
const BAD_TRANSACTION = -30_782
/**
 * MDB_MAP_FULL, and MDB_MAP_RESIZED, which means that a writer in another process has outgrown this process's
 * map.
 */
const MAP_FULL: ReadonlySet<unknown> = new Set([-30_792, -30_785])
/** The errors of a directory that is not writable. Node reports them as names, and LMDB as numbers. */
const NOT_WRITABLE: ReadonlySet<unknown> = new Set([
  'EACCES',
  'EPERM',
  'EROFS',
  osConstants.errno.EACCES,
  osConstants.errno.EROFS,
])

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
    if ((cause as { code?: unknown }).code === BAD_TRANSACTION) throw staleLock(options.path)
    throw reported(options, cause)
  }
}

/** Creates the directory, checks its permissions and locks it. Returns the function that unlocks it. */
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

/** Checks that the store exists. A reader takes no lock, so the returned unlock function does nothing. */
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

/**
 * Checks the data file and, for a writer, rolls it back to its checkpoint if it has lost writes. Returns the
 * bytes in use.
 */
function prepareFile({ path, mode, durable, onRecovered }: LmdbOptions, file: number): number {
  // Report a file without meta pages as not found, because its writer may just be creating it.
  if (mode === 'reader' && fstatSync(file).size < 2 * PAGE_BYTES) throw notFound(path)

  // Require a writable lock file. Without one, LMDB reads without registering the reader, and the writer
  // reuses the pages that are being read.
  if (existsSync(lockFile(path))) accessSync(lockFile(path), constants.W_OK)
  checkFormat(path, file)

  // A checkpoint is returned only if later commits may have been lost. It is `NO_COMMIT` if the store has
  // nothing to go back to, and must start empty.
  const checkpoint = findCheckpoint(path, file)
  if (mode === 'reader' && checkpoint) {
    const message = `the store in ${path} must first resume from its checkpoint: start the process that writes it`
    throw new Fault('store/not-found', message, { path })
  }
  if (checkpoint?.equals(NO_COMMIT)) {
    discardStore(path)
    return 0
  }

  // Discard the commits after the checkpoint, if there is one. Then sync the file, and remove its record of
  // the checkpoint.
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

  const mapSizes = mapSizesToTry(options, usedBytes)
  // lmdb supports this option, but its types lack it.
  const paging = { noReadAhead: access === 'random' }
  const { root, mapSize } = openRoot(mapSizes, {
    path,
    ...TABLE_OPTIONS,
    noSubdir: false,
    readOnly: !isWriter,
    noSync: !durable,
    // Write through the map only with our build. The package's own cannot combine that with checkpoints
    // (vendor/lmdb/README.md).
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
    // Sync the directory entries of a new store, so that it survives a power cut.
    if (isNew) for (const directory of [path, dirname(path)]) withFile(directory, 'r', fsyncSync)
    return keyValue(options, { root, tables, usedBytesMax: (1 - MAP_MARGIN_SHARE) * mapSize, unlock })
  } catch (cause) {
    const fault = findDamage(root, path) ?? cause
    void root.close()
    throw fault
  }
}

/** Lists the sizes of the memory map in the order of preference. A size that was set explicitly is the only one. */
function mapSizesToTry({ path, mapBytes }: LmdbOptions, usedBytes: number): number[] {
  const { blocks, bsize } = statfsSync(path)
  const chosen = mapBytes ?? chosenMapSize()
  if (chosen) return [chosen]
  return halvings(mapSizeFor(usedBytes, blocks * bsize, addressSpaceBytes()), usedBytes)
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
    const { code } = cause as { code?: unknown }

    // Handle only errors of the operating system, which have positive numbers, and only those without a specific fault.
    if (typeof code !== 'number' || code < 0 || toFault(path, cause) !== cause) throw cause

    const map = `a memory map of ${Math.ceil(mapSize / 2 ** 20)} MiB`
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

  // Only a reader gets here, because a writer creates missing tables before it writes any row. If all tables are empty,
  // the writer is therefore still creating the store.
  const others = TABLES.map(
    (other) => root.openDB({ name: other, ...TABLE_OPTIONS }) as NativeTable | undefined,
  )
  const isEmpty = others.every((other) => [...(other?.getKeys({ limit: 1 }) ?? [])].length === 0)
  if (isEmpty) throw notFound(path)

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

/**
 * Returns a fault if any thread has read a damaged page. The error code alone does not show that, because a damaged
 * page leads to various errors.
 */
function findDamage(root: RootDatabase, path: string): Fault | undefined {
  const page = environmentOf(root).info().damagedPage
  if (page === undefined) return undefined
  return damaged(path, `page ${page} does not match its checksum, or is outdated`)
}

/**
 * Returns the error of a meta page that is not intact. LMDB reports the last commit's page count and ID without
 * checking that page, so damage can look like a full map or a stale transaction.
 */
function findMetaDamage(path: string): unknown {
  try {
    withFile(dataFile(path), 'r', (file) => readLastCommit(path, file))
    return undefined
  } catch (cause) {
    return cause
  }
}

/** Creates the buffers and the error handlers that this thread's transactions on the store share. */
function createContext(options: LmdbOptions, root: RootDatabase, tables: Tables): Context {
  const { path } = options
  const fail = (cause: unknown): never => {
    throw reported(options, findDamage(root, path) ?? cause)
  }

  // Handles rows that violate an invariant: throws `store/damaged`, except in the two cases below.
  const reportMismatch = (invariant: string): void => {
    const fault = damaged(path, `assertion failed: ${invariant}`)

    // Do not report damage if the store was last rebuilt for the same reason. That is a bug, which another rebuild
    // would not fix.
    const isRepeated = (['refilling', 'repaired'] as const).some(
      (stage) => repairReason(path, stage) === fault.message,
    )
    // Nor report it in a trial that has guessed the values on a cold page, because the guess may be the
    // cause.
    if (!isRepeated && !pageCache.hasMissed) fail(fault)
  }

  return { tables, buffers: new Buffers(tables.meta), fail, reportMismatch }
}

/** Implements `KeyValue` on an open environment. */
function keyValue(options: LmdbOptions, { root, tables, usedBytesMax, unlock }: Opened): LmdbKeyValue {
  const { path, durable, floorBytes = 0 } = options
  const isWriter = options.mode === 'writer'
  const environment = environmentOf(root)
  const context = createContext(options, root, tables)
  const { fail } = context

  // Runs an operation, and turns its error into a fault, which is reported if it shows damage.
  const guarded = <T>(operation: () => T): T => {
    try {
      return operation()
    } catch (cause) {
      return fail(cause)
    }
  }
  const read = (): ReadTx => guarded(() => bindReader(root, context))
  const writtenBytes = (): number => {
    const { lastPageNumber, writtenPages = lastPageNumber } = environment.info()
    return writtenPages * PAGE_BYTES
  }

  // A writer that does not sync its commits needs checkpoints. It also writes through the memory map, where a
  // full disk would raise SIGBUS, so it allocates some disk space beyond the last used page (the reserve).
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
      // While the disk is low, take checkpoints sooner, so that LMDB reuses pages instead of growing the file.
      const unsyncedLimit = isDiskLow ? storeLimits.diskReserveBytes : storeLimits.unsyncedBytesMax
      checkpoints?.beforeCommit(unsyncedLimit.value)

      return writeOnce(root, new Transaction(context, 0, instructions), (tx) => {
        if (root.getWriteTxnId() <= lastTxnId) throw findMetaDamage(path) ?? staleTransaction(path)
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
      if (usedBytes > usedBytesMax) fail(findMetaDamage(path) ?? mapFull(path))

      const isDiskLow = checkFloor(usedBytes, space)
      reserve?.ensure(usedBytes)
      return commit(lastTxnId, isDiskLow, change)
    },

    clear: (table) => commit(environment.info().lastTxnId, false, (tx) => tx.clear(table)),
    sync: () => guarded(() => checkpoints?.take()),

    bytes(table) {
      root.resetReadTxn()
      const bound = root.useReadTransaction()
      const { treeBranchPageCount, treeLeafPageCount, overflowPages } = tables[table].db.stat()
      bound.done()

      // Check for damage explicitly, because lmdb's `stat` ignores errors and then returns arbitrary numbers.
      const damage = findDamage(root, path)
      return damage ? fail(damage) : (treeBranchPageCount + treeLeafPageCount + overflowPages) * PAGE_BYTES
    },

    reusableBytes() {
      const usedBytes = (environment.info().lastPageNumber + 1) * PAGE_BYTES
      const unusedBytes = TABLES.reduce((left, table) => left - this.bytes(table), usedBytes)
      return Math.max(0, unusedBytes)
    },

    close() {
      closing ??= closeInTime(root, checkpoints).finally(() => {
        reserve?.close()
        unlock()
      })
      return closing
    },

    maintain: () => root.readerCheck(),
  }
}

/** Syncs and closes the store. If that takes too long, the store stays open, as a killed process would leave it. */
async function closeInTime(root: RootDatabase, checkpoints: Checkpoints | undefined): Promise<void> {
  const isInTime = await checkpoints?.close(storeLimits.closeTimeoutMs.value)
  if (isInTime !== false) await root.close()
}

/** Runs `change` in one write transaction of lmdb, commits it, and returns the result of `change`. */
function writeOnce<T>(root: RootDatabase, tx: Transaction, change: (tx: WriteTx) => T): T {
  let outcome: { readonly value: T } | undefined
  root.transactionSync(() => {
    try {
      // Do not return the result to lmdb, which would wait for it if it is a promise.
      outcome = { value: change(tx) }
    } finally {
      tx.end()
    }
  }, SYNCHRONOUS_COMMIT)

  assert(outcome !== undefined, 'a completed transaction must have run its callback')
  return outcome.value
}

/** Opens a read transaction on the newest commit. */
function bindReader(root: RootDatabase, context: Context): ReadTx {
  // Reset lmdb's shared read transaction first, because it may be up to one event loop turn old.
  root.resetReadTxn()
  const bound = root.useReadTransaction() as unknown as { readonly address: number; done(): void }
  const tx = new Transaction(context, bound.address)

  return {
    get: (table, key) => tx.get(table, key),
    seek: (table, key) => tx.seek(table, key),
    seekBefore: (table, key) => tx.seekBefore(table, key),
    next: (table) => tx.next(table),
    release() {
      tx.end()
      bound.done()
      root.resetReadTxn()
    },
  }
}

/**
 * Converts an error like `toFault`, and passes the result to `onDamage` if it shows that this store is
 * damaged.
 */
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
  if (NOT_WRITABLE.has(code)) {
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

/**
 * Creates the fault for a write transaction that did not start from the last commit, and would therefore
 * overwrite it. That can happen only with the lmdb package's own build (decision 74).
 */
function staleTransaction(path: string): Fault {
  return new Fault(
    'store/stale-transaction',
    `another process opened the store in ${path} during a commit: nothing is lost, but this process must restart`,
    { path },
  )
}

/**
 * Creates the fault for a lock file that refers to another commit than the intact meta pages do. LMDB resets
 * the lock file once no process has it open.
 */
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
