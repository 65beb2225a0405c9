/**
 * Direct bindings to lmdb's native module, bypassing its JavaScript API so that gets and cursors allocate
 * nothing. A seek takes 1.5 µs instead of 3.8 µs.
 *
 * These functions are exported but undocumented, and a wrong address causes a segfault, so the version of
 * `lmdb` is pinned exactly. Each thread has one key buffer and one value buffer, shared by all its
 * transactions. Their contents are valid until the next call.
 */
import type { Database } from 'lmdb'
import { assert } from '#base/lib/assert.ts'
import { KEY_BYTES_MAX, VALUE_BYTES_MAX } from '#base/io/storage/key-value.ts'
import { lmdb } from './load.ts'

export interface Cursor {
  readonly address: number
  close(): void
}

/** The functions of lmdb's native module that the store calls. */
export interface Native {
  getByBinary(dbAddress: number, keyLength: number, ifNotTransaction: number, transaction: number): number
  position(cursor: number, flags: number, offset: number, keyLength: number, end: number): number
  iterate(cursor: number): number
  /**
   * Runs one instruction (lmdb's writer.cpp) in this environment's write transaction. The result is in the
   * instruction's first word.
   */
  write(environment: number, instruction: number): void
  getBufferAddress(bytes: Uint8Array): number
  readonly Cursor: new (db: object, transaction: number) => Cursor
  readonly globalBuffer: Uint8Array
}

/** lmdb's table object, with fields that its type declarations omit. */
export type NativeTable = Database<Uint8Array, Uint8Array> & {
  readonly db: {
    readonly dbi: number
    /** Sizes as seen by this thread's read transaction. */
    stat(): { treeBranchPageCount: number; treeLeafPageCount: number; overflowPages: number }
  }
  readonly dbAddress: number
}

export const native = (lmdb as unknown as { readonly nativeAddon: Native }).nativeAddon

/**
 * Flags of `position`: return the value too (0x100), search backwards (0x400), exclude the key itself
 * (0x10000).
 */
export const WITH_VALUE = 0x100
export const STRICTLY_BEFORE = 0x100 | 0x400 | 0x10000
/** Result of `getByBinary` for a missing key. */
export const NOT_FOUND = -30_798

/** Offset in the key buffer at which a cursor puts the key that it found. The length of the value is at 0. */
const FOUND_KEY_AT = 32

/** The two buffers of this thread. Views are cached by length, so that reading a row allocates nothing. */
export class Buffers {
  readonly #keys: Uint8Array
  readonly #lengths: DataView
  readonly #keyViews: Uint8Array[] = []
  readonly #valueViews: Uint8Array[] = []

  constructor(table: NativeTable) {
    this.#keys = captureKeyBuffer(table)
    this.#lengths = new DataView(this.#keys.buffer, this.#keys.byteOffset, 4)
  }

