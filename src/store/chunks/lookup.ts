/**
 * Lookups in a snapshot: reads single keys and short ranges directly from its chunk files. Each page is verified
 * against its checksum before use.
 *
 * A snapshot's state consists of *layers*: a full state, followed by the changes of later snapshots. Each
 * layer is a sorted list of chunks (a `Run`), and the newest layer that has a key wins. The snapshot's
 * *manifest* lists the layers. Within a chunk, a root page points to index pages, which point to the data
 * pages with the rows. A pointer's key is at least as large as every key in its page, and smaller than all
 * later keys.
 */
import { compareBytes, concatBytes, equalBytes, fromHex, shortLived } from '#base/lib/bytes.ts'
import { faultCode } from '#base/lib/fault.ts'
import type { Row } from '#base/io/storage/key-value.ts'
import type { ObjectFiles } from '#base/io/storage/object-store.ts'
import { HASH_BYTES } from '#store/base-state/entries.ts'
import { type Checksum, type Chunk, isPageOf, lengthOf, mayContain, offsetOf } from './chunk.ts'
import { chunkName, decodeManifest, manifestName, type Run } from './manifest.ts'
import { decodePage, findInPage } from './page.ts'

/**
 * The maximum number of root and index pages that a thread caches (4,096 × 2 KB = 8 MB). The whole cache is
 * cleared when it is full.
 */
const CACHED_PAGES_MAX = 4_096
const ABSENT = new Uint8Array(0)
/** The result of a search in a chunk if a page is unavailable or corrupt. */
const MISSING = Symbol('missing')

/**
 * Reads one key. The result is empty if the key is absent, and undefined if a chunk that may hold it is
 * unavailable or corrupt.
 */
export type ReadKey = (key: Uint8Array) => Uint8Array | undefined

export interface ChunkReader extends ReadKey {
  /**
   * Reads the rows from the key `from` on, from at most `pagesMax` pages of each layer. Returns undefined if a chunk
   * is unavailable or corrupt.
   */
  range(from: Uint8Array, pagesMax: number): RowRange | undefined
}

interface RowRange {
  readonly rows: readonly Row[]
  /** The key before which `rows` is complete, or undefined if no rows follow. */
  readonly to: Uint8Array | undefined
}

export interface LookupDeps {
  /** The locations of the snapshot's files, tried in this order. */
  readonly locations: readonly ObjectFiles[]
  readonly checksum: Checksum
  /** Called with the name of each object that the first location could not provide. */
  readonly onMissing: (name: string) => void
}

/**
 * Creates a function that returns the key reader for a snapshot id. The most recently used reader is cached.
 */
export function openLookups(deps: LookupDeps): (id: string) => ChunkReader {
  let last: { readonly id: string; readonly read: ChunkReader } | undefined
  return (id) => {
    if (last?.id === id) return last.read

    for (const location of deps.locations) {
      try {
        const { layers } = decodeManifest(id, location.readAll(manifestName(id)) ?? ABSENT)
        last = { id, read: createLookup(layers, deps) }
        return last.read
      } catch (error) {
        if (faultCode(error) !== 'snapshot/damaged') throw error
        deps.onMissing(manifestName(id))
      }
    }

    // No location has an intact manifest, so report every key as unavailable.
    return Object.assign(() => undefined, { range: () => undefined })
  }
}

/** Creates the reader of a snapshot's layers, which are given from oldest to newest. */
export function createLookup(layers: readonly Run[], deps: LookupDeps): ChunkReader {
  const newestFirst = layers.map(chunkFinder).reverse()
  const pages = new PageReader(deps)

  /** Returns the value of a key in a chunk, or undefined if the chunk has no row for the key. */
  const find = (chunk: Chunk, key: Uint8Array): Uint8Array | undefined | typeof MISSING => {
    const pointer = pages.pointer(chunk, key)
    if (pointer === undefined) return MISSING

    // Skip reading the data page if the Bloom filter in its pointer rules the key out.
    if (!mayContain(pointer, key)) return undefined
    const page = pages.read(chunk, pointer)
    return page === undefined ? MISSING : findInPage(page, key, 'exact')
  }

  const read: ReadKey = (key) => {
    for (const chunkOf of newestFirst) {
      const chunk = chunkOf(key)
      const value = chunk && find(chunk, key)
      if (value !== undefined) return value === MISSING ? undefined : value
    }
    return ABSENT
  }

  const range: ChunkReader['range'] = (from, pagesMax) => {
    const ranges = newestFirst.map((chunkOf) => readLayer(chunkOf(from), { from, pagesMax }, deps))
    return ranges.every((one) => one !== undefined) ? mergeRanges(ranges) : undefined
  }

  return Object.assign(read, { range })
}

/**
 * Reads up to `pagesMax` data pages of a layer's chunk, starting with the page that may hold `from`. It stops
 * at the end of that page's index page. Returns undefined if a page is unavailable or corrupt.
 */
