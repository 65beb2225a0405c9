/**
 * Locates RLP items by offset without decoding them. Nothing is validated, so the input must be canonical
 * RLP.
 */

/** Returns the offset at which the payload of the item at `at` starts. */
export function payloadFrom(rlp: Uint8Array, at: number): number {
  const prefix = rlp[at] as number
  if (prefix < 0x80) return at

  // The low six bits are the payload's length, or, above 55, give the number of length bytes that follow.
  const code = prefix & 0x3f
  return code > 55 ? at + 1 + code - 55 : at + 1
}

/** Returns the offset at which the item at `at` ends and the next one starts. */
export function payloadTo(rlp: Uint8Array, at: number): number {
  const from = payloadFrom(rlp, at)
  if (from === at) return at + 1 // a single byte
  if (from === at + 1) return from + ((rlp[at] as number) & 0x3f) // a short item

  let length = 0
  for (let i = at + 1; i < from; i++) length = length * 256 + (rlp[i] as number)
  return from + length
}
