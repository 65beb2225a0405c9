/** Integers that may exceed 2^53, such as chain IDs, in a form that survives JSON. */

/** A number below 2^53, and a decimal string from there on. Each integer has one form, so `===` compares them. */
export type JsonInteger = number | string

/** Converts an integer without losing digits. `BigInt` converts it back. */
export function toJsonInteger(integer: bigint): JsonInteger {
  return Number.isSafeInteger(Number(integer)) ? Number(integer) : String(integer)
}

/** Parses the decimal text of an unsigned 64-bit integer, or returns undefined. */
export function parseUint64(text: string): bigint | undefined {
  return /^\d{1,20}$/.test(text) && BigInt(text) < 2n ** 64n ? BigInt(text) : undefined
}
