/**
 * The index of the synced state, the copy of the full state that state sync downloads. That copy is stored in
 * *packs*, numbered rows of consecutive accounts and slots. The index finds a key's pack without reading any
 * pack.
 *
 * An index row covers up to 32 consecutive packs and is stored under the last key of the last one. It has a
 * *separator* between each two packs: the shortest prefix of a pack's first key that sorts after the previous
 * pack (Bayer and Unterauer 1977). A separator omits the bytes that it shares with the previous one. With
 * sizes in bytes:
 *
 *   row = number of its first pack u32 ‖ for each further pack: shared 1 ‖ length 1 ‖ rest of the separator
 */
import { type ReadTx, INLINE_VALUE_BYTES_MAX, type WriteTx } from '#base/io/storage/key-value.ts'
import { getU32, u32 } from '#store/codec/bytes.ts'
import { HASH_BYTES } from './entries.ts'
import { sharedBytes } from '#store/chunks/page.ts'

/** The table of the index. */
const INDEX = 'hashes'
/** The maximum number of packs that one index row covers. */
const PACKS_MAX = 32
const SEPARATOR_BYTES_MAX = 2 + 2 * HASH_BYTES

/** The first and last key of a pack. */
export interface PackKeys {
  readonly first: Uint8Array
  readonly last: Uint8Array
}

/**
 * Appends packs to the index. They must sort after all packs that are already indexed.
 *
 * @param from the number of the first of these packs
 */
export function indexPacks(tx: WriteTx, from: number, packs: readonly PackKeys[]): void {
  let row = [...u32(from)]
  let previous: Uint8Array = new Uint8Array(0)

  for (const [i, { last }] of packs.entries()) {
    const next = packs[i + 1]?.first
    const isFull = (i + 1) % PACKS_MAX === 0 || row.length + SEPARATOR_BYTES_MAX > INLINE_VALUE_BYTES_MAX
    if (next === undefined || isFull) {
      tx.append(INDEX, last, Uint8Array.from(row))
      row = [...u32(from + i + 1)]
      previous = new Uint8Array(0)
      continue
    }

    const separator = next.subarray(0, sharedBytes(last, next) + 1)
    const shared = sharedBytes(previous, separator)
    row.push(shared, separator.length - shared, ...separator.subarray(shared))
    previous = separator
  }
}

/** Returns the number of the only pack that can hold `key`, or undefined if all packs sort below it. */
export function packNumber(tx: ReadTx, key: Uint8Array): number | undefined {
  const row = tx.seek(INDEX, key)?.value
  if (row === undefined) return undefined

  // Count the separators that do not sort after the key. Invariant: the previous separator is one of them, and shares
  // `matched` bytes with the key.
  let number = getU32(row, 0)
  for (let at = 4, matched = 0; at < row.length; number++) {
    const shared = row[at] as number
    const end = at + 2 + (row[at + 1] as number)

    // A separator that differs from the previous one within the matched bytes sorts after the key. One that
    // differs only after byte `matched` sorts before the key, as the previous one does.
    if (shared < matched) break
    if (shared === matched) {
      for (at += 2; at < end && row[at] === key[matched]; at++) matched++
      if (at < end && (row[at] as number) > (key[matched] ?? -1)) break
    }
    at = end
  }

  return number
}
