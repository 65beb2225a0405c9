/**
 * Paths in a trie: keys as nibbles (two per byte), and the hex-prefix encoding of a partial path (Yellow
 * Paper appendix C).
 */

/** Returns the nibble of `key` at `index`. The high nibble of each byte comes first. */
export function nibbleAt(key: Uint8Array, index: number): number {
  const byte = key[index >> 1] as number
  return index & 1 ? byte & 15 : byte >> 4
}

/** Overwrites the nibble at `index` of a packed key. */
export function setNibble(key: Uint8Array, index: number, nibble: number): void {
  const byte = key[index >> 1] as number
  key[index >> 1] = index & 1 ? (byte & 0xf0) | nibble : (byte & 15) | (nibble << 4)
}

/** Unpacks the nibbles of a key from `from` up to, but excluding, `to` into one nibble per byte. */
export function nibblesOf(key: Uint8Array, from = 0, to = 2 * key.length): Uint8Array {
  const out = new Uint8Array(to - from)
  for (let i = from; i < to; i++) out[i - from] = nibbleAt(key, i)
  return out
}

/**
 * Returns the number of leading nibbles that two keys share. The first `from` nibbles must be known to be
 * equal.
 */
export function sharedNibbles(a: Uint8Array, b: Uint8Array, from: number): number {
  let i = from >> 1
  while (i < a.length && a[i] === b[i]) i++
  if (i === a.length) return 2 * i
  return (a[i] as number) >> 4 === (b[i] as number) >> 4 ? 2 * i + 1 : 2 * i
}

/**
 * Encodes a path in hex-prefix (compact) form.
 *
 * @param nibbles one per byte; those before `from` are skipped
 */
export function hexPrefix(nibbles: Uint8Array, isLeaf: boolean, from = 0): Uint8Array {
  const odd = (nibbles.length - from) % 2
  const out = new Uint8Array(1 + ((nibbles.length - from) >> 1))
  out[0] = ((isLeaf ? 2 : 0) + odd) * 16 + (odd === 1 ? (nibbles[from] as number) : 0)

  for (let i = from + odd, at = 1; i < nibbles.length; i += 2) {
    out[at++] = (nibbles[i] as number) * 16 + (nibbles[i + 1] as number)
  }
  return out
}
