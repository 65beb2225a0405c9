/**
 * Multi-part values: splits a value of any size into rows of at most 1.9 KB, because LMDB's multi-page values
 * fragment the free list and slow down every commit. Keys are `prefix ‖ part 2`. All rows but the last are
 * full, so a shorter row ends the value. The last row may be empty.
 */
import { assert, assertStored } from '#base/lib/assert.ts'
import { concatBytes, shortLived, shortLivedCopy } from '#base/lib/bytes.ts'
import type { ReadTx, Table, WriteTx } from '#base/io/storage/key-value.ts'
import { u32 } from './codec/bytes.ts'

/** The size of a full row. It is 59 hashes of 32 bytes, so that no hash in a list crosses two rows. */
export const PART_BYTES = 1_888
const PARTS_MAX = 0x1_0000

type Reads = Pick<ReadTx, 'get'>

/** Writes a value under a new prefix. */
export function putParts(
  tx: Pick<WriteTx, 'put'>,
  table: Table,
  prefix: Uint8Array,
  bytes: Uint8Array,
): void {
  const count = countParts(bytes)
  for (let part = 0; part < count; part++) {
    tx.put(table, partKey(prefix, part), bytes.subarray(part * PART_BYTES, (part + 1) * PART_BYTES))
  }
}

/**
 * Writes a value like {@link putParts}, unless it exists. The prefix must determine the value, as a code hash
 * does.
 */
export function insertParts(
  tx: { insert(table: Table, key: Uint8Array, value: Uint8Array): unknown },
  table: Table,
  prefix: Uint8Array,
  bytes: Uint8Array,
): void {
  const put: WriteTx['put'] = (name, key, value) => void tx.insert(name, key, value)
  putParts({ put }, table, prefix, bytes)
}

/**
 * Writes a value like {@link putParts}, but faster if its rows sort after all others, as a new block's
 * usually do.
 */
export function appendParts(
  tx: Pick<WriteTx, 'append'>,
  table: Table,
  prefix: Uint8Array,
  bytes: Uint8Array,
): void {
  const count = countParts(bytes)
  if (count === 1) return tx.append(table, partKey(prefix, 0), bytes)
  for (let part = 0; part < count; part++) {
    tx.append(table, partKey(prefix, part), bytes.subarray(part * PART_BYTES, (part + 1) * PART_BYTES))
  }
}

/** Writes a multi-part value under `prefix`, and removes any leftover parts of the previous value. */
export function replaceParts(tx: WriteTx, table: Table, prefix: Uint8Array, bytes: Uint8Array): void {
  removePartsFrom(tx, table, prefix, countParts(bytes))
  putParts(tx, table, prefix, bytes)
}

/** Reads a copy of the multi-part value under `prefix`, or returns undefined if there is none. */
export function getParts(tx: Reads, table: Table, prefix: Uint8Array): Uint8Array | undefined {
  const rows: Uint8Array[] = []
  const key = partKey(prefix, 0)

  for (let part = 0; part < PARTS_MAX; part++) {
    key[prefix.length] = part >>> 8
    key[prefix.length + 1] = part
    const row = tx.get(table, key)
    if (row === undefined) {
      assertStored(part === 0, 'all parts of a value must be stored')
      return undefined
    }

    if (part === 0 && row.length < PART_BYTES) return row.slice()
    rows.push(shortLivedCopy(row))
    if (row.length < PART_BYTES) break
  }
  return concatBytes(...rows)
}

/** Reads a short-lived copy of the bytes `[from, to)` of a value. The range must lie within the value. */
export function getRange(
  tx: Reads,
  table: Table,
  prefix: Uint8Array,
  { from, to }: { readonly from: number; readonly to: number },
): Uint8Array {
  const out = shortLived(to - from)
  for (let at = from; at < to;) {
    const offset = at % PART_BYTES
    const piece = tx
      .get(table, partKey(prefix, (at - offset) / PART_BYTES))
      ?.subarray(offset, offset + to - at)
    assert(piece !== undefined && piece.length > 0, 'a range must lie within its value')
    out.set(piece, at - from)
    at += piece.length
  }
  return out
}

export function removeParts(tx: WriteTx, table: Table, prefix: Uint8Array): void {
  removePartsFrom(tx, table, prefix, 0)
}

function countParts(bytes: Uint8Array): number {
  const count = Math.floor(bytes.length / PART_BYTES) + 1
  assert(count <= PARTS_MAX, 'a value must have at most 65,536 parts')
  return count
}

/** Removes the parts from number `first` on, up to the first one that does not exist. */
function removePartsFrom(tx: WriteTx, table: Table, prefix: Uint8Array, first: number): void {
  let part = first
  while (tx.remove(table, partKey(prefix, part))) part++
}

/** Returns the key of one part: `prefix ‖ part 2`. */
export function partKey(prefix: Uint8Array, part: number): Uint8Array {
  // If the part number exceeds two bytes, append it to the highest two-byte key, which keeps the order. Only
  // the list of changed keys of a block that clears millions of slots has so many rows.
  if (part >= PARTS_MAX) return concatBytes(partKey(prefix, PARTS_MAX - 1), u32(part))

  const key = new Uint8Array(prefix.length + 2)
  key.set(prefix)
  key[prefix.length] = part >>> 8
  key[prefix.length + 1] = part
  return key
}
