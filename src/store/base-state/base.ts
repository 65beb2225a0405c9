/**
 * The base store: a persistent cache of the accounts, slots and code that a replica has fetched on demand. A
 * replica needs it if its main store started at a recent block without that block's state. Keys are hashed
 * with keccak-256, as in Ethereum's tries.
 *
 * Every row was proven against a header of the chain, or came from a replica whose state is verified. One row serves all blocks, because a
 * key that no block has changed has the same value in each of them. A key that has changed is never read from
 * here: the main store has its value, or has recorded that its account's storage was cleared.
 *
 * Rows from another replica are valid only while it vouches for them, which a process that is not running cannot
 * find out. A store with such rows is therefore dropped when it is opened.
 *
 * Callers decide what is fetched, so the store has a size limit. It evicts in key order, which is random eviction
 * because keys are hashes, frees whole pages, and needs no write for a read.
 */
import type { Address, BlockHash, Hash32 } from '#ethereum/chain/block/block-ref.ts'
import { ACCOUNT_BYTES } from '#ethereum/chain/state-view.ts'
import { assert } from '#base/lib/assert.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { type KeyValue, reading, type ReadTx, type Table, type WriteTx } from '#base/io/storage/key-value.ts'
import { getParts, insertParts } from '#store/parts.ts'
import { encodeAccount, encodeSlot } from '#store/rows/rows.ts'
import { emptyTables } from './empty-tables.ts'
import { HASH_BYTES } from './entries.ts'
import { transientAccountKey, transientSlotKey } from './hashed-keys.ts'

/** Version of the row format. A base store outlives releases, so a later release must migrate older rows. */
const FORMAT = 1
/** The key of the `meta` row that holds the store's name: its format and start block (`nameOf`). */
const NAME_KEY = utf8('name')
/** The key of the `meta` row that is present if another replica has supplied rows. */
const FROM_REPLICA_KEY = utf8('from-replica')
/** The key of the `meta` row that counts how often all rows have been dropped, in decimal. */
const DROPS_KEY = utf8('drops')
/** The row of an account that does not exist. */
const ABSENT = new Uint8Array(0)
const CACHED_TABLES = ['accounts', 'storage', 'code'] as const
/** The number of rows to evict in one transaction. */
const EVICTED_ROWS = 256

export interface BaseStore extends ReadonlyBaseStore {
  /**
   * Inserts values for a store whose start block is `first`. Existing rows are kept, unless they
   * belong to a different start block.
   */
  insert(first: BlockHash, found: readonly FetchedValue[], source?: KeySource): void
  /** Makes every key missing, in one small transaction. The next insertion frees the rows. */
  drop(): void
  isEmpty(): boolean
}

/** Where fetched values have come from. A node's have proofs. */
export type KeySource = 'node' | 'replica'

export interface ReadonlyBaseStore {
  /**
   * Opens a reader for a store whose start block is `first`. If the rows belong to a different start block,
   * the reader reports every key as missing.
   */
  reader(first: BlockHash): BaseReader & DropCount
}

export interface DropCount {
  /** Counts how often the rows have been dropped. Values that were read before a drop must not stay cached. */
  drops(): number
}

/** Reads base state from one read transaction. The caller must release it within a second. */
export interface BaseReader {
  /**
   * Reads a hashed key's value in its stored encoding. The result is empty if the key does not exist in the
   * state, and undefined if its value is not stored here.
   */
  value(key: Uint8Array): Uint8Array | undefined
  code(codeHash: Hash32): Uint8Array | undefined
  release(): void
}

/** An account, slot or bytecode that has been fetched and proven. */
export type FetchedValue =
  /**
   * `account` has the `ACCOUNT_BYTES` layout of `StateView`, or is undefined if the account does not exist.
   */
  | { readonly kind: 'account'; readonly address: Address; readonly account: Uint8Array | undefined }
  /** `value` has 32 bytes; zero means absent. */
  | { readonly kind: 'slot'; readonly address: Address; readonly slot: Hash32; readonly value: Uint8Array }
  | { readonly kind: 'code'; readonly hash: Hash32; readonly code: Uint8Array }

