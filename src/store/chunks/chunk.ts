/**
 * A chunk is an immutable file of sorted rows: data pages, index pages, and a root page (page.ts). A row of the root
 * points to an index page, and a row of that to a data page. Its key is not below any key there, and below all later ones.
 *
 *   pointer = offset 4 ‖ length 4 ‖ CRC-32C 4 ‖ optional Bloom filter of the page's keys
 *
 * The manifest has the pointer to the root. So a reader can check one page without reading the whole chunk.
 */
import { compareBytes, concatBytes, fromHex, type Hex, toHex } from '#lib/bytes.ts'
import { assert } from '#lib/assert.ts'
import { Fault } from '#lib/fault.ts'
import type { Row } from '#io/storage/key-value.ts'
import { ByteWriter, getU32, u32 } from '#store/codec/bytes.ts'
import { decodePage, encodePage, sharedBytes } from './page.ts'

const PAGE_BYTES = 2_048
const POINTER_BYTES = 12
/** One false positive in 80. */
const [FILTER_BITS_A_KEY, FILTER_PROBES] = [10, 4]

export type Checksum = (bytes: Uint8Array) => number

export interface Blob {
  /** SHA-256 of the bytes, 64 digits. */
  readonly hash: string
  readonly bytes: number
}

export interface Chunk extends Blob {
  readonly first: Hex
  readonly last: Hex
  readonly root: Hex
}

export class ChunkWriter {
  readonly #out = new ByteWriter()
  readonly #checksum: Checksum
  readonly #data: Level
  #first: Uint8Array | undefined

  /** @param filters for chunks that lack most of the keys that are looked for. Keys must be hashes then. */
  constructor(checksum: Checksum, filters: 'filters' | 'none') {
    this.#checksum = checksum
    this.#data = { rows: [], bytes: 0, pointers: [], hasFilters: filters === 'filters' }
  }

  /** Keys must ascend. Returns about the size of the chunk so far. */
  add(row: Row): number {
    this.#first ??= row.key
    this.#add(this.#data, row)
    return this.#out.length + this.#data.bytes
  }

  /** Undefined without rows. */
  finish(): (Omit<Chunk, keyof Blob> & { readonly content: Uint8Array }) | undefined {
    const last = this.#data.rows.at(-1)?.key
    if (this.#first === undefined || last === undefined) return undefined
    this.#endPage(this.#data, last)
    const index: Level = { rows: [], bytes: 0, pointers: [], hasFilters: false }
    for (const pointer of this.#data.pointers) this.#add(index, pointer)
    this.#endPage(index, last)
    const root = toHex(this.#write(index.pointers))
    return { first: toHex(this.#first), last: toHex(last), root, content: this.#out.done() }
  }

  #add(level: Level, row: Row): void {
    const last = level.rows.at(-1)?.key
    const shared = last === undefined ? 0 : sharedBytes(last, row.key)
    const bytes = 3 + row.key.length - shared + row.value.length
    assert((row.key[shared] ?? -1) > (last?.[shared] ?? -1), 'the keys of a chunk ascend')
    if (last !== undefined && level.bytes + bytes > PAGE_BYTES) {
      const short = row.key.slice(0, shared + 1)
      this.#endPage(level, level === this.#data && compareBytes(short, row.key) < 0 ? short : last)
    }
    level.rows.push(row)
    level.bytes += bytes
  }

  #endPage(level: Level, key: Uint8Array): void {
    const pointer = this.#write(level.rows)
    level.pointers.push({ key, value: level.hasFilters ? withFilter(pointer, level.rows) : pointer })
    level.rows = []
    level.bytes = 0
  }

  #write(rows: readonly Row[]): Uint8Array {
    const offset = this.#out.length
    const page = encodePage(rows, this.#out).done().subarray(offset)
    return concatBytes(u32(offset), u32(page.length), u32(this.#checksum(page)))
  }
}

/** The open page, and the pointers to the finished ones. */
interface Level {
  rows: Row[]
  bytes: number
  readonly pointers: Row[]
  readonly hasFilters: boolean
}

/** All rows, those of one index page at a time. @throws Fault snapshot/damaged */
export function* rowsOfChunk(
  { hash, root }: Chunk,
  content: Uint8Array,
  checksum: Checksum,
): Generator<Row[]> {
  const pageAt = (pointer: Uint8Array): Uint8Array => {
    const page = content.subarray(offsetOf(pointer), offsetOf(pointer) + lengthOf(pointer))
    if (isPageOf(pointer, page, checksum)) return page
    throw new Fault('snapshot/damaged', `a page of the chunk ${hash} has a wrong checksum`, { hash })
  }
  for (const index of decodePage(pageAt(fromHex(root)))) {
    const rows: Row[] = []
    for (const data of decodePage(pageAt(index.value))) decodePage(pageAt(data.value), rows)
    yield rows
  }
}

export const offsetOf = (pointer: Uint8Array): number => getU32(pointer, 0)
export const lengthOf = (pointer: Uint8Array): number => getU32(pointer, 4)

export function isPageOf(pointer: Uint8Array, page: Uint8Array, checksum: Checksum): boolean {
  return page.length === lengthOf(pointer) && checksum(page) === getU32(pointer, 8)
}

/** False where the pointer's filter rules the key out. */
export function mayHave(pointer: Uint8Array, key: Uint8Array): boolean {
  if (pointer.length === POINTER_BYTES) return true
  for (let probe = 0; probe < FILTER_PROBES; probe++) {
    const bit = bitOf(pointer, key, probe)
    if (((pointer[bit >>> 3] as number) & (1 << (bit & 7))) === 0) return false
  }
  return true
}

function withFilter(bare: Uint8Array, rows: readonly Row[]): Uint8Array {
  const pointer = concatBytes(bare, new Uint8Array(Math.ceil((rows.length * FILTER_BITS_A_KEY) / 8)))
  for (const { key } of rows)
    for (let probe = 0; probe < FILTER_PROBES; probe++) {
      const bit = bitOf(pointer, key, probe)
      pointer[bit >>> 3] = (pointer[bit >>> 3] as number) | (1 << (bit & 7))
    }
  return pointer
}

/** From both ends of the key, because contracts share the hashes of their slots. */
function bitOf(pointer: Uint8Array, key: Uint8Array, probe: number): number {
  const hash = (getU32(key, 4 * probe) ^ getU32(key, key.length - 4 - 4 * probe)) >>> 1
  return 8 * POINTER_BYTES + (hash % (8 * (pointer.length - POINTER_BYTES)))
}
