/**
 * A list of byte strings in one array. Sending it to another thread copies two buffers, whereas a list of arrays
 * costs an allocation for each item on both sides.
 */

export interface ByteList {
  /** The items, one after another. */
  readonly bytes: Uint8Array
  readonly lengths: Uint32Array
}

/** Copies items into a list. */
export function toByteList(items: readonly Uint8Array[]): ByteList {
  return { bytes: concatAll(items), lengths: new Uint32Array(items.map(({ length }) => length)) }
}

/** Returns the items of a list, as views of its bytes. */
export function itemsOf({ bytes, lengths }: ByteList): Uint8Array[] {
  const items: Uint8Array[] = []
  let at = 0
  for (const length of lengths) {
    items.push(bytes.subarray(at, at + length))
    at += length
  }
  return items
}

/** Copies the items from index `from` up to `to` into a new list. */
export function sliceList({ bytes, lengths }: ByteList, from: number, to: number): ByteList {
  const start = sum(lengths.subarray(0, from))
  const kept = lengths.slice(from, to)
  return { bytes: bytes.slice(start, start + sum(kept)), lengths: kept }
}

/** Copies the items of several lists into one. */
export function concatLists(lists: readonly ByteList[]): ByteList {
  return {
    bytes: concatAll(lists.map(({ bytes }) => bytes)),
    lengths: new Uint32Array(lists.flatMap(({ lengths }) => [...lengths])),
  }
}

/** Concatenates arrays like `concatBytes`, but also more of them than a call can have arguments. */
export function concatAll(parts: readonly Uint8Array[]): Uint8Array {
  const all = new Uint8Array(parts.reduce((total, { length }) => total + length, 0))
  let at = 0
  for (const part of parts) {
    all.set(part, at)
    at += part.length
  }
  return all
}

function sum(lengths: Uint32Array): number {
  let total = 0
  for (let i = 0; i < lengths.length; i++) total += lengths[i] as number
  return total
}
