/**
 * Implements `KeyValue` on LMDB: a memory-mapped file with one writer, and readers on stable snapshots in any
 * thread or process. `kill -9` loses nothing, while the effect of a power loss depends on `durable`. Within a
 * process, open the writer before any reader, because all threads share its memory map.
 */
import { accessSync, constants, existsSync, statfsSync, statSync } from 'node:fs'
import type { RootDatabase } from 'lmdb'
import { assert } from '#lib/assert.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import { type KeyValue, type ReadTx, TABLES, type Table, type WriteTx } from '#io/storage/key-value.ts'
import { lockDirectory } from '#io/node/disk/directory-lock.ts'
import { checkDirtyMarker, markClean, markDirty, syncIfDirty } from './dirty-marker.ts'
import { checkDataFile, dataFile, PAGE_BYTES } from './data-file.ts'
import { Buffers, Instructions, type NativeTable } from './native.ts'
import { createFloorCheck, diskLow, openReserve, type Reserve } from './reserve.ts'
import { Transaction, type Tables } from './transaction.ts'
import { lmdb } from './load.ts'
import { storeLimits } from './limits.ts'
import { mapSizeFor } from './map-size.ts'
import { warnOfFallback } from '#io/node/process/native-modules.ts'
import { makeDirectory } from '#io/node/disk/make-directory.ts'

export interface LmdbOptions {
  readonly path: string
  readonly mode: 'writer' | 'reader'
  /**
   * True: a commit returns when it is on disk. False: much faster, but a power loss may damage the store
   * (`kill -9` does not).
   */
  readonly durable: boolean
  /**
   * `random` turns read-ahead off, whose pages would evict needed ones once the file has outgrown memory (decision 12).
   * Omit it only to scan a whole file. All threads of a process share the setting of the first that opens the file.
   */
  readonly access?: 'random'
  /** Disk space that a writer must leave free (io/storage/disk-floor.ts). */
  readonly floorBytes?: number
  /** Overrides the size of the memory map, which follows from the size of the disk. */
  readonly mapBytes?: number
  /** Called if `close` could not sync the store in time. */
  readonly onUnsynced?: () => void
}

export interface LmdbKeyValue extends KeyValue {
  /**
   * Frees the slots of dead readers, which would otherwise pin old pages forever, and returns their number.
   * Call it every minute.
   */
  maintain(): number
}

/**
 * Writes stop this fraction of the map (4 GiB or more) before its end. At the end, lmdb remaps the file
 * inside the transaction without locking out reader threads, and ignores a failure (mdb.c, mdb_page_alloc).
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
const DAMAGED: ReadonlySet<unknown> = new Set([-30_797, -30_796, -30_795, -30_794, -30_793])

/**
 * Opens an LMDB database as a `KeyValue`. A writer creates the directory if needed and locks it, whereas a
 * reader requires an existing store.
 *
 * @throws Fault store/not-a-directory, store/not-writable, store/not-found, store/locked, store/disk-low,
 *   store/damaged, store/schema, store/unclean
 */
