/**
 * Writes and reads snapshot chunks. A chunk is an immutable file of sorted rows, made of data pages, index
 * pages and a root page (page.ts). Each root row points to an index page, and each index row to a data page.
 * A pointer's key is at least as large as every key in its page, and smaller than all later keys.
 *
 *   pointer = offset 4 ‖ length 4 ‖ CRC-32C 4 ‖ optional Bloom filter of the page's keys
 *
 * Sizes are in bytes. The snapshot's manifest, which lists its chunks, holds the pointer to each root, so a
 * reader can verify one page without reading the whole chunk. A page ends at the next multiple of
 * `PAGE_BYTES` unless its first row is too long for that, so it usually lies within one page of the disk.
 */
import { compareBytes, concatBytes, fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { assert } from '#base/lib/assert.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Row } from '#base/io/storage/key-value.ts'
import { ByteWriter, getU32, u32 } from '#store/codec/bytes.ts'
import { decodePage, encodePage, sharedBytes } from './page.ts'

const PAGE_BYTES = 2_048
/**
 * A size in which the row of any account or slot fits. If less is left before the next page boundary, the
 * rest is padded with zeros.
 */
const ROOM_BYTES_MIN = 136
const POINTER_BYTES = 12
/** The parameters of the Bloom filters, which give a false positive rate of 1 in 80. */
const FILTER_BITS_PER_KEY = 10
const FILTER_PROBES = 4

/** The length of the block number at the end of a versioned key. */
export const VERSION_BYTES = 4

/**
 * What a chunk's index has beside its pointers. Bloom `filters` help if most lookups miss the chunk, and require
 * hashed keys. With `versions`, each key ends in a block number that the filters ignore, and a pointer has its
 * page's last key, so that it leads to the first row at or after any key.
 */
export type IndexKind = 'none' | 'filters' | 'versions'

export type Checksum = (bytes: Uint8Array) => number

/** A file of a snapshot, which is identified by its content. */
export interface Blob {
  /** SHA-256 of the content, as 64 hex digits. */
  readonly hash: string
  readonly bytes: number
}

/** The manifest's description of a chunk: its first and last key, and the pointer to its root page. */
export interface Chunk extends Blob {
  readonly first: Hex
  readonly last: Hex
  readonly root: Hex
}

/** Builds one chunk in memory from rows in ascending key order. */
export class ChunkWriter {
  readonly #out = new ByteWriter()
  readonly #checksum: Checksum
  readonly #data: Level
  #first: Uint8Array | undefined

  constructor(checksum: Checksum, kind: IndexKind) {
    this.#checksum = checksum
    this.#data = { rows: [], bytes: 0, pointers: [], kind }
  }

  /** Appends a row and returns the approximate size of the chunk in bytes. Keys must ascend. */
  add(row: Row): number {
    this.#first ??= row.key
    this.#add(this.#data, row)
    return this.#out.length + this.#data.bytes
  }

  /** Writes the index and root pages and returns the chunk, or undefined if no row was added. */
  finish(): (Omit<Chunk, keyof Blob> & { readonly content: Uint8Array }) | undefined {
    const last = this.#data.rows.at(-1)?.key
    if (this.#first === undefined || last === undefined) return undefined
    this.#endPage(this.#data, last)

    const index: Level = { rows: [], bytes: 0, pointers: [], kind: 'none' }
    for (const pointer of this.#data.pointers) this.#add(index, pointer)
    this.#endPage(index, last)

    const root = toHex(this.#write(index.pointers))
    return { first: toHex(this.#first), last: toHex(last), root, content: this.#out.done() }
  }

  /** Adds a row to the open page of a level, after ending that page if the row does not fit. */
  #add(level: Level, row: Row): void {
    const last = level.rows.at(-1)?.key
    const shared = last === undefined ? 0 : sharedBytes(last, row.key)
    const bytes = 3 + row.key.length + row.value.length
    assert((row.key[shared] ?? -1) > (last?.[shared] ?? -1), 'chunk keys must be in ascending order')

    if (last !== undefined && level.bytes + bytes - shared > this.#bytesToBoundary()) {
      // To keep the index small, point to a data page with a short key that sorts between its last row and the next.
      const separator = row.key.slice(0, shared + 1)
      const isUsable =
        level === this.#data && level.kind !== 'versions' && compareBytes(separator, row.key) < 0
      this.#endPage(level, isUsable ? separator : last)
    }

    // The first row of a page stores its whole key.
    level.bytes += level.rows.length > 0 ? bytes - shared : bytes
    level.rows.push(row)
  }

  /** Returns the number of bytes from the end of the output to the next multiple of the page size. */
  #bytesToBoundary(): number {
    return PAGE_BYTES - (this.#out.length % PAGE_BYTES)
  }

  /** Writes the open page of a level, and adds a pointer to it under `key`. */
  #endPage(level: Level, key: Uint8Array): void {
    const pointer = this.#write(level.rows)
    if (this.#bytesToBoundary() < ROOM_BYTES_MIN) this.#out.raw(new Uint8Array(this.#bytesToBoundary()))

    level.pointers.push({ key, value: level.kind === 'none' ? pointer : withFilter(pointer, level) })
    level.rows = []
    level.bytes = 0
  }

  /** Writes rows as one page, and returns the pointer to it. */
  #write(rows: readonly Row[]): Uint8Array {
    const offset = this.#out.length
    const page = encodePage(rows, this.#out).done().subarray(offset)
    return concatBytes(u32(offset), u32(page.length), u32(this.#checksum(page)))
  }
}

/**
 * One level of a chunk (data or index): the rows and size of its open page, and the pointers to its finished
 * pages.
 */
interface Level {
  rows: Row[]
  bytes: number
  readonly pointers: Row[]
  readonly kind: IndexKind
}

/**
 * Yields all rows of a chunk, in one batch per index page.
 *
 * @throws Fault snapshot/damaged if a page fails its checksum
 */
export function* rowsOfChunk(
  { hash, root }: Chunk,
  content: Uint8Array,
  checksum: Checksum,
): Generator<Row[]> {
  const pageAt = (pointer: Uint8Array): Uint8Array => {
    const page = content.subarray(offsetOf(pointer), offsetOf(pointer) + lengthOf(pointer))
    if (isPageOf(pointer, page, checksum)) return page
    throw new Fault('snapshot/damaged', `page checksum mismatch in chunk ${hash}`, { hash })
  }

  for (const index of decodePage(pageAt(fromHex(root)))) {
    const rows: Row[] = []
    for (const data of decodePage(pageAt(index.value))) decodePage(pageAt(data.value), rows)
    yield rows
  }
}

export const offsetOf = (pointer: Uint8Array): number => getU32(pointer, 0)
export const lengthOf = (pointer: Uint8Array): number => getU32(pointer, 4)

/** Reports whether a page has the length and the checksum that its pointer records. */
export function isPageOf(pointer: Uint8Array, page: Uint8Array, checksum: Checksum): boolean {
  return page.length === lengthOf(pointer) && checksum(page) === getU32(pointer, 8)
}

/** Returns false if the pointer's Bloom filter rules out the first `length` bytes of the key. */
export function mayContain(pointer: Uint8Array, key: Uint8Array, length = key.length): boolean {
  if (pointer.length === POINTER_BYTES) return true

  for (let probe = 0; probe < FILTER_PROBES; probe++) {
    const bit = bitOf(pointer, hashOf(key, length, probe))
    if (((pointer[bit >>> 3] as number) & (1 << (bit & 7))) === 0) return false
  }
  return true
}

/** Returns the pointer `bare`, followed by a Bloom filter of the rows' keys. */
function withFilter(bare: Uint8Array, { rows, kind }: Level): Uint8Array {
  const ignored = kind === 'versions' ? VERSION_BYTES : 0
  const pointer = concatBytes(bare, new Uint8Array(Math.ceil((rows.length * FILTER_BITS_PER_KEY) / 8)))
  for (const { key } of rows)
    for (let probe = 0; probe < FILTER_PROBES; probe++) {
      const bit = bitOf(pointer, hashOf(key, key.length - ignored, probe))
      pointer[bit >>> 3] = (pointer[bit >>> 3] as number) | (1 << (bit & 7))
    }
  return pointer
}

/**
 * Returns a key's hash for one probe of a filter. It depends on both ends of the key, because the slots of one
 * contract share the account hash, and different contracts share slot hashes.
 */
function hashOf(key: Uint8Array, length: number, probe: number): number {
  return (getU32(key, 4 * probe) ^ getU32(key, length - 4 - 4 * probe)) >>> 1
}

/** Returns the position in the pointer of the filter bit for a hash. */
function bitOf(pointer: Uint8Array, hash: number): number {
  return 8 * POINTER_BYTES + (hash % (8 * (pointer.length - POINTER_BYTES)))
}
