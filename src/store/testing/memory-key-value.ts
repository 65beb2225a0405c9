/**
 * An in-memory `KeyValue` for tests. Each table is a list of small sorted chunks that are immutable once
 * committed, so a read transaction is just a reference. Like LMDB's shared buffer, a returned value is overwritten by
 * the next call, so tests catch callers that hold on to one.
 */
import { assert } from '#base/lib/assert.ts'
import { compareBytes } from '#base/lib/bytes.ts'
import type { KeyValue, ReadTx, Row, Table, WriteTx } from '#base/io/storage/key-value.ts'
import { KEY_BYTES_MAX, VALUE_BYTES_MAX } from '#base/io/storage/key-value.ts'

const CHUNK_ROWS_MAX = 64
/** The byte with which returned values are overwritten once they are no longer valid. */
const POISON = 0xee

type Chunk = readonly Row[]
type Tables = ReadonlyMap<Table, readonly Chunk[]>

export interface MemoryKeyValue extends KeyValue {
  /** Discards the commits since the last `sync`, as a power cut does. */
  loseUnsynced(): void
}

/** Creates an empty in-memory `KeyValue` with the same size limits and snapshot isolation as LMDB. */
export function memoryKeyValue(): MemoryKeyValue {
  let committed: Tables = new Map()
  let synced = committed
  let writing = false
  let closed = false

  return {
    read() {
      assert(!closed, 'a closed store must not be read')
      return new MemoryRead(committed)
    },
    write(change) {
      assert(!closed && !writing, 'the store must be open and have no other write transaction')
      writing = true
      try {
        const tx = new MemoryWrite(committed)
        const result = change(tx)
        committed = tx.tables
        tx.end()
        return result
      } finally {
        writing = false
      }
    },
    clear(table) {
      assert(!closed && !writing, 'the store must be open and have no other write transaction')
      committed = new Map([...committed].filter(([name]) => name !== table))
    },
    sync() {
      synced = committed
    },
    loseUnsynced() {
      committed = synced
    },
    bytes(table) {
      let bytes = 0
      for (const chunk of committed.get(table) ?? [])
        for (const { key, value } of chunk) bytes += key.length + value.length
      return bytes
    },
    close() {
      closed = true
      return Promise.resolve()
    },
  }
}

class MemoryRead implements ReadTx {
  tables: Tables
  /** The key at which each table's cursor is. */
  readonly #at = new Map<Table, Uint8Array>()
  /** The copies that the last call returned. */
  #lent: Uint8Array[] = []
  #ended = false

  constructor(tables: Tables) {
    this.tables = tables
  }

  get(table: Table, key: Uint8Array): Uint8Array | undefined {
    this.called(key)
    const row = firstAtOrAfter(this.chunks(table), key)
    return row !== undefined && compareBytes(row.key, key) === 0 ? this.#lend(row.value) : undefined
  }

  seek(table: Table, key: Uint8Array): Row | undefined {
    this.called(key)
    return this.#moveTo(table, firstAtOrAfter(this.chunks(table), key))
  }

