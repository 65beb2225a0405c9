/**
 * Row layouts of state and trie history, which is stored as one sorted run (runs.ts) per segment of blocks.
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
/** Reused for each row. */
const packed = new Uint8Array(PART_BYTES)

export const STATE_HISTORY: RunLayout<Uint8Array> = {
  table: 'history',
  compare: compareBytes,
  probe: (run, entry) => concatBytes(run, entry.subarray(0, lengthAt(entry, 0))),
  unpack(row) {
    const bytes = row.value.slice()
    const entries: Uint8Array[] = []
    for (let at = 0; at < bytes.length; ) entries.push(bytes.subarray(at, (at = endOf(bytes, at))))
    return entries
  },
  pack(tx, run, entries) {
    const rows = inRows(entries)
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

function inRows(entries: readonly Uint8Array[]): Uint8Array[][] {
  const rows: Uint8Array[][] = []
  let row: Uint8Array[] = []
  let capacity = 0
  for (const entry of entries) {
    if (entry.length > capacity) {
      rows.push((row = []))
      capacity = PART_BYTES
    }
    row.push(entry)
    capacity -= entry.length
  }
  return rows
}

/** Trie history has one row per entry: `segment 4 ‖ position ‖ block 4` → reference. */
export const TRIE_HISTORY: RunLayout<Row> = {
  table: 'trieHistory',
  compare: (a, b) => compareBytes(a.key, b.key),
  probe: (run, { key }) => concatBytes(run, key),
  unpack: ({ key, value }) => [{ key: key.slice(SEGMENT_BYTES), value: value.slice() }],
  pack(tx, run, entries) {
    for (const { key, value } of entries) tx.put('trieHistory', concatBytes(run, key), value)
  },
}

const CHUNK_BYTES = 8_192

/** Collects new entries. They share arrays, because V8 allocates each array over 64 bytes outside its heap. */
export class HistoryEntries {
  readonly all: Uint8Array[] = []
  #chunk = new Uint8Array(0)
  #used = 0

  add(tagged: Uint8Array, block: number, before: Uint8Array): void {
    const valueAt = tagged.length + BLOCK_BYTES + 1
    if (this.#used + valueAt + before.length > this.#chunk.length) {
      this.#chunk = new Uint8Array(CHUNK_BYTES)
      this.#used = 0
    }
    const entry = this.#chunk.subarray(this.#used, (this.#used += valueAt + before.length))
    entry.set(tagged)
    putU32(entry, tagged.length, block)
    entry[valueAt - 1] = before.length
    entry.set(before, valueAt)
    this.all.push(entry)
  }
}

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
  const bytes = row.value
  const length = probe.length - SEGMENT_BYTES
  for (let at = 0; at < bytes.length; at = endOf(bytes, at)) {
    let same = 0
    while (same < length && bytes[at + same] === probe[SEGMENT_BYTES + same]) same++
    if (same < length && (bytes[at + same] as number) < (probe[SEGMENT_BYTES + same] as number)) continue
    return same < sharedBytes ? undefined : bytes.subarray(at, endOf(bytes, at))
  }
  return undefined
}

/** Returns the offset of the value length in the entry that starts at `at`. */
function lengthAt(bytes: Uint8Array, at: number): number {
  return at + taggedBytes(bytes, at) + BLOCK_BYTES
}

function endOf(bytes: Uint8Array, at: number): number {
  const offset = lengthAt(bytes, at)
  return offset + 1 + (bytes[offset] as number)
}
