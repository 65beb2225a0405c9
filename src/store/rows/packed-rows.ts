/**
 * Packs rows into a single array, so that one thread can prepare them and transfer them to the writer thread
 * without copying. There are two formats: one for rows of any table, and one for the latest values of a table
 * whose keys all have the same length.
 *
 *   row          = kind 1 ‖ table 1 ‖ key length 2 ‖ value length 2 ‖ key ‖ value
 *   latest value = key ‖ value length 1 ‖ value
 *
 * Sizes are in bytes. `kind` is the operation that writes the row. A *latest value* is the new value of an
 * account or slot.
 */
import { assert, assertStored } from '#base/lib/assert.ts'
import { TABLES, type Table, type WriteTx } from '#base/io/storage/key-value.ts'
import { addLocation, type BlockSink } from './chain-rows.ts'

/** The operations with which a packed row can be written. A row's first byte is an index into this list. */
const KINDS = ['put', 'append', 'insert', 'location'] as const
type Kind = (typeof KINDS)[number]
/** The length of a row's fields before its key. */
const HEAD_BYTES = 6
const INITIAL_BYTES = 32 * 1024
/** Up to this length, a loop is faster than `set`. */
const LOOP_BYTES_MAX = 64

/** A growing buffer of packed rows. It can be reused after `clear`. */
export class RowPacker implements BlockSink {
  #bytes = new Uint8Array(INITIAL_BYTES)
  #length = 0
  #count = 0

  put(table: Table, key: Uint8Array, value: Uint8Array): void {
    this.#add('put', table, key, value)
  }

  append(table: Table, key: Uint8Array, value: Uint8Array): void {
    this.#add('append', table, key, value)
  }

  /** Adds a row whose value is determined by its key, and which may already exist. */
  insert(table: Table, key: Uint8Array, value: Uint8Array): void {
    this.#add('insert', table, key, value)
  }

  /**
   * Adds a transaction's location (block number and index) to the list that is stored under a prefix of its
   * hash.
   */
  location(prefix: Uint8Array, location: Uint8Array): void {
    this.#add('location', 'transactions', prefix, location)
  }

  count(): number {
    return this.#count
  }

  /** Returns a copy of the packed rows. */
  done(): Uint8Array {
    return this.#bytes.slice(0, this.#length)
  }

  /** Removes all rows. */
  clear(): void {
    this.#length = 0
    this.#count = 0
  }

  #add(kind: Kind, table: Table, key: Uint8Array, value: Uint8Array): void {
    const at = this.#length
    const end = at + HEAD_BYTES + key.length + value.length
    if (end > this.#bytes.length) this.#grow(end)

    const bytes = this.#bytes
    bytes[at] = KINDS.indexOf(kind)
    bytes[at + 1] = TABLES.indexOf(table)
    bytes[at + 2] = key.length >>> 8
    bytes[at + 3] = key.length
    bytes[at + 4] = value.length >>> 8
    bytes[at + 5] = value.length
    copy(key, bytes, at + HEAD_BYTES)
    copy(value, bytes, at + HEAD_BYTES + key.length)

    this.#length = end
    this.#count++
  }

  #grow(needed: number): void {
    this.#bytes = larger(this.#bytes, needed)
  }
}

/** Returns a copy of `bytes` that has at least `needed` bytes, and at least twice its length. */
function larger(bytes: Uint8Array<ArrayBuffer>, needed: number): Uint8Array<ArrayBuffer> {
  const out = new Uint8Array(Math.max(2 * bytes.length, needed))
  out.set(bytes)
  return out
}

/** Writes the rows of a {@link RowPacker}. */
export function writePacked(tx: WriteTx, packed: Uint8Array): void {
  for (let at = 0; at < packed.length;) {
    const kind = KINDS[packed[at] as number]
    const table = TABLES[packed[at + 1] as number]
    assertStored(kind !== undefined && table !== undefined, 'a packed row must have a known kind and table')

    const keyFrom = at + HEAD_BYTES
    const keyTo = keyFrom + u16(packed, at + 2)
    at = keyTo + u16(packed, at + 4)
    assertStored(at <= packed.length, 'packed rows must not be truncated')
    const key = packed.subarray(keyFrom, keyTo)
    const value = packed.subarray(keyTo, at)

    if (kind === 'append') tx.append(table, key, value)
    else if (kind === 'location') addLocation(tx, key, value)
    else if (kind === 'insert') tx.insert(table, key, value)
    else tx.put(table, key, value)
  }
}

function u16(bytes: Uint8Array, at: number): number {
  return ((bytes[at] as number) << 8) | (bytes[at + 1] as number)
}

/** A growing buffer of latest values of one table. It can be reused after `clear`. */
export class ValuePacker {
  #bytes = new Uint8Array(INITIAL_BYTES)
  #length = 0

  add(key: Uint8Array, value: Uint8Array): void {
    assert(value.length < 256, 'a state value must be shorter than 256 bytes')
    let at = this.#length
    const end = at + key.length + 1 + value.length
    if (end > this.#bytes.length) this.#bytes = larger(this.#bytes, end)

    for (let i = 0; i < key.length; i++) this.#bytes[at++] = key[i] as number
    this.#bytes[at++] = value.length
    for (let i = 0; i < value.length; i++) this.#bytes[at++] = value[i] as number
    this.#length = end
  }

  /** Returns a copy of the packed values. */
  done(): Uint8Array {
    return this.#bytes.slice(0, this.#length)
  }

  /** Removes all rows. */
  clear(): void {
    this.#length = 0
  }
}

function copy(from: Uint8Array, to: Uint8Array, at: number): void {
  if (from.length > LOOP_BYTES_MAX) to.set(from, at)
  else for (let i = 0; i < from.length; i++) to[at + i] = from[i] as number
}