  seekBefore(table: Table, key: Uint8Array): Row | undefined {
    this.called(key)
    const row = lastBefore(this.chunks(table), key)
    return row && { key: this.#lend(row.key), value: this.#lend(row.value) }
  }

  next(table: Table): Row | undefined {
    this.called()
    const at = this.#at.get(table)
    return at && this.#moveTo(table, firstAtOrAfter(this.chunks(table), after(at)))
  }

  release(): void {
    this.called()
    this.end()
  }

  end(): void {
    this.#ended = true
  }

  chunks(table: Table): readonly Chunk[] {
    return this.tables.get(table) ?? []
  }

  /**
   * Begins a call: checks the transaction and the key, and overwrites the values that the previous call
   * returned.
   */
  called(key?: Uint8Array): void {
    assert(!this.#ended, 'a transaction must not be used after it has ended')
    assert(
      key === undefined || (key.length > 0 && key.length <= KEY_BYTES_MAX),
      'a key must have 1 to 480 bytes',
    )
    for (const bytes of this.#lent) bytes.fill(POISON)
    this.#lent = []
  }

  #moveTo(table: Table, row: Row | undefined): Row | undefined {
    if (row === undefined) {
      this.#at.delete(table)
      return undefined
    }

    this.#at.set(table, row.key)
    return { key: this.#lend(row.key), value: this.#lend(row.value) }
  }

  /** Returns a copy of `bytes` that the next call will overwrite. */
  #lend(bytes: Uint8Array): Uint8Array {
    const copy = bytes.slice()
    this.#lent.push(copy)
    return copy
  }
}

class MemoryWrite extends MemoryRead implements WriteTx {
  /** The chunks and tables that this transaction has copied or created, and may therefore change in place. */
  readonly #own = new Set<Chunk>()
  readonly #ownTables = new Map<Table, Chunk[]>()

  put(table: Table, key: Uint8Array, value: Uint8Array): void {
    assert(value.length <= VALUE_BYTES_MAX, 'a value must not exceed 3 KB')
    // Copy first, because the arguments may be buffers that `called` overwrites.
    const row = { key: key.slice(), value: value.slice() }
    this.called(row.key)

    const { chunk, index, at } = this.#openChunk(table, row.key)
    const found = compareBytes(chunk[at]?.key ?? new Uint8Array(), row.key) === 0
    chunk.splice(at, found ? 1 : 0, row)

    if (chunk.length > CHUNK_ROWS_MAX) {
      const upper = chunk.splice(CHUNK_ROWS_MAX / 2)
      this.#own.add(upper)
      this.#openTable(table).splice(index + 1, 0, upper)
    }
  }

  append(table: Table, key: Uint8Array, value: Uint8Array): void {
    this.put(table, key, value)
  }

  insert(table: Table, key: Uint8Array, value: Uint8Array): boolean {
    const row = firstAtOrAfter(this.chunks(table), key)
    const exists = row !== undefined && compareBytes(row.key, key) === 0
    if (exists) this.called(key)
    else this.put(table, key, value)
    return !exists
  }

  remove(table: Table, key: Uint8Array): boolean {
    const copy = key.slice()
    this.called(copy)
    const row = firstAtOrAfter(this.chunks(table), copy)
    if (row === undefined || compareBytes(row.key, copy) !== 0) return false

    const { chunk, index, at } = this.#openChunk(table, copy)
    chunk.splice(at, 1)
    if (chunk.length === 0) this.#openTable(table).splice(index, 1)
    return true
  }

  clear(table: Table): void {
    this.called()
    this.#openTable(table).length = 0
  }

  /** Returns a table's list of chunks for writing. It is copied on first use, so that readers are not affected. */
  #openTable(table: Table): Chunk[] {
    const own = this.#ownTables.get(table)
    if (own !== undefined) return own

    const copy = this.chunks(table).slice()
    this.#ownTables.set(table, copy)
    this.tables = new Map(this.tables).set(table, copy)
    return copy
  }

  /**
   * Returns the chunk for `key`, writable in this transaction, with its `index` in the table and the position
   * `at` of its first row at or after `key`.
   */
  #openChunk(table: Table, key: Uint8Array): { chunk: Row[]; index: number; at: number } {
    const chunks = this.#openTable(table)
    if (chunks.length === 0) {
      const first: Row[] = []
      this.#own.add(first)
      chunks.push(first)
    }

    const index = Math.min(chunkOf(chunks, key), chunks.length - 1)
    let chunk = chunks[index] as Row[]
    if (!this.#own.has(chunk)) {
      chunk = chunk.slice()
      this.#own.add(chunk)
      chunks[index] = chunk
    }
    return { chunk, index, at: indexIn(chunk, key) }
  }
}

/**
 * Returns the index of the first chunk whose last row is at or after `key`, or the number of chunks if there
 * is none.
 */
function chunkOf(chunks: readonly Chunk[], key: Uint8Array): number {
  return lowest(chunks.length, (i) => {
    const last = chunks[i]?.at(-1)
    return last !== undefined && compareBytes(last.key, key) >= 0
  })
}

function indexIn(chunk: Chunk, key: Uint8Array): number {
  return lowest(chunk.length, (i) => compareBytes((chunk[i] as Row).key, key) >= 0)
}

function firstAtOrAfter(chunks: readonly Chunk[], key: Uint8Array): Row | undefined {
  const chunk = chunks[chunkOf(chunks, key)]
  return chunk?.[indexIn(chunk, key)]
}

function lastBefore(chunks: readonly Chunk[], key: Uint8Array): Row | undefined {
  const index = chunkOf(chunks, key)
  const chunk = chunks[index]
  const at = chunk === undefined ? 0 : indexIn(chunk, key)
  return at > 0 ? chunk?.[at - 1] : chunks[index - 1]?.at(-1)
}

/**
 * Returns the lowest index for which `holds` is true, or `count`. `holds` must be true for all higher indexes
 * too.
 */
function lowest(count: number, holds: (i: number) => boolean): number {
  let low = 0
  let high = count
  while (low < high) {
    const middle = (low + high) >>> 1
    if (holds(middle)) high = middle
    else low = middle + 1
  }
  return low
}

/** Returns the key that immediately follows `key` in byte order. */
function after(key: Uint8Array): Uint8Array {
  const out = new Uint8Array(key.length + 1)
  out.set(key)
  return out
}