/** Opens the base store in `kv` for reading and writing. Its rows take at most `bytesMax` after each insertion. */
export function openBaseStore(kv: KeyValue, bytesMax = Number.POSITIVE_INFINITY): BaseStore {
  let checkedName: string | undefined
  // The key at which the next eviction from each table starts.
  const cursors = new Map<Table, Uint8Array | undefined>()
  const bytes = (): number => CACHED_TABLES.reduce((sum, table) => sum + kv.bytes(table), 0)

  // Empty a store that is already above the limit, because evicting a large excess row by row would block the thread.
  if (bytes() > bytesMax) emptyTables(kv, DROPS_KEY)

  // Without its name, the store has no rows for any reader.
  const drop = (): void => {
    kv.write((tx) => {
      tx.remove('meta', NAME_KEY)
      tx.remove('meta', FROM_REPLICA_KEY)
      tx.put('meta', DROPS_KEY, utf8(String(dropsIn(tx) + 1)))
    }, 'reserve')
    checkedName = undefined
  }
  if (reading(kv, (tx) => tx.get('meta', FROM_REPLICA_KEY) !== undefined)) drop()

  return {
    ...openReadonlyBaseStore(kv),

    drop,
    isEmpty: () => reading(kv, nameIn) === undefined,

    insert(first, found, source = 'node') {
      // Discard the rows if they belong to another start block.
      const name = nameOf(first)
      if (checkedName !== name && reading(kv, nameIn) !== name) {
        emptyTables(kv, DROPS_KEY)
        kv.write((tx) => tx.put('meta', NAME_KEY, utf8(name)))
      }
      checkedName = name

      kv.write((tx) => {
        if (source === 'replica') tx.insert('meta', FROM_REPLICA_KEY, Uint8Array.of(1))
        for (const one of found) insertValue(tx, one)
      })

      while (bytes() > bytesMax) {
        const largest = CACHED_TABLES.reduce((a, b) => (kv.bytes(a) >= kv.bytes(b) ? a : b))
        const next = kv.write((tx) => evict(tx, largest, cursors.get(largest)), 'reserve')
        cursors.set(largest, next)
      }
    },
  }
}

/** Opens the base store in `kv` read-only, for threads other than the writer. */
export function openReadonlyBaseStore(kv: Pick<KeyValue, 'read'>): ReadonlyBaseStore {
  return {
    reader(first) {
      const tx = kv.read()
      const reader = nameIn(tx) === nameOf(first) ? bind(tx) : bindEmpty(tx)
      return { ...reader, drops: () => dropsIn(tx) }
    },
  }
}

/** Removes some rows from the key `from` on. Returns the next key, or undefined at the end of the table. */
function evict(tx: WriteTx, table: Table, from: Uint8Array = new Uint8Array(1)): Uint8Array | undefined {
  const keys: Uint8Array[] = []
  // The parts of one bytecode share its hash as their prefix, and must be evicted together.
  const isSameCode = (key: Uint8Array): boolean =>
    table === 'code' && key.subarray(0, HASH_BYTES).every((byte, i) => byte === keys.at(-1)?.[i])

  let row = tx.seek(table, from)
  for (; row && (keys.length < EVICTED_ROWS || isSameCode(row.key)); row = tx.next(table))
    keys.push(row.key.slice())
  const next = row?.key.slice()

  for (const key of keys) tx.remove(table, key)
  return next
}

/** Returns the name that identifies the rows of this format for the start block `first`. */
function nameOf(first: BlockHash): string {
  return `${FORMAT} ${first}`
}

/** Reads the stored name, or returns undefined if nothing has been inserted yet. */
function nameIn(tx: ReadTx): string | undefined {
  const row = tx.get('meta', NAME_KEY)
  return row && fromUtf8(row)
}

function dropsIn(tx: Pick<ReadTx, 'get'>): number {
  const row = tx.get('meta', DROPS_KEY)
  return row === undefined ? 0 : Number(fromUtf8(row))
}

/** Creates a reader that finds no key, and releases `tx` when it is released. */
function bindEmpty(tx: ReadTx): BaseReader {
  return { value: () => undefined, code: () => undefined, release: () => tx.release() }
}

function insertValue(tx: WriteTx, one: FetchedValue): void {
  switch (one.kind) {
    case 'account': {
      const { account } = one
      assert(
        account === undefined || account.length === ACCOUNT_BYTES,
        'an account must be ACCOUNT_BYTES long',
      )

      const row = account
        ? encodeAccount(account.subarray(0, 8), account.subarray(8, 40), account.subarray(40))
        : ABSENT
      tx.insert('accounts', transientAccountKey(one.address), row)
      return
    }
    case 'slot':
      tx.insert('storage', transientSlotKey(one.address, one.slot), encodeSlot(one.value))
      return
    case 'code':
      insertParts(tx, 'code', one.hash, one.code)
  }
}

/** Creates a reader on `tx`. An account's key is a single hash, and a slot's key is longer. */
function bind(tx: ReadTx): BaseReader {
  return {
    value: (key) => tx.get(key.length === HASH_BYTES ? 'accounts' : 'storage', key),
    code: (codeHash) => getParts(tx, 'code', codeHash),
    release: () => tx.release(),
  }
}
