/**
 * Hashes the terms of the log index. A *term* is a position in a log (the address or a topic) together with
 * the bytes at that position. A term's hash has 48 bits, of which the index stores 30. A collision costs the
 * read of a log that does not match, but never causes a wrong result.
 */

/** The position of a log's address. Topics have positions 1 to 4. */
export const ADDRESS = 0

/**
 * Hashes the term `bytes[from, to)`, whose length must be a multiple of four. It uses two multiplicative
 * lanes as in MurmurHash3, because keccak would cost as much as writing the rows of the index.
 */
export function termHash(position: number, bytes: Uint8Array, from = 0, to = bytes.length): number {
  let a = (position + 1) * 0x9e3779b1
  let b = ~a

  for (let i = from; i < to; i += 4) {
    const word =
      ((bytes[i] as number) << 24) |
      ((bytes[i + 1] as number) << 16) |
      ((bytes[i + 2] as number) << 8) |
      (bytes[i + 3] as number)
    a = Math.imul(a ^ word, 0x85ebca6b)
    a ^= a >>> 15
    b = Math.imul(b ^ (b >>> 13) ^ word, 0xc2b2ae35)
  }

  return finish(a) * 0x1_0000 + (finish(b ^ a) & 0xffff)
}

/** Mixes the bits of a 32-bit lane, like the finalizer of MurmurHash3. */
function finish(x: number): number {
  let n = x ^ (x >>> 16)
  n = Math.imul(n, 0x85ebca6b)
  n = Math.imul(n ^ (n >>> 13), 0xc2b2ae35)
  return (n ^ (n >>> 16)) >>> 0
}
