/**
 * An ordered, transactional, synchronous key-value store with a fixed set of tables: LMDB in production,
 * in-memory in tests and the simulation.
 *
 * There is one writer, and readers use stable read transactions. Keys are 1 to 480 bytes long. Values are at
 * most 3 KB, so the user of this interface must split larger ones. Any call throws Fault store/damaged if it
 * meets a damaged page.
 */
import type { PageCache } from './page-cache.ts'

export const KEY_BYTES_MAX = 480
export const VALUE_BYTES_MAX = 3_000
/**
 * The longest value that LMDB stores inline. A longer one takes a whole page of its own, so it should be
 * rare.
 */
export const INLINE_VALUE_BYTES_MAX = 1_900

/**
 * Writes normally fail while the disk has less free space than `--min-free-disk` requires. `reserve` marks
 * pruning and other upkeep, which may still grow the store a little, because even a deletion needs new pages.
 */
export type WriteSpace = 'reserve'

export interface KeyValue {
  /**
   * The store's non-blocking reads, present if it is on disk. During a trial, a read of any table but `meta`
   * throws WOULD_BLOCK if its page is not in memory, instead of waiting for the disk.
   */
  readonly pageCache?: PageCache
  /** Opens a read transaction, which sees the last commit and no later one. Release it within a second. */
  read(): ReadTx
  /**
   * Runs `change` in one transaction. If `change` throws, nothing is written.
   *
   * @throws Fault store/disk-low
   */
  write<T>(change: (tx: WriteTx) => T, space?: WriteSpace): T
  /** Removes all rows of a table in a transaction of its own. */
  clear(table: Table): void
  /**
   * Blocks until all commits so far survive a power cut. Call it before anything outside the store relies on
   * one of them. For example, sync before deleting a file that the store needed until the last commit.
   */
  sync(): void
  /** Returns the approximate disk space of a table. */
  bytes(table: Table): number
  /** Returns the disk space that deleted rows have left in the file, which is filled before the file grows. */
  reusableBytes?(): number
  /** Syncs and closes the store. */
  close(): Promise<void>
}

export const TABLES = [
  'accounts', 'storage', 'code', 'history', 'changes', 'headers', 'bodies', 'receipts', 'blockHashes', 'hashes', 'transactions',
  'logs', 'postings', 'side', 'meta', 'trie', 'trieHistory', 'trieChanges', 'cleared', 'preimages',
] as const // biome-ignore format: one table
export type Table = (typeof TABLES)[number]

export interface ReadTx {
  /**
   * Returns the value. It is valid until the next call on any transaction of this thread, and as an argument
   * of that call. Copy it to keep it.
   */
  get(table: Table, key: Uint8Array): Uint8Array | undefined
  /** Returns the first row whose key is `key` or greater. Both arrays are valid until the next call. */
  seek(table: Table, key: Uint8Array): Row | undefined
  /** Returns the last row whose key is less than `key`. Does not affect `next`. */
  seekBefore(table: Table, key: Uint8Array): Row | undefined
  /**
   * Returns the row after the last result of `seek` or `next` on this table, or undefined if that result was
   * undefined.
   */
  next(table: Table): Row | undefined
  release(): void
}

export interface Row {
  readonly key: Uint8Array
  readonly value: Uint8Array
}

/**
 * A write transaction. Its reads see its own writes. `seek` and `next` must not be interleaved with writes to
 * the same table.
 */
export interface WriteTx extends Omit<ReadTx, 'release'> {
  put(table: Table, key: Uint8Array, value: Uint8Array): void
  /**
   * Writes the row unless the key exists, and returns whether it did. Takes one search instead of two, for
   * keys that are nearly always new.
   */
  insert(table: Table, key: Uint8Array, value: Uint8Array): boolean
  /** Like `put`, but faster and denser on disk if the key is greater than all others in the table. */
  append(table: Table, key: Uint8Array, value: Uint8Array): void
  /** Returns whether the row existed. */
  remove(table: Table, key: Uint8Array): boolean
  /** Removes all rows of a table. */
  clear(table: Table): void
}

/** Runs `read` in a read transaction and releases it afterwards, even if `read` throws. */
export function reading<T>(kv: Pick<KeyValue, 'read'>, read: (tx: ReadTx) => T): T {
  const tx = kv.read()
  try {
    return read(tx)
  } finally {
    tx.release()
  }
}
