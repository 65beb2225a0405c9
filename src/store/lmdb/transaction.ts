/**
 * An LMDB transaction over all tables: either a reader's, or the writer's, which sees
 * its own writes.
 */
import { assert, lastRead } from '#base/lib/assert.ts'
import {
  KEY_BYTES_MAX,
  type Row,
  type Table,
  VALUE_BYTES_MAX,
  type WriteTx,
} from '#base/io/storage/key-value.ts'
import {
  type Buffers,
  type Cursor,
  type Instructions,
  type NativeTable,
  native,
  NOT_FOUND,
  STRICTLY_BEFORE,
  WITH_VALUE,
} from './native.ts'
import { beginRead, endRead } from './page-loader.ts'

/** The number of further B-tree leaves that a scan loads together with a leaf that is not in memory. */
const SCAN_READ_AHEAD = 7
/** The number of further leaves that any read loads, in the tables whose values span several leaves. */
const READ_AHEAD: ReadonlyMap<Table, number> = new Map([
  ['code', 3],
  ['bodies', 3],
  ['changes', 7],
  ['side', 15],
])

export type Tables = Readonly<Record<Table, NativeTable>>

/** The tables, buffers and error handlers that one thread's transactions on one store share. */
export interface Context {
  readonly tables: Tables
  readonly buffers: Buffers
  /** Converts an error of lmdb into a fault, and throws it. */
  fail(cause: unknown): never
  /**
   * Handles rows that violate an invariant (a failed `assertStored`) by throwing `store/damaged`. It returns
   * instead if the store was already rebuilt for the same violation, which indicates a bug, or if a trial has
   * guessed a value.
   */
  reportMismatch(invariant: string): void
}

export class Transaction implements WriteTx {
  readonly reportMismatch: Context['reportMismatch']
  readonly #tables: Tables
  readonly #buffers: Buffers
  readonly #fail: Context['fail']
  readonly #address: number
  readonly #instructions: Instructions | undefined

  /**
   * Cursors are retained until the transaction ends, because using a garbage-collected cursor's address
   * segfaults.
   */
  readonly #cursors = new Map<Table, Cursor>()
  /** The cursors of `seekBefore`, which must not move the cursors that `next` continues from. */
  readonly #backwards = new Map<Table, Cursor>()
  /** Tables whose cursor is positioned on a row. */
  readonly #positioned = new Set<Table>()
  #open = true

  /**
   * @param address address of a reader's transaction; 0 for the writer's
   * @param instructions present only in a write transaction
   */
  constructor(
    { tables, buffers, fail, reportMismatch }: Context,
    address: number,
    instructions?: Instructions,
  ) {
    this.reportMismatch = reportMismatch
    this.#tables = tables
    this.#buffers = buffers
    this.#fail = fail
    this.#address = address
    this.#instructions = instructions
  }

