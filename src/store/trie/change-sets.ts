/**
 * Trie change sets: for each block, the trie references that it replaced. The stored trie has a row for each
 * branch and for each root. A *reference* is what such a row holds for one child: its hash or inline RLP, and
 * the key and value of a leaf or the path of an extension.
 *
 * Change sets are stored in the block's own rows of `trieChanges`, which are written in order and deleted
 * when the block is pruned. Entries are sorted by trie row key, so one seek finds a block's entry for a trie
 * row. With sizes in bytes:
 *
 *   row key = block 4 ‖ key of its last entry
 *   row     = kind 1 ‖ entries
 *   entry   = length 1 ‖ key ‖ mask of changed references 2 ‖ mask of those that existed 2 ‖ old references
 *
 * A reader scans the blocks one by one, and an archive has very many. With a long history, the references of
 * old blocks therefore move to `trieHistory`, one row each, where history/segments.ts compacts them further.
 * The rows here then only list the moved references, so that these can be pruned.
 */
import { type Reference, referenceBytes } from '#ethereum/chain/trie/reference.ts'
import { assert, assertStored } from '#base/lib/assert.ts'
import { compareBytes, concatBytes } from '#base/lib/bytes.ts'
import { type ReadTx, type Row, VALUE_BYTES_MAX, type WriteTx } from '#base/io/storage/key-value.ts'
import { getU32, u32 } from '#store/codec/bytes.ts'
import { PART_BYTES } from '#store/parts.ts'

/**
 * Row kinds. An inline row contains the previous references, whereas those of a keyed row are in
 * `trieHistory`.
 */
export const INLINE = 0
export const KEYED = 1

const MASKS_BYTES = 4
const FIRST_CAPACITY = 65_536

/** The changes of one block to one row of the trie. */
export interface Entry {
  /** The key of the trie's row. */
  readonly key: Uint8Array
  /** Bitmask of the changed references, by nibble. It is 1 for a root's row. */
  readonly nibbles: number
  /** The previous references by ascending nibble; undefined where there was none. */
  readonly before: readonly (Reference | undefined)[]
}

/** Collects the entries of one block. */
export class ChangeSetWriter {
  #bytes = new Uint8Array(FIRST_CAPACITY)
  #length = 0
  /** The start of each entry. */
  readonly #starts: number[] = []
  /**
   * False once a row has changed out of order or twice. This happens when an account's storage is removed,
   * and perhaps created again.
   */
  #isSorted = true

