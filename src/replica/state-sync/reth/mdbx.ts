/**
 * Reads an MDBX file, such as reth's database, while another process writes it. It uses positioned reads
 * alone: it takes no lock, and does not register as a reader.
 *
 * The file consists of pages that form B+ trees, and a *node* here is one entry of a page. Three *meta pages*
 * at the start of the file point to the trees of the latest commits.
 *
 * MDBX copies on write, so the pages of the newest commit stay intact until a later commit exists. A read is
 * therefore exact if the newest meta page is the same before and after it. Otherwise its result, or its
 * error, is discarded.
 *
 * The file is not trusted: every offset is checked, keys must ascend, and a read visits a bounded number of
 * pages. Pages have no checksums, so a damaged value goes unnoticed here.
 */
import { compareBytes, equalBytes, fromHex, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'

/** The magic number and data format 3, in little-endian order like all integers of the file. */
const MAGIC = fromHex('0x03114cefbd9d6559')
const PAGE_BYTES = { min: 256, max: 65_536 }

/** Offsets in the header of a page, in a meta page, in a node and in the record of a tree. */
const PAGE = { flags: 10, lower: 12, number: 16, end: 20 }
const META = { magic: 20, idBefore: 28, pageBytes: 64, main: 108, idAfter: 196, end: 204 }
const NODE = { flags: 4, keyBytes: 6, end: 8 }
const TREE = { root: 8, end: 48 }
const PageFlag = { branch: 1, leaf: 2, large: 4, nested: 0x40 }
const NodeFlag = { large: 1, tree: 2, duplicates: 4 }
const NO_PAGE = 0xffff_ffff

/** The maximum depth of a tree, which is the limit of MDBX itself. */
const DEPTH_MAX = 32
/**
 * The most pages that one read may visit: many times what a range of the state or a batch of bytecode takes.
 */
const PAGES_MAX = 8_192
/**
 * The most adjacent pages that are read at once. Reads bypass the page cache, so the kernel does not read
 * ahead, and one read costs about as much CPU time for this many pages as for a few.
 */
const ADJACENT_PAGES_MAX = 32
/** The maximum size of a value, which is far more than the largest contract. */
const VALUE_BYTES_MAX = 1 << 22
const NOTHING: Uint8Array = new Uint8Array(0)

export interface MdbxFile {
  /**
   * Reads `length` bytes at `offset` into a new array, and fewer only at the end of the file.
   * @throws Fault reth-db/not-readable
   */
  read(offset: number, length: number, cache: 'cached' | 'uncached'): Uint8Array
}

/**
 * Runs `read` on the newest commit. `read` should take much less time than passes between two commits.
 *
 * @returns undefined if the writer has committed meanwhile
 * @throws Fault reth-db/format, reth-db/damaged, reth-db/not-readable, and the Faults of `read`
 */
export function readCommit<T>(
  file: MdbxFile,
  read: (commit: Commit) => T,
): { readonly value: T } | undefined {
  const meta = newestMeta(file)
  const isUnchanged = (): boolean => equalBytes(newestMeta(file), meta)
  try {
    const value = read(new Commit(file, meta))
    return isUnchanged() ? { value } : undefined
  } catch (error) {
    if (!(error instanceof Fault) || isUnchanged()) throw error
    return undefined
  }
}

/** The tables of one commit. */
export class Commit {
  readonly #file: MdbxFile
  readonly #pageBytes: number
  readonly #mainRoot: number
  /** The pages that have been read, by number. */
  readonly #pages = new Map<number, Uint8Array>()
  /** The root page of each table that has been looked up. */
  readonly #roots = new Map<string, number>()
  #pagesVisited = 0

  constructor(file: MdbxFile, meta: Uint8Array) {
    this.#file = file
    this.#pageBytes = u32At(meta, META.pageBytes)
    this.#mainRoot = u32At(meta, META.main + TREE.root)
  }

  /** Returns the value of a key in a table without duplicates. */
  get(table: string, key: Uint8Array): Uint8Array | undefined {
    const cursor = this.rows(table, key)
    return cursor.next() && equalBytes(cursor.key, key) ? cursor.value() : undefined
  }

  /** Opens a cursor before the first row of a table whose key is `from` or greater. */
  rows(table: string, from: Uint8Array): Cursor {
    return new Cursor(this, this.page(this.#rootOf(table)), from)
  }

  /**
   * Reads a page of a tree. Returns undefined for the root of an empty tree.
   *
   * @param adjacent returns how many pages from this one on will be needed next. They are read at once
   */
  page(number: number, adjacent = (): number => 1): Uint8Array | undefined {
    if (number === NO_PAGE) return undefined
    if (++this.#pagesVisited > PAGES_MAX) throw damaged(`one read takes more than ${PAGES_MAX} pages`)

    if (!this.#pages.has(number)) {
      const count = adjacent()
      const run = this.#read(number, count * this.#pageBytes)
      for (let i = 0; i < count; i++)
        this.#pages.set(number + i, within(run, i * this.#pageBytes, this.#pageBytes))
    }
    return numbered(this.#pages.get(number) as Uint8Array, number)
  }

  /** Reads a value that has pages of its own. */
  largeValue(number: number, length: number): Uint8Array {
    if (length > VALUE_BYTES_MAX) throw damaged(`the value at page ${number} has ${length} bytes`)
    const pages = numbered(this.#read(number, PAGE.end + length), number)
    if (u16At(pages, PAGE.flags) !== PageFlag.large) throw damaged(`page ${number} holds no value`)
    return pages.subarray(PAGE.end)
  }

  /** Returns the number of a table's root page, which the main tree stores under the table's name. */
  #rootOf(table: string): number {
    const known = this.#roots.get(table)
    if (known !== undefined) return known

    const name = utf8(table)
    const main = new Cursor(this, this.page(this.#mainRoot), name)
    if (!main.next() || !equalBytes(main.key, name)) throw unknownFormat(`it has no table ${table}`)

    const root = rootIn(main.value())
    this.#roots.set(table, root)
    return root
  }

  #read(number: number, length: number): Uint8Array {
    const bytes = this.#file.read(number * this.#pageBytes, length, 'uncached')
    if (bytes.length < length) throw damaged(`page ${number} is beyond the end of the file`)
    return bytes
  }
}

/** A page on a cursor's path, and the node that the cursor visits next. */
interface Level {
  readonly page: Uint8Array
  readonly isLeaf: boolean
  readonly count: number
  index: number
}

/** Visits the rows of a B+ tree in key order. Keys and values are views that stay valid. */
export class Cursor {
  /** The key of the current row. */
  key = NOTHING

  readonly #commit: Commit
  /** The pages from the root down to the current leaf. */
  readonly #path: Level[] = []
  readonly #from: Uint8Array

  /** The page of the current row, and the offset of its node in that page. The offset is 0 before the first row. */
  #page = NOTHING
  #node = 0

  constructor(commit: Commit, root: Uint8Array | undefined, from: Uint8Array) {
    this.#commit = commit
    this.#from = from
    if (root !== undefined) this.#descend(root, from)
  }

  /** Moves to the next row, and returns false if there is none. */
  next(): boolean {
    for (let level = this.#path.at(-1); level !== undefined; level = this.#path.at(-1)) {
      if (level.index === level.count) {
        this.#path.pop()
        continue
      }
      if (!level.isLeaf) {
        this.#descend(this.#nextChild(level), NOTHING)
        continue
      }

      const node = nodeAt(level.page, level.index++)
      const key = keyAt(level.page, node)
      const ascends = this.#node === 0 ? compareBytes(key, this.#from) >= 0 : compareBytes(key, this.key) > 0
      if (!ascends) throw damaged('its keys are not in ascending order')

      this.key = key
      this.#page = level.page
      this.#node = node
      return true
    }
    return false
  }

  /** Returns the value of the current row. */
  value(): Uint8Array {
    const length = u32At(this.#page, this.#node)
    const at = this.#node + NODE.end + this.key.length
    if (!this.#has(NodeFlag.large)) return within(this.#page, at, length)
    return this.#commit.largeValue(u32At(this.#page, at), length)
  }

  /**
   * Opens a cursor over the values of the current row, from `from` on, in a table that allows several values
   * (*duplicates*) for one key. They are the cursor's keys, because MDBX stores them as the keys of a nested
   * tree or page, unless there is only one.
   */
  duplicates(from: Uint8Array): Pick<Cursor, 'key' | 'next'> {
    const value = this.value()
    if (this.#has(NodeFlag.duplicates)) {
      const root = this.#has(NodeFlag.tree) ? this.#commit.page(rootIn(value)) : value
      return new Cursor(this.#commit, root, from)
    }

    let left = compareBytes(value, from) >= 0 ? 1 : 0
    return { key: value, next: () => left-- > 0 }
  }

  #has(flag: number): boolean {
    return ((this.#page[this.#node + NODE.flags] as number) & flag) !== 0
  }

  /** Extends the path from `top` down to the leaf that would hold the key `from`. */
  #descend(top: Uint8Array, from: Uint8Array): void {
    for (let page = top; ;) {
      const level = levelOf(page, from)
      this.#path.push(level)
      if (this.#path.length > DEPTH_MAX) throw damaged('a tree has a cycle')
      if (level.isLeaf) return
      page = this.#nextChild(level)
    }
  }

  /** Reads the next child of a branch, together with the later children that follow it directly in the file. */
  #nextChild(level: Level): Uint8Array {
    const index = level.index++
    const childAt = (at: number): number => u32At(level.page, nodeAt(level.page, at))
    const adjacent = (): number => {
      let count = 1
      // Do not read ahead before the first row, because the cursor may serve a lookup, which needs no further
      // page.
      const countMax = this.#node === 0 ? 1 : Math.min(ADJACENT_PAGES_MAX, level.count - index)
      while (count < countMax && childAt(index + count) === childAt(index) + count) count++
      return count
    }

    const child = this.#commit.page(childAt(index), adjacent)
    if (child === undefined) throw damaged('a branch has no child')
    return child
  }
}

/** Creates the Fault for a file whose structure is broken. */
export function damaged(reason: string): Fault {
  return new Fault(
    'reth-db/damaged',
    `the database is damaged: ${reason}. Check the node's disk, or use another source of the state (docs/operations/full-state.md)`,
  )
}

/** Creates the Fault for a file that this release does not understand. */
export function unknownFormat(reason: string): Fault {
  return new Fault(
    'reth-db/format',
    `the database has an unknown format: ${reason}. Upgrade Drover, or import a dump (docs/reference/state-dump.md)`,
  )
}

/** Returns the newest of the three meta pages, apart from any that is half written. */
function newestMeta(file: MdbxFile): Uint8Array {
  // Read through the page cache, where the writer keeps these pages, because a direct read would flush them.
  const metaAt = (offset: number): Uint8Array => file.read(offset, META.end, 'cached')
  const isMeta = (meta: Uint8Array): boolean =>
    meta.length === META.end && equalBytes(within(meta, META.magic, MAGIC.length), MAGIC)
  const first = metaAt(0)
  if (!isMeta(first)) throw unknownFormat('it is not an MDBX file of format 3')

  const pageBytes = u32At(first, META.pageBytes)
  const isPowerOfTwo = (pageBytes & (pageBytes - 1)) === 0
  if (pageBytes < PAGE_BYTES.min || pageBytes > PAGE_BYTES.max || !isPowerOfTwo)
    throw unknownFormat(`its pages have ${pageBytes} bytes`)

  // A meta page has its transaction ID at both ends, and the two differ while the page is being written.
  const idAt = (meta: Uint8Array, at: number): number => u32At(meta, at) + 2 ** 32 * u32At(meta, at + 4)
  const [newest] = [first, metaAt(pageBytes), metaAt(2 * pageBytes)]
    .filter((meta) => isMeta(meta) && u32At(meta, META.pageBytes) === pageBytes)
    .filter((meta) => idAt(meta, META.idBefore) === idAt(meta, META.idAfter))
    .sort((a, b) => idAt(b, META.idBefore) - idAt(a, META.idBefore))
  if (newest === undefined) throw damaged('none of its meta pages is complete')
  return newest
}

/** Finds the first row of a leaf that is not below `from`, or the child of a branch that covers `from`. */
function levelOf(page: Uint8Array, from: Uint8Array): Level {
  const flags = u16At(page, PAGE.flags) & ~PageFlag.nested
  const count = u16At(page, PAGE.lower) >> 1
  const isLeaf = flags === PageFlag.leaf
  if (count === 0 || (!isLeaf && flags !== PageFlag.branch))
    throw damaged('a tree has a page of another kind')
  if (from.length === 0) return { page, isLeaf, count, index: 0 }

  // Binary search. It skips the first node of a branch, which has no key.
  let low = isLeaf ? 0 : 1
  for (let high = count; low < high;) {
    const middle = (low + high) >> 1
    const order = compareBytes(keyAt(page, nodeAt(page, middle)), from)
    if (order < 0 || (order === 0 && !isLeaf)) low = middle + 1
    else high = middle
  }
  return { page, isLeaf, count, index: isLeaf ? low : low - 1 }
}

/** Returns the page, after checking that its header has the expected number. */
function numbered(page: Uint8Array, number: number): Uint8Array {
  if (u32At(page, PAGE.number) !== number) throw damaged(`page ${number} has another number`)
  return page
}

/** Returns the number of the root page from the record of a tree. */
function rootIn(tree: Uint8Array): number {
  if (tree.length !== TREE.end) throw damaged(`the record of a tree has ${tree.length} bytes`)
  return u32At(tree, TREE.root)
}

/** Returns the offset of a page's node with this index. */
function nodeAt(page: Uint8Array, index: number): number {
  return PAGE.end + u16At(page, PAGE.end + 2 * index)
}

function keyAt(page: Uint8Array, node: number): Uint8Array {
  return within(page, node + NODE.end, u16At(page, node + NODE.keyBytes))
}

function within(bytes: Uint8Array, at: number, length: number): Uint8Array {
  if (at + length > bytes.length) throw damaged('a row extends beyond its page')
  return bytes.subarray(at, at + length)
}

function u16At(bytes: Uint8Array, at: number): number {
  if (at + 2 > bytes.length) throw damaged('an offset points beyond its page')
  return (bytes[at] as number) | ((bytes[at + 1] as number) << 8)
}

function u32At(bytes: Uint8Array, at: number): number {
  return u16At(bytes, at) + 65_536 * u16At(bytes, at + 2)
}
