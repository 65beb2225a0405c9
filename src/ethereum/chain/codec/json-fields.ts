/**
 * Validating parsers for JSON-RPC values such as quantities and hex data. In each parser, `what` names the
 * field for the error message.
 */
import { type Hex, tryFromHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'

export type JsonObject = Readonly<Record<string, unknown>>

/**
 * Checks that a value is a JSON object and returns it.
 *
 * @throws Fault chain/malformed
 */
export function jsonObject(value: unknown, what: string): JsonObject {
  if (typeof value !== 'object' || value === null || Array.isArray(value))
    throw malformed(what, value, 'an object')
  return value as JsonObject
}

/** Renames keys to their spelling in `known`. geth ignores the case of keys in its files. */
export function withKeysOf(known: readonly string[], value: unknown, what: string): JsonObject {
  const byLowerCase = new Map(known.map((key) => [foldKey(key), key]))
  return Object.fromEntries(
    Object.entries(jsonObject(value, what)).map(([key, field]) => [
      byLowerCase.get(foldKey(key)) ?? key,
      field,
    ]),
  )
}

/**
 * Converts a key to lower case as Go's JSON decoder does, which also treats the long s (U+017F) as an `s`.
 */
export function foldKey(key: string): string {
  return key.toLowerCase().replaceAll('ſ', 's')
}

/**
 * Checks that a value is an array and returns it.
 *
 * @throws Fault chain/malformed
 */
export function jsonList(value: unknown, what: string): readonly unknown[] {
  if (!Array.isArray(value)) throw malformed(what, value, 'a list')
  return value
}

const WORD_MAX = 2n ** 256n - 1n

/**
 * Parses a hex quantity of at most 256 bits. Decimal numbers and decimal strings are accepted too, because
 * genesis files and chain configs contain them.
 *
 * @throws Fault chain/malformed
 */
export function jsonBigint(value: unknown, what: string): bigint {
  const quantity = quantityOf(value)
  if (quantity === undefined || quantity < 0n || quantity > WORD_MAX)
    throw malformed(what, value, 'a quantity')
  return quantity
}

function quantityOf(value: unknown): bigint | undefined {
  if (typeof value === 'bigint') return value
  if (typeof value === 'number') return Number.isSafeInteger(value) ? BigInt(value) : undefined
  // The pattern bounds the length before parsing, because parsing takes more than linear time.
  if (typeof value === 'string' && /^(0x[0-9a-fA-F]{1,64}|\d{1,78})$/.test(value)) return BigInt(value)
  return undefined
}

/**
 * Parses a quantity below 2^53 as a number.
 *
 * @throws Fault chain/malformed
 */
export function jsonNumber(value: unknown, what: string): number {
  const number = jsonBigint(value, what)
  if (number > BigInt(Number.MAX_SAFE_INTEGER)) throw malformed(what, value, 'a quantity below 2^53')
  return Number(number)
}

/**
 * Parses 0x-prefixed hex data of any length.
 *
 * @throws Fault chain/malformed
 */
export function jsonBytes(value: unknown, what: string): Uint8Array {
  const bytes = typeof value === 'string' ? tryFromHex(value) : undefined
  if (bytes === undefined) throw malformed(what, value, '0x and pairs of hex digits')
  return bytes
}

/**
 * Parses 0x-prefixed hex data of exactly `length` bytes.
 *
 * @throws Fault chain/malformed
 */
export function jsonFixed(value: unknown, length: number, what: string): Uint8Array {
  const bytes = jsonBytes(value, what)
  if (bytes.length !== length) throw malformed(what, value, `${length} bytes of hex`)
  return bytes
}

/**
 * Validates a 32-byte hash and returns it as lower-case hex.
 *
 * @throws Fault chain/malformed
 */
export function jsonHash(value: unknown, what: string): Hex {
  jsonFixed(value, 32, what)
  return (value as string).toLowerCase() as Hex
}

function malformed(what: string, value: unknown, want: string): Fault {
  const withDigits = (_: string, part: unknown): unknown => (typeof part === 'bigint' ? `${part}` : part)
  const shown = typeof value === 'bigint' ? `${value}` : (JSON.stringify(value, withDigits) ?? 'missing')
  return new Fault('chain/malformed', `${what} must be ${want}, but it is ${shown.slice(0, 80)}`, {
    field: what,
  })
}