function readLayer(
  chunk: Chunk | undefined,
  { from, pagesMax }: { readonly from: Uint8Array; readonly pagesMax: number },
  deps: LookupDeps,
): RowRange | undefined {
  if (chunk === undefined) return { rows: [], to: undefined }

  const pageAt = (pointer: Uint8Array | undefined) =>
    pointer && readPage(chunkName(chunk.hash), pointer, deps)
  const root = pageAt(fromHex(chunk.root))
  const index = root && pageAt(findInPage(root, from, 'orNext'))
  if (index === undefined) return undefined

  const isWanted = ({ key }: Row): boolean => compareBytes(key, from) >= 0
  const pointers = decodePage(index).filter(isWanted).slice(0, pagesMax)
  const rows: Row[] = []
  for (const { value } of pointers) {
    const page = pageAt(value)
    if (page === undefined) return undefined
    decodePage(page, rows)
  }

  // End the range just after the last pointer's key. Pad that key with zeros, because it may have been shortened, and
  // callers need at least a whole hash.
  const { key } = pointers.at(-1) as Row
  return {
    rows: rows.filter(isWanted),
    to: concatBytes(key, new Uint8Array(Math.max(1, HASH_BYTES - key.length))),
  }
}

/** Merges the ranges of all layers, given newest first, up to the end of the shortest. */
function mergeRanges(ranges: readonly RowRange[]): RowRange {
  const ends = ranges.map((range) => range.to).filter((end) => end !== undefined)
  const [to] = ends.sort(compareBytes)

  // Keep only the first row of each key, unless it is a deletion. That row is the newest, because the sort is stable.
  const rows = ranges
    .flatMap((range) => range.rows.filter(({ key }) => to === undefined || compareBytes(key, to) < 0))
    .sort((a, b) => compareBytes(a.key, b.key))
    .filter(
      ({ key, value }, i, all) => value.length > 0 && (i === 0 || !equalBytes(key, (all[i - 1] as Row).key)),
    )
  return { rows, to }
}

interface OpenChunk {
  readonly name: string
  readonly root: Uint8Array
  /** Cached index pages, by offset. */
  readonly pages: Map<number, Uint8Array>
}

/** Reads the pages of chunks, and caches their root and index pages. Its results are undefined if a page is corrupt. */
export class PageReader {
  readonly #deps: LookupDeps
  readonly #cache = new Map<Chunk, OpenChunk>()
  #pagesRead = 0

  constructor(deps: LookupDeps) {
    this.#deps = deps
  }

  /** Descends through the root page and an index page to the pointer to the data page that may have a key. */
  pointer(chunk: Chunk, key: Uint8Array): Uint8Array | undefined {
    const open = this.#open(chunk)
    const root = this.#indexPage(open, open.root)
    const pointer = root && findInPage(root, key, 'orNext')
    const index = pointer && this.#indexPage(open, pointer)
    return index && findInPage(index, key, 'orNext')
  }

  read(chunk: Chunk, pointer: Uint8Array): Uint8Array | undefined {
    return readPage(this.#open(chunk).name, pointer, this.#deps)
  }

  #open(chunk: Chunk): OpenChunk {
    let open = this.#cache.get(chunk)
    if (open === undefined) {
      open = { name: chunkName(chunk.hash), root: fromHex(chunk.root), pages: new Map() }
      this.#cache.set(chunk, open)
    }
    return open
  }

  #indexPage({ name, pages }: OpenChunk, pointer: Uint8Array): Uint8Array | undefined {
    let page = pages.get(offsetOf(pointer))
    if (page !== undefined) return page

    page = readPage(name, pointer, this.#deps)?.slice()
    this.#pagesRead++
    if (this.#pagesRead % CACHED_PAGES_MAX === 0) this.#cache.clear()
    if (page !== undefined) pages.set(offsetOf(pointer), page)
    return page
  }
}

/** Creates a binary search that returns the only chunk of a layer that can hold a key. */
export function chunkFinder(run: Run): (key: Uint8Array) => Chunk | undefined {
  // The last key of each chunk, decoded on first use.
  const lasts: Uint8Array[] = []
  return (key) => {
    let low = 0
    for (let high = run.length; low < high;) {
      const middle = (low + high) >>> 1
      const last = (lasts[middle] ??= fromHex((run[middle] as Chunk).last))
      if (compareBytes(last, key) < 0) low = middle + 1
      else high = middle
    }
    return run[low]
  }
}

/** Reads a page from the first location that has it intact. Returns undefined if none has. */
function readPage(name: string, pointer: Uint8Array, { locations, checksum, onMissing }: LookupDeps) {
  const page = shortLived(lengthOf(pointer))
  for (const location of locations) {
    if (location.read(name, offsetOf(pointer), page) === page.length && isPageOf(pointer, page, checksum))
      return page
    onMissing(name)
  }
  return undefined
}