  /** Records the previous references of a trie row that the block has changed. */
  changed(key: Uint8Array, nibbles: number, before: Entry['before']): void {
    const start = this.#length
    if (this.#starts.length > 0 && this.#isSorted)
      this.#isSorted = compareBytes(this.#keyAt(this.#starts.at(-1) as number), key) < 0

    let length = 1 + key.length + MASKS_BYTES
    for (const reference of before) length += reference?.length ?? 0
    while (start + length > this.#bytes.length) this.#grow()

    this.#starts.push(start)
    writeEntry(this.#bytes, start, { key, nibbles, before })
    this.#length = start + length
  }

  /** Writes the collected entries as the change set of `block`. */
  write(tx: WriteTx, block: number): void {
    writeRows(tx, block, this.#isSorted ? this.#encodedEntries() : merged(this.#entries()))
  }

  #encodedEntries(): Uint8Array[] {
    return this.#starts.map((start, i) => this.#bytes.subarray(start, this.#starts[i + 1] ?? this.#length))
  }

  #keyAt(start: number): Uint8Array {
    return this.#bytes.subarray(start + 1, start + 1 + (this.#bytes[start] as number))
  }

  #entries(): Entry[] {
    return this.#starts.map((start) => readEntry(this.#bytes, start, INLINE).entry)
  }

  #grow(): void {
    const larger = new Uint8Array(2 * this.#bytes.length)
    larger.set(this.#bytes)
    this.#bytes = larger
  }
}

/**
 * Sorts and encodes entries, and merges those of the same row. For each reference it keeps the value from the first
 * entry, which is the one from before the block.
 */
function merged(entries: readonly Entry[]): Uint8Array[] {
  // The sort is stable, so the entries of one row stay in their order.
  const sorted = entries.toSorted((a, b) => compareBytes(a.key, b.key))
  const out: Uint8Array[] = []

  for (let from = 0; from < sorted.length;) {
    const { key } = sorted[from] as Entry
    const before = new Array<Reference | undefined>(16).fill(undefined)
    let nibbles = 0

    for (; from < sorted.length && compareBytes((sorted[from] as Entry).key, key) === 0; from++)
      for (const [nibble, reference] of referencesOf(sorted[from] as Entry)) {
        if ((nibbles & (1 << nibble)) === 0) before[nibble] = reference
        nibbles |= 1 << nibble
      }

    out.push(encodeEntry({ key, nibbles, before: before.filter((_, i) => nibbles & (1 << i)) }))
  }
  return out
}

export function encodeEntry(entry: Entry): Uint8Array {
  const out = new Uint8Array(
    entry.before.reduce((sum, each) => sum + (each?.length ?? 0), 1 + entry.key.length + MASKS_BYTES),
  )
  writeEntry(out, 0, entry)
  return out
}

function writeEntry(out: Uint8Array, start: number, { key, nibbles, before }: Entry): void {
  let at = start
  out[at++] = key.length
  out.set(key, at)
  at += key.length

  // Write the references first and the masks afterwards, because the references determine the second mask.
  const masksAt = at
  at += MASKS_BYTES
  let existed = 0
  let next = 0
  for (let nibble = 0; nibble < 16; nibble++) {
    if ((nibbles & (1 << nibble)) === 0) continue
    const reference = before[next++]
    if (reference === undefined) continue
    existed |= 1 << nibble
    out.set(reference, at)
    at += reference.length
  }

  out[masksAt] = nibbles >> 8
  out[masksAt + 1] = nibbles
  out[masksAt + 2] = existed >> 8
  out[masksAt + 3] = existed
}

/**
 * Writes the change set of a block.
 *
 * @param entries encoded entries, in ascending key order
 */
function writeRows(tx: WriteTx, block: number, entries: readonly Uint8Array[]): void {
  const row = new Uint8Array(VALUE_BYTES_MAX)
  row[0] = INLINE
  let length = 1
  let last: Uint8Array | undefined
  const flush = (): void => {
    if (last !== undefined) tx.append('trieChanges', rowKey(block, keyOf(last)), row.subarray(0, length))
    length = 1
  }

  for (const entry of entries) {
    if (length + entry.length > PART_BYTES) flush()
    assert(length + entry.length <= row.length, 'the changes of one block to one branch must fit in a row')
    row.set(entry, length)
    length += entry.length
    last = entry
  }
  flush()
}

function keyOf(entry: Uint8Array): Uint8Array {
  return entry.subarray(1, 1 + (entry[0] as number))
}

function rowKey(block: number, key: Uint8Array): Uint8Array {
  return concatBytes(u32(block), key)
}

/** Lists the changed references of an entry with their previous values, by ascending nibble. */
export function referencesOf({ nibbles, before }: Entry): [nibble: number, before: Reference | undefined][] {
  const out: [number, Reference | undefined][] = []
  for (let nibble = 0; nibble < 16; nibble++)
    if (nibbles & (1 << nibble)) out.push([nibble, before[out.length]])
  return out
}

/** Decodes the entry at `start` in a row of this kind, and returns it with the offset at which it ends. */
function readEntry(bytes: Uint8Array, start: number, kind: number): { entry: Entry; end: number } {
  const keyEnd = start + 1 + (bytes[start] as number)
  const mask = (at: number): number => ((bytes[at] as number) << 8) | (bytes[at + 1] as number)
  const nibbles = mask(keyEnd)
  const existed = mask(keyEnd + 2)

  let at = keyEnd + MASKS_BYTES
  const before: (Reference | undefined)[] = []
  for (let nibble = 0; kind === INLINE && nibble < 16; nibble++) {
    if ((nibbles & (1 << nibble)) === 0) continue
    const from = at
    if (existed & (1 << nibble)) at += referenceBytes(bytes, at)
    before.push(at === from ? undefined : bytes.slice(from, at))
  }

  assertStored(at <= bytes.length, 'a trieChanges row must contain only complete entries')
  return { entry: { key: bytes.slice(start + 1, keyEnd), nibbles, before }, end: at }
}

/** A decoded row of `trieChanges`. */
export interface ChangeSetRow {
  readonly key: Uint8Array
  readonly block: number
  readonly kind: number
  /** The row's entries. In a keyed row, the `before` of each is empty. */
  readonly entries: readonly Entry[]
}

/** Returns a copy of the first row at or after block `from`. */
export function firstChangeSetRow(tx: Pick<ReadTx, 'seek'>, from: number): ChangeSetRow | undefined {
  return copied(tx.seek('trieChanges', u32(from)))
}

/** Returns a copy of the first row after the one with this key. */
export function changeSetRowAfter(tx: Pick<ReadTx, 'seek'>, key: Uint8Array): ChangeSetRow | undefined {
  return copied(tx.seek('trieChanges', concatBytes(key, Uint8Array.of(0))))
}

function copied(row: Row | undefined): ChangeSetRow | undefined {
  return row && { key: row.key.slice(), block: getU32(row.key, 0), ...readChangeSetRow(row.value) }
}

export function readChangeSetRow(value: Uint8Array): Pick<ChangeSetRow, 'kind' | 'entries'> {
  const kind = value[0] as number
  assertStored(kind === INLINE || kind === KEYED, 'a trieChanges row must be inline or keyed')

  const entries: Entry[] = []
  for (let at = 1; at < value.length;) {
    const { entry, end } = readEntry(value, at, kind)
    entries.push(entry)
    at = end
  }
  return { kind, entries }
}

/** Rewrites a row so that it lists the changed references without their previous values. */
export function putKeyedRow(tx: WriteTx, { key, entries }: ChangeSetRow): void {
  const names = entries.map((entry) => encodeEntry({ ...entry, before: [] }))
  tx.put('trieChanges', key, concatBytes(Uint8Array.of(KEYED), ...names))
}

/** Finds a block's entry for a trie row, or returns undefined if the block did not change that row. */
export function findEntry(
  tx: Pick<ReadTx, 'seek'>,
  block: number,
  key: Uint8Array,
): { readonly kind: number; readonly entry: Entry } | undefined {
  const row = tx.seek('trieChanges', rowKey(block, key))
  if (row === undefined || getU32(row.key, 0) !== block) return undefined

  const { value } = row
  const kind = value[0] as number
  for (let at = 1; at < value.length;) {
    if (isKeyAt(value, at, key)) return { kind, entry: readEntry(value, at, kind).entry }
    at = readEntry(value, at, kind).end
  }
  return undefined
}

function isKeyAt(bytes: Uint8Array, at: number, key: Uint8Array): boolean {
  if (bytes[at] !== key.length) return false
  for (let i = 0; i < key.length; i++) if (bytes[at + 1 + i] !== key[i]) return false
  return true
}