  get(table: Table, key: Uint8Array): Uint8Array | undefined {
    this.#setKey(key)
    beginReadOf(table)
    const length = native.getByBinary(this.#tables[table].dbAddress, key.length, 0, this.#address)
    endRead()

    if (length === NOT_FOUND) return undefined
    if (length < 0) this.#fail(readError(table, length))
    return this.#buffers.value(length)
  }

  seek(table: Table, key: Uint8Array): Row | undefined {
    const cursor = this.#cursor(this.#cursors, table)
    this.#setKey(key)
    beginReadOf(table)
    return this.#trackCursor(table, native.position(cursor.address, WITH_VALUE, 0, key.length, 0))
  }

  seekBefore(table: Table, key: Uint8Array): Row | undefined {
    const cursor = this.#cursor(this.#backwards, table)
    this.#setKey(key)
    beginReadOf(table)
    return this.#row(table, native.position(cursor.address, STRICTLY_BEFORE, 0, key.length, 0))
  }

  next(table: Table): Row | undefined {
    assert(this.#open, 'a transaction must not be used after it has ended')
    const cursor = this.#positioned.has(table) ? this.#cursors.get(table) : undefined
    if (cursor === undefined) return undefined

    lastRead.store = this
    beginReadOf(table, SCAN_READ_AHEAD)
    return this.#trackCursor(table, native.iterate(cursor.address))
  }

  put(table: Table, key: Uint8Array, value: Uint8Array): void {
    checkKey(key)
    assert(value.length <= VALUE_BYTES_MAX, 'a value must not exceed 3 KB')
    this.#writing().put(this.#tables[table], key, value)
  }

  insert(table: Table, key: Uint8Array, value: Uint8Array): boolean {
    checkKey(key)
    assert(value.length <= VALUE_BYTES_MAX, 'a value must not exceed 3 KB')
    return this.#writing().insert(this.#tables[table], key, value)
  }

  append(table: Table, key: Uint8Array, value: Uint8Array): void {
    checkKey(key)
    assert(value.length <= VALUE_BYTES_MAX, 'a value must not exceed 3 KB')
    const writing = this.#writing()
    if (!writing.append(this.#tables[table], key, value)) writing.put(this.#tables[table], key, value)
  }

  remove(table: Table, key: Uint8Array): boolean {
    checkKey(key)
    return this.#writing().remove(this.#tables[table], key)
  }

  clear(table: Table): void {
    this.#writing()
    this.#positioned.delete(table)
    this.#tables[table].clearSync()
  }

  /** Closes the cursors, which must not outlive lmdb's transaction. */
  end(): void {
    assert(this.#open, 'a transaction must end only once')
    this.#open = false
    if (lastRead.store === this) lastRead.store = undefined
    for (const cursor of this.#cursors.values()) cursor.close()
    for (const cursor of this.#backwards.values()) cursor.close()
  }

  /** Asserts that this is an open write transaction, and returns its instructions. */
  #writing(): Instructions {
    assert(
      this.#open && this.#instructions !== undefined,
      'rows must be written in an open write transaction',
    )
    return this.#instructions
  }

  #setKey(key: Uint8Array): void {
    checkKey(key)
    assert(this.#open, 'a transaction must not be used after it has ended')
    this.#buffers.setKey(key)
    lastRead.store = this
  }

  #cursor(cursors: Map<Table, Cursor>, table: Table): Cursor {
    assert(this.#open, 'a transaction must not be used after it has ended')

    let cursor = cursors.get(table)
    if (cursor === undefined) {
      try {
        cursor = new native.Cursor(this.#tables[table].db, this.#address)
      } catch (cause) {
        return this.#fail(cause)
      }
      cursors.set(table, cursor)
    }
    return cursor
  }

  /** Records whether a table's cursor is on a row, so that `next` can continue from it, and returns that row. */
  #trackCursor(table: Table, keyLength: number): Row | undefined {
    if (keyLength > 0) this.#positioned.add(table)
    else this.#positioned.delete(table)
    return this.#row(table, keyLength)
  }

  /**
   * Ends a cursor's read and returns its row. The native call returns the key's length, 0 for no row, or an error
   * code.
   */
  #row(table: Table, keyLength: number): Row | undefined {
    endRead()
    if (keyLength < 0) this.#fail(readError(table, keyLength))
    if (keyLength === 0) return undefined
    return { key: this.#buffers.foundKey(keyLength), value: this.#buffers.foundValue() }
  }
}

/**
 * Prepares a read that, during a trial, throws instead of waiting for the disk (page-loader.ts). Reads of the
 * table `meta` always wait, because it is read while a read transaction is being opened, which must not fail
 * half-way. These frequent reads also keep it in memory.
 */
function beginReadOf(table: Table, readAhead = READ_AHEAD.get(table) ?? 0): void {
  if (table !== 'meta') beginRead(readAhead)
}

/**
 * Creates the error of a failed read. It is a separate function, so that successful reads build no message.
 */
function readError(table: Table, code: number): Error {
  return Object.assign(new Error(`cannot read table ${table} (lmdb error ${code})`), { code })
}

function checkKey(key: Uint8Array): void {
  assert(key.length > 0 && key.length <= KEY_BYTES_MAX, 'a key must have 1 to 480 bytes')
}