export function openLmdb(options: LmdbOptions): LmdbKeyValue {
  warnOfFallback('lmdb')
  const unlock = options.mode === 'writer' ? prepareWriter(options.path) : prepareReader(options.path)
  try {
    return openTables(options, unlock)
  } catch (cause) {
    unlock()
    throw toFault(options.path, cause)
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

function openTables(options: LmdbOptions, unlock: () => void): LmdbKeyValue {
  const { path, durable, access } = options
  const usedBytes = existsSync(dataFile(path)) ? checkDataFile(path) : 0
  const { blocks, bsize } = statfsSync(path)
  const mapSize = options.mapBytes ?? mapSizeFor(usedBytes, blocks * bsize)
  const isWriter = options.mode === 'writer'
  if (isWriter) checkDirtyMarker(path)
  if (isWriter && !durable) markDirty(path)
  if (isWriter && durable) syncIfDirty(path)
  // lmdb supports this option, but its types lack it.
  const paging = { noReadAhead: access === 'random' }
  const root = lmdb.open({
    path,
    ...TABLE_OPTIONS,
    noSubdir: false,
    readOnly: !isWriter,
    noSync: !durable,
    useWritemap: !durable,
    overlappingSync: false,
    ...paging,
    ...FREE_PAGES,
    pageSize: PAGE_BYTES,
    mapSize,
    maxDbs: TABLES_MAX,
    maxReaders: READERS_MAX,
  })
  const tables = Object.fromEntries(TABLES.map((name) => [name, openTable(root, name, path)])) as Tables
  root.readerCheck()
  const reserve = isWriter && !durable ? openReserve(dataFile(path)) : undefined
  const usedBytesMax = (1 - MAP_MARGIN_SHARE) * mapSize
  const { onUnsynced, floorBytes = 0 } = options
  const checkFloor = createFloorCheck(path, floorBytes)
  return keyValue({
    root,
    tables,
    path,
    isWriter,
    durable,
    reserve,
    checkFloor,
    usedBytesMax,
    unlock,
    onUnsynced,
  })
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
  readonly path: string
  readonly isWriter: boolean
  readonly durable: boolean
  readonly reserve: Reserve | undefined
  readonly checkFloor: ReturnType<typeof createFloorCheck>
  readonly usedBytesMax: number
  readonly unlock: () => void
  readonly onUnsynced: LmdbOptions['onUnsynced']
}

function keyValue({
  root,
  tables,
  path,
  isWriter,
  durable,
  reserve,
  checkFloor,
  usedBytesMax,
  unlock,
  onUnsynced,
}: Opened): LmdbKeyValue {
  const buffers = new Buffers(tables.meta)
  const { env: environment } = root as unknown as {
    env: { readonly address: number; info(): { lastPageNumber: number; lastTxnId: number } }
  }
  const instructions = new Instructions(environment.address, () => reserve?.row())
  const commit = <T>(lastTxnId: number, change: (tx: WriteTx) => T): T => {
    assert(isWriter, 'a read-only store must not be written')
    try {
      return writeOnce(root, new Transaction(tables, buffers, 0, instructions), (tx) => {
        if (root.getWriteTxnId() <= lastTxnId) throw staleTransaction(path)
        return change(tx)
      })
    } catch (cause) {
      throw toFault(path, cause)
    }
  }
  return {
    read: () => bindReader(root, tables, buffers),
    write(change, space) {
      const { lastPageNumber, lastTxnId } = environment.info()
      const usedBytes = (lastPageNumber + 1) * PAGE_BYTES
      if (usedBytes > usedBytesMax) throw mapFull(path)
      checkFloor(usedBytes, space)
      reserve?.ensure(usedBytes)
      return commit(lastTxnId, change)
    },
    clear: (table) => commit(environment.info().lastTxnId, () => tables[table].clearSync()),
    bytes(table) {
      root.resetReadTxn()
      const bound = root.useReadTransaction()
      const { treeBranchPageCount, treeLeafPageCount, overflowPages } = tables[table].db.stat()
      bound.done()
      return (treeBranchPageCount + treeLeafPageCount + overflowPages) * PAGE_BYTES
    },
    reusableBytes() {
      const usedBytes = (environment.info().lastPageNumber + 1) * PAGE_BYTES
      return Math.max(
        0,
        TABLES.reduce((left, table) => left - this.bytes(table), usedBytes),
      )
    },
    async close() {
      const isClean = isWriter && !durable && (await isSynced(root, path))
      // Never close LMDB while it is syncing. Leave it open instead: exiting the process is as safe as a
      // kill.
      if (isClean || !isWriter || durable) await root.close()
      else onUnsynced?.()
      reserve?.close()
      if (isClean) markClean(path)
      unlock()
    },
    maintain: () => root.readerCheck(),
  }
}

/**
 * Syncs the store to disk. Resolves to false on timeout, which leaves the store as a killed process would.
 */
function isSynced(root: RootDatabase, path: string): Promise<boolean> {
  return new Promise((resolve, reject) => {
    const late = setTimeout(() => resolve(false), storeLimits.closeTimeoutMs.value)
    const settle = (cause?: unknown): void => {
      clearTimeout(late)
      if (cause) reject(toFault(path, cause))
      else resolve(true)
    }
    ;(root as unknown as { sync(done: (cause?: unknown) => void): void }).sync(settle)
  })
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

function bindReader(root: RootDatabase, tables: Tables, buffers: Buffers): ReadTx {
  root.resetReadTxn() // otherwise the snapshot may be up to one event loop turn old
  const bound = root.useReadTransaction() as unknown as { readonly address: number; done(): void }
  const tx = new Transaction(tables, buffers, bound.address)
  return {
    get: (table, key) => tx.get(table, key),
    seek: (table, key) => tx.seek(table, key),
    seekBefore: (table, key) => tx.seekBefore(table, key),
    next: (table) => tx.next(table),
    release() {
      tx.end()
      bound.done()
    },
  }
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
  if (DAMAGED.has(code)) {
    return new Fault(
      'store/damaged',
      `the store in ${path} is damaged (${messageOf(cause)}): remove it and restart, and the replica will resync from the feed`,
      { path },
      { cause },
    )
  }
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

function mapFull(path: string): Fault {
  return new Fault(
    'store/disk-low',
    `the memory map of the store in ${path} is full: restart the process to enlarge it`,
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
