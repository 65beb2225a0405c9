/** Reads the timelines of one sealed segment in place, from its chunk files. */
import type { Row } from '#base/io/storage/key-value.ts'
import { compareBytes, concatBytes, fromUtf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { partitionPoint } from '#base/lib/partition-point.ts'
import { type Chunk, mayContain, offsetOf, VERSION_BYTES } from '#store/chunks/chunk.ts'
import { chunkFinder, type LookupDeps, type PageReader } from '#store/chunks/lookup.ts'
import { chunkName, type SealedSegment } from '#store/chunks/manifest.ts'
import { decodePage, findRowInPage } from '#store/chunks/page.ts'
import {
  atBlock,
  decodeTimeline,
  isSameTimeline,
  startsWith,
  type Timeline,
  VersionCursor,
} from './timeline.ts'

/** Appended to a key, it sorts after all keys that begin with that one. */
const PAST_ALL = new Uint8Array(70).fill(0xff)

export interface SegmentDeps extends LookupDeps {
  readonly pages: PageReader
}

/** An open segment. All methods throw Fault history/unavailable if a file is missing or damaged. */
export class SegmentReader {
  readonly segment: SealedSegment
  readonly #deps: SegmentDeps
  #chunkOf: ReturnType<typeof chunkFinder> | undefined
  /** The page that was decoded last, because a scan and its lookups stay close together. */
  #decoded: { readonly chunk: Chunk; readonly offset: number; readonly rows: readonly Row[] } | undefined

  constructor(segment: SealedSegment, deps: SegmentDeps) {
    this.segment = segment
    this.#deps = deps
  }

  /**
   * Returns a cursor at a key's first version at or after a block, or undefined if it has none.
   *
   * @param probe the key and the block, from `atBlock`
   */
  seek(probe: Uint8Array, block: number): VersionCursor | undefined {
    const row = this.#findRow(probe)
    const cursor = row && new VersionCursor(row)
    while (cursor?.next()) if (cursor.block >= block) return cursor
    return undefined
  }

  /** Returns a key's next few versions from a block on, or undefined if it has none. */
  timelineFrom(key: Uint8Array, block: number): Timeline | undefined {
    const row = this.#findRow(atBlock(key, block))
    if (row === undefined) return undefined

    const { plain, versions } = decodeTimeline(row)
    return { key, plain, versions: versions.filter((one) => one.block >= block) }
  }

  /** Returns the value of a constant. */
  constant(key: Uint8Array): Uint8Array | undefined {
    return this.seek(atBlock(key, 0), 0)?.value()
  }

  /** Yields the rows from a key on. */
  *rowsFrom(from: Uint8Array): Generator<Row, undefined> {
    for (let key = from; ;) {
      const rows = this.#pageAt(key)
      if (rows === undefined) return

      const start = partitionPoint(rows.length, (i) => compareBytes((rows[i] as Row).key, key) < 0)
      for (let i = start; i < rows.length; i++) yield rows[i] as Row
      key = concatBytes((rows.at(-1) as Row).key, Uint8Array.of(0))
    }
  }

  /** Yields the first `length` bytes of the keys that begin with a prefix, each once. */
  *keysUnder(prefix: Uint8Array, length: number): Generator<Uint8Array> {
    for (let from = prefix; ;) {
      const key = this.rowsFrom(from).next().value?.key.subarray(0, length)
      if (key === undefined || !startsWith(key, prefix)) return
      yield key
      from = concatBytes(key, PAST_ALL)
    }
  }

  /** Returns the first row at or after `probe`, if it belongs to the same timeline. Its key is valid until the next call. */
  #findRow(probe: Uint8Array): Row | undefined {
    const chunk = this.#chunk(probe)
    if (chunk === undefined) return undefined

    const { pages } = this.#deps
    const pointer = pages.pointer(chunk, probe) ?? this.#fail()
    if (!mayContain(pointer, probe, probe.length - VERSION_BYTES)) return undefined

    const row = findRowInPage(pages.read(chunk, pointer) ?? this.#fail(), probe)
    return row && isSameTimeline(row.key, probe) ? row : undefined
  }

  /** Decodes the page with the first row at or after a key. Returns undefined if no row follows. */
  #pageAt(key: Uint8Array): readonly Row[] | undefined {
    const chunk = this.#chunk(key)
    if (chunk === undefined) return undefined

    const { pages } = this.#deps
    const pointer = pages.pointer(chunk, key) ?? this.#fail()
    const offset = offsetOf(pointer)
    if (this.#decoded?.chunk !== chunk || this.#decoded.offset !== offset)
      this.#decoded = { chunk, offset, rows: decodePage(pages.read(chunk, pointer) ?? this.#fail()) }
    return this.#decoded.rows
  }

  #chunk(key: Uint8Array): Chunk | undefined {
    this.#chunkOf ??= chunkFinder(this.#readIndex())
    return this.#chunkOf(key)
  }

  #readIndex(): Chunk[] {
    const { locations, checksum, onMissing } = this.#deps
    const name = chunkName(this.segment.index.hash)
    const bytes = locations[0]?.readAll(name)
    if (bytes !== undefined && checksum(bytes) === this.segment.checksum) return JSON.parse(fromUtf8(bytes))

    onMissing(name)
    return this.#fail()
  }

  #fail(): never {
    throw unavailable('a file of the sealed history is damaged, and is being fetched again')
  }
}

/** Creates the Fault for a value that the sealed history cannot supply. */
export function unavailable(reason: string): Fault {
  return new Fault('history/unavailable', `historical state is not available: ${reason}`)
}
