/**
 * Encodes and searches the pages of a snapshot chunk. A page is a few kilobytes of sorted rows with
 * prefix-compressed keys, as in LevelDB: each key omits the bytes that it shares with the previous key.
 *
 *   row = shared 1 ‖ length of the rest 1 ‖ rest of the key ‖ length of the value (LEB128) ‖ value
 *
 * `shared` is the number of omitted bytes. The numbers in the layout are sizes in bytes.
 */
import type { Row } from '#base/io/storage/key-value.ts'
import { ByteWriter } from '#store/codec/bytes.ts'

/** Appends sorted rows to `out` as one page, and returns `out`. */
export function encodePage(rows: readonly Row[], out = new ByteWriter()): ByteWriter {
  let before: Uint8Array = new Uint8Array(0)
  for (const { key, value } of rows) {
    const shared = sharedBytes(before, key)
    out.u8(shared)
    out.u8(key.length - shared)
    for (let i = shared; i < key.length; i++) out.u8(key[i] as number)

    out.varint(value.length)
    out.raw(value)

    before = key
  }
  return out
}

/** Decodes a page and appends its rows to `rows`. The values are views of the page. */
export function decodePage(page: Uint8Array, rows: Row[] = []): Row[] {
  let before = new Uint8Array(0)
  for (let at = 0; at < page.length; at = endOfValue(page, at)) {
    const shared = page[at++] as number
    const key = new Uint8Array(shared + (page[at++] as number))
    for (let i = 0; i < key.length; i++) key[i] = (i < shared ? before[i] : page[at++]) as number

    rows.push({ key, value: valueAt(page, at) })
    before = key
  }
  return rows
}

/**
 * Returns a view of the value of `key`. With `orNext`, a key that is not in the page yields the value of the
 * next greater key.
 */
export function findInPage(
  page: Uint8Array,
  key: Uint8Array,
  wanted: 'exact' | 'orNext',
): Uint8Array | undefined {
  // Invariant: the previous row sorts before the key, and shares `matched` bytes with it.
  for (let at = 0, matched = 0; at < page.length;) {
    const shared = page[at] as number
    const end = at + 2 + (page[at + 1] as number)

    // A row that differs from the previous one within the matched bytes sorts after the key. One that differs
    // only after byte `matched` sorts before the key, as the previous one does.
    let isAbove = shared < matched
    if (shared === matched) {
      for (at += 2; at < end && page[at] === key[matched]; at++) matched++
      if (at === end && matched === key.length) return valueAt(page, end)
      isAbove = at < end && (page[at] as number) > (key[matched] ?? -1)
    }

    if (isAbove) return wanted === 'exact' ? undefined : valueAt(page, end)
    at = endOfValue(page, end)
  }
  return undefined
}

/** The key of the row that `findRowInPage` has reached. A key's length is stored in two parts of one byte each. */
const reached = new Uint8Array(2 * 255)

/** Returns the first row at or after `key`. Its key is valid until the next call, and its value is a view. */
export function findRowInPage(page: Uint8Array, key: Uint8Array): Row | undefined {
  // Invariant: the previous row sorts before the key, and shares `matched` bytes with it.
  for (let at = 0, matched = 0; at < page.length; at = endOfValue(page, at)) {
    const shared = page[at++] as number
    const length = shared + (page[at++] as number)
    for (let i = shared; i < length; i++) reached[i] = page[at++] as number
    if (shared > matched) continue

    matched = shared
    while (matched < length && reached[matched] === key[matched]) matched++
    const isBelow =
      matched < key.length && (matched === length || (reached[matched] as number) < (key[matched] as number))
    if (!isBelow) return { key: reached.subarray(0, length), value: valueAt(page, at) }
  }
  return undefined
}

/** Returns the length of the common prefix of `a` and `b`. */
export function sharedBytes(a: Uint8Array, b: Uint8Array): number {
  let count = 0
  while (count < a.length && a[count] === b[count]) count++
  return count
}

/** Returns a view of the value whose LEB128 length starts at `lengthAt`. */
function valueAt(page: Uint8Array, lengthAt: number): Uint8Array {
  let lastLengthByteAt = lengthAt
  while ((page[lastLengthByteAt] as number) >= 0x80) lastLengthByteAt++
  return page.subarray(lastLengthByteAt + 1, endOfValue(page, lengthAt))
}

/** Returns the offset after the value whose LEB128 length starts at `lengthAt`. */
function endOfValue(page: Uint8Array, lengthAt: number): number {
  for (let at = lengthAt, length = 0, weight = 1; ; weight *= 0x80) {
    const byte = page[at++] ?? 0
    length += (byte & 0x7f) * weight
    if (byte < 0x80) return at + length
  }
}
