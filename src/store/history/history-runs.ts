/**
 * Row layouts of state and trie history. History is divided into *segments*, which are ranges of blocks. Each
 * segment is stored as one *run*: sorted entries that are packed into rows under a common key prefix
 * (runs.ts). A *tagged* key is a hashed key after a byte for its kind (account or slot). With sizes in bytes:
 *
 *     entry   = tagged key ‖ block 4 ‖ length 1 ‖ previous value
 *     row key = segment 4 ‖ last tagged key ‖ its block 4
 *
 * The value of a state history row is a list of entries.
 */
import { compareBytes, concatBytes } from '#base/lib/bytes.ts'
import type { ReadTx, Row } from '#base/io/storage/key-value.ts'
import { getU32, putU32 } from '#store/codec/bytes.ts'
import { PART_BYTES } from '#store/parts.ts'
import { taggedBytes } from '#store/rows/rows.ts'
import { fillingOrder, type RunLayout } from './runs.ts'

const SEGMENT_BYTES = 4
const BLOCK_BYTES = 4
/** The buffer in which rows are packed. It is reused for each row. */
const packed = new Uint8Array(PART_BYTES)

/** The layout of state history, whose rows each hold as many entries as fit. */
export const STATE_HISTORY: RunLayout<Uint8Array> = {
  table: 'history',
  compare: compareBytes,
  probe: (run, entry) => concatBytes(run, entry.subarray(0, lengthAt(entry, 0))),
  unpack(row) {
    const bytes = row.value.slice()
    const entries: Uint8Array[] = []
    for (let at = 0; at < bytes.length;) {
      const end = endOf(bytes, at)
      entries.push(bytes.subarray(at, end))
      at = end
    }
    return entries
  },
  pack(tx, run, entries) {
    const rows = inRows(entries)

    // Write every second row first, because LMDB leaves its pages half empty if full rows arrive in ascending
    // order.
    for (const i of fillingOrder(rows.length)) {
      const row = rows[i] as Uint8Array[]
      const last = row.at(-1) as Uint8Array
      let length = 0
      for (const entry of row) {
        packed.set(entry, length)
        length += entry.length
      }
      tx.put('history', concatBytes(run, last.subarray(0, lengthAt(last, 0))), packed.subarray(0, length))
    }
  },
}

/** Splits entries into consecutive groups that each fit into one row. */
function inRows(entries: readonly Uint8Array[]): Uint8Array[][] {
  const rows: Uint8Array[][] = []
  let row: Uint8Array[] = []
  let capacity = 0
  for (const entry of entries) {
    if (entry.length > capacity) {
      row = []
      rows.push(row)
      capacity = PART_BYTES
    }
    row.push(entry)
    capacity -= entry.length
  }
  return rows
}

/**
 * The layout of trie history, which has one row per entry. The key is `segment 4 ‖ position ‖ block 4`, where
 * the position identifies one child of a trie branch, or a root. The value is the trie node that was there
 * before the block, encoded as in ethereum/chain/trie/reference.ts.
 */
export const TRIE_HISTORY: RunLayout<Row> = {
  table: 'trieHistory',
  compare: (a, b) => compareBytes(a.key, b.key),
  probe: (run, { key }) => concatBytes(run, key),
  unpack: ({ key, value }) => [{ key: key.slice(SEGMENT_BYTES), value: value.slice() }],
  pack(tx, run, entries) {
    for (const { key, value } of entries) tx.put('trieHistory', concatBytes(run, key), value)
  },
}

/** The size of the arrays that new entries share. */
const CHUNK_BYTES = 8_192

/**
 * Collects new history entries. They share larger arrays, because V8 allocates each array over 64 bytes
 * outside its heap.
 */
export class HistoryEntries {
  readonly all: Uint8Array[] = []
  #chunk = new Uint8Array(0)
  #used = 0

  add(tagged: Uint8Array, block: number, before: Uint8Array): void {
    const valueAt = tagged.length + BLOCK_BYTES + 1
    const length = valueAt + before.length
    if (this.#used + length > this.#chunk.length) {
      this.#chunk = new Uint8Array(CHUNK_BYTES)
      this.#used = 0
    }
    const entry = this.#chunk.subarray(this.#used, this.#used + length)
    this.#used += length

    entry.set(tagged)
    putU32(entry, tagged.length, block)
    entry[valueAt - 1] = before.length
    entry.set(before, valueAt)
    this.all.push(entry)
  }
}

/** Returns the number of the block that made an entry's change. */
export function blockOf(entry: Uint8Array): number {
  return getU32(entry, taggedBytes(entry, 0))
}

/** Returns an entry's previous value, which is empty if the key was absent. */
export function valueOf(entry: Uint8Array): Uint8Array {
  return entry.subarray(lengthAt(entry, 0) + 1)
}

/**
 * Finds the first entry at or after `probe`, which is `segment ‖ tagged key ‖ block`.
 *
 * @returns a view that is valid until the next read, or undefined unless the entry is in that segment and
 *   shares the first `sharedBytes` of the tagged key
 */
export function findEntry(
  tx: Pick<ReadTx, 'seek'>,
  probe: Uint8Array,
  sharedBytes: number,
): Uint8Array | undefined {
  const row = tx.seek('history', probe)
  if (row === undefined || getU32(row.key, 0) !== getU32(probe, 0)) return undefined

  // Scan the row, and skip the entries that sort before the probe.
  const bytes = row.value
  const length = probe.length - SEGMENT_BYTES
  for (let at = 0; at < bytes.length; at = endOf(bytes, at)) {
    let same = 0
    while (same < length && bytes[at + same] === probe[SEGMENT_BYTES + same]) same++
    const isBeforeProbe =
      same < length && (bytes[at + same] as number) < (probe[SEGMENT_BYTES + same] as number)
    if (isBeforeProbe) continue
    return same < sharedBytes ? undefined : bytes.subarray(at, endOf(bytes, at))
  }
  return undefined
}

/** Returns the offset of the value length in the entry that starts at `at`. */
function lengthAt(bytes: Uint8Array, at: number): number {
  return at + taggedBytes(bytes, at) + BLOCK_BYTES
}

/** Returns the end offset of the entry that starts at `at`. */
function endOf(bytes: Uint8Array, at: number): number {
  const offset = lengthAt(bytes, at)
  return offset + 1 + (bytes[offset] as number)
}