  /** Copies the key for the next native call into the key buffer. */
  setKey(key: Uint8Array): void {
    copy(key, this.#keys, 0)
  }

  /** Returns a view of the key that a cursor has just found. */
  foundKey(length: number): Uint8Array {
    this.#keyViews[length] ??= new Uint8Array(this.#keys.buffer, this.#keys.byteOffset + FOUND_KEY_AT, length)
    return this.#keyViews[length]
  }

  /** Returns a view of the value that a cursor has just found. */
  foundValue(): Uint8Array {
    return this.value(this.#lengths.getUint32(0, true))
  }

  /** Returns a view of the first `length` bytes of the value buffer. */
  value(length: number): Uint8Array {
    assert(length <= VALUE_BYTES_MAX, 'a stored value must not exceed VALUE_BYTES_MAX')
    this.#valueViews[length] ??= valueView(length)
    return this.#valueViews[length]
  }
}

/** Returns a view of the value buffer as a plain Uint8Array, because `slice` on a Buffer does not copy. */
function valueView(length: number): Uint8Array {
  const { buffer, byteOffset } = native.globalBuffer
  return new Uint8Array(buffer, byteOffset, length)
}

/** Operations and flags in the first word of an instruction (lmdb's writer.cpp). */
const PUT = 15
const REMOVE = 13
const NO_OVERWRITE = 0x10
const APPEND = 0x2_0000
/**
 * Set in the first word if the operation failed: remove found no key, insert found one, or append was not
 * after the last key.
 */
const FAILED_CONDITION = 0x400_0000
/**
 * Offset of the key in an instruction, whose layout is: flags 4 ‖ table 4 ‖ length of the key 4 ‖ key ‖ …
 * length of the value 4 ‖ address of the value 8.
 */
const WRITTEN_KEY_AT = 12
/** Offset of the value: after the longest key and the words that follow it. */
const WRITTEN_VALUE_AT = 1_024
/** The length up to which copying with a loop is faster than `set`. */
const LOOP_BYTES_MAX = 64

/**
 * Puts and removes rows without lmdb's JavaScript layer, which allocates several objects a row. Keys and
 * values are copied into one reused instruction. Use it only inside a write transaction of the environment.
 */
export class Instructions {
  readonly #environment: number
  readonly #beforeRow: () => void

  readonly #bytes = new Uint8Array(WRITTEN_VALUE_AT + VALUE_BYTES_MAX)
  readonly #words = new Uint32Array(this.#bytes.buffer)
  readonly #doubles = new Float64Array(this.#bytes.buffer)
  readonly #address = native.getBufferAddress(this.#bytes)

  /**
   * @param environment address of lmdb's environment
   * @param beforeRow called before each row; may throw
   */
  constructor(environment: number, beforeRow: () => void) {
    assert(KEY_BYTES_MAX < 900, 'the instruction buffer must fit the longest key')
    this.#environment = environment
    this.#beforeRow = beforeRow
  }

  put(table: NativeTable, key: Uint8Array, value: Uint8Array): void {
    this.#put(PUT, table, key, value)
  }

  /** Inserts a row. Returns false if the key already exists. */
  insert(table: NativeTable, key: Uint8Array, value: Uint8Array): boolean {
    this.#put(PUT | NO_OVERWRITE, table, key, value)
    return this.#isDone()
  }

  /** Appends a row. Returns false if the key does not sort after all others in the table. */
  append(table: NativeTable, key: Uint8Array, value: Uint8Array): boolean {
    this.#put(PUT | APPEND, table, key, value)
    return this.#isDone()
  }

  #put(flags: number, table: NativeTable, key: Uint8Array, value: Uint8Array): void {
    const at = this.#begin(flags, table, key)
    this.#doubles[at] = this.#address + WRITTEN_VALUE_AT
    this.#words[2 * at - 1] = value.length
    copy(value, this.#bytes, WRITTEN_VALUE_AT)
    native.write(this.#environment, this.#address)
  }

  /** Removes a row. Returns false if the key does not exist. */
  remove(table: NativeTable, key: Uint8Array): boolean {
    this.#begin(REMOVE, table, key)
    native.write(this.#environment, this.#address)
    return this.#isDone()
  }

  /** Reports whether the last instruction has succeeded. */
  #isDone(): boolean {
    return ((this.#words[0] as number) & FAILED_CONDITION) === 0
  }

  /**
   * Writes an instruction's flags, table and key. Returns the offset for the address of the value, in units
   * of 8 bytes.
   */
  #begin(flags: number, table: NativeTable, key: Uint8Array): number {
    this.#beforeRow()
    this.#words[0] = flags
    this.#words[1] = table.db.dbi
    this.#words[2] = key.length
    copy(key, this.#bytes, WRITTEN_KEY_AT)
    return (WRITTEN_KEY_AT + key.length + 16) >> 3
  }
}

function copy(from: Uint8Array, to: Uint8Array, at: number): void {
  if (from.length > LOOP_BYTES_MAX) to.set(from, at)
  else for (let i = 0; i < from.length; i++) to[at + i] = from[i] as number
}

/** Captures lmdb's key buffer, which it does not export but passes to `writeKey`. */
function captureKeyBuffer(table: NativeTable): Uint8Array {
  type Writes = { writeKey(key: Uint8Array, target: Uint8Array, at: number): number }
  const store = table as unknown as Writes
  const { writeKey } = store

  let caught: Uint8Array | undefined
  store.writeKey = (key, target, at) => {
    caught = target
    return writeKey(key, target, at)
  }

  table.getBinaryFast(Uint8Array.of(1))
  store.writeKey = writeKey

  assert(caught !== undefined, 'lmdb must pass its key buffer to writeKey')
  return caught
}
