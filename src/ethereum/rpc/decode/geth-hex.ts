/**
 * Decodes hex parameters as geth's `hexutil` does, with the same error messages, because client libraries'
 * tests and web searches depend on them. As in geth, `0X` is also a valid prefix, and an empty string is the
 * quantity 0 or no bytes.
 */
import { tryFromHex, utf8 } from '#base/lib/bytes.ts'
import { failed, type RpcFailure } from '#ethereum/rpc/server/errors.ts'

/** The Go destination of a decoded value, for error messages: the parameter index and geth's type. */
export interface DecodeTarget {
  readonly index: number
  readonly type: string
}

/** Creates geth's -32602 error `invalid argument <index>: <why>`. */
export function invalidArgument(index: number, reason: string): RpcFailure {
  return failed('invalidParams', `invalid argument ${index}: ${reason}`)
}

/**
 * Creates Go's `cannot unmarshal` error for a whole parameter, or for a type that decodes itself. Neither names
 * a field.
 */
export function cannotUnmarshal(what: string, { index, type }: DecodeTarget): RpcFailure {
  return invalidArgument(index, `json: cannot unmarshal ${what} into Go value of type ${type}`)
}

/** Returns Go's name for the kind of a JSON value, as used in error messages. */
export function goKind(value: unknown): string {
  if (Array.isArray(value)) return 'array'
  if (typeof value === 'boolean') return 'bool'
  return typeof value
}

/** Decodes hex of exactly `length` bytes, such as an address or hash. */
export function fixedBytes(value: unknown, length: number, into: DecodeTarget): Uint8Array {
  if (typeof value !== 'string') throw cannotUnmarshal('non-string', into)
  const text = withLowerCasePrefix(value)
  if (text.length === 2 + 2 * length) {
    const bytes = tryFromHex(text)
    if (bytes !== undefined) return bytes
  }

  // The value is invalid. Find the error that geth would report first.
  const size = jsonLength(text)
  if (value !== '' && !text.startsWith('0x')) throw cannotUnmarshal('hex string without 0x prefix', into)
  if (size % 2 !== 0) throw cannotUnmarshal('hex string of odd length', into)
  const digits = Math.max(size - 2, 0)
  if (digits !== 2 * length)
    throw invalidArgument(into.index, `hex string has length ${digits}, want ${2 * length} for ${into.type}`)
  throw cannotUnmarshal('invalid hex string', into)
}

/**
 * Decodes the key of a map from addresses or hashes, as `hexutil.UnmarshalFixedText` does. Its errors are worded
 * differently from those of a value.
 *
 * @throws RpcFailure
 */
export function fixedKey(key: string, type: keyof typeof KEY_BYTES, index: number): Uint8Array {
  const length = KEY_BYTES[type]
  const text = withLowerCasePrefix(key)
  const bytes = text.length === 2 + 2 * length ? tryFromHex(text) : undefined
  if (bytes !== undefined) return bytes

  if (key !== '' && !text.startsWith('0x')) throw invalidArgument(index, 'hex string without 0x prefix')
  const digits = Math.max(utf8(text).length - 2, 0)
  if (digits % 2 !== 0) throw invalidArgument(index, 'hex string of odd length')
  if (digits === 2 * length) throw invalidArgument(index, SYNTAX)
  throw invalidArgument(index, `hex string has length ${digits}, want ${2 * length} for ${type}`)
}
const KEY_BYTES = { Address: 20, Hash: 32 } as const

/**
 * Decodes hex bytes of any length, as `hexutil.Bytes` does.
 *
 * @param allocate provides the array for the result
 * @throws RpcFailure
 */
export function anyBytes(
  value: unknown,
  into: DecodeTarget,
  allocate?: (length: number) => Uint8Array,
): Uint8Array {
  if (typeof value !== 'string') throw cannotUnmarshal('non-string', into)
  if (value === '') return new Uint8Array(0)

  const text = withLowerCasePrefix(value)
  const bytes = tryFromHex(text, allocate)
  if (bytes !== undefined) return bytes

  if (!text.startsWith('0x')) throw cannotUnmarshal('hex string without 0x prefix', into)
  throw cannotUnmarshal(jsonLength(text) % 2 !== 0 ? 'hex string of odd length' : 'invalid hex string', into)
}

/**
 * Decodes a hex quantity of at most `bits` bits, as `hexutil.Big` and `hexutil.Uint64` do.
 *
 * @throws RpcFailure
 */
export function quantity(value: unknown, bits: number, into: DecodeTarget): bigint {
  const read = tryQuantity(value, bits)
  if (typeof read === 'string') throw cannotUnmarshal(read, into)
  return read
}

/** Decodes a value as {@link quantity} does, but returns Go's description of an invalid one. */
export function tryQuantity(value: unknown, bits: number): bigint | string {
  if (typeof value !== 'string') return 'non-string'
  return value === '' ? 0n : readNumber(value, bits)
}

/**
 * Decodes a 64-bit quantity as hexutil.DecodeUint64 does, and returns the error message for invalid input.
 * geth reads from left to right, so text that is too long gets the syntax error if one of its first 17 digits
 * is invalid.
 */
export function decodeNumber(text: string): bigint | string {
  if (text === '') return 'empty hex string'
  const read = readNumber(text, 64)
  if (read !== TOO_LARGE) return read
  return /^[0-9a-fA-F]{17}/.test(text.slice(2)) ? TOO_LARGE : SYNTAX
}
const TOO_LARGE = 'hex number > 64 bits'
const SYNTAX = 'invalid hex string'

/** Like hexutil.Decode. Returns the error message for invalid input. */
export function decodeBytes(text: string): Uint8Array | string {
  if (text === '') return 'empty hex string'
  const hex = withLowerCasePrefix(text)
  if (!hex.startsWith('0x')) return 'hex string without 0x prefix'
  if (!/^0x[0-9a-fA-F]*$/.test(hex)) return 'invalid hex string'
  return tryFromHex(hex) ?? 'hex string of odd length'
}

function readNumber(text: string, bits: number): bigint | string {
  const hex = withLowerCasePrefix(text)
  if (!hex.startsWith('0x')) return 'hex string without 0x prefix'
  if (hex.length === 2) return 'hex string "0x"'
  if (hex.length > 3 && hex[2] === '0') return 'hex number with leading zero digits'

  // Check the length before parsing, because parsing a million digits would be slow.
  if (jsonLength(hex) > 2 + bits / 4) return `hex number > ${bits} bits`
  return /^0x[0-9a-fA-F]+$/.test(hex) ? BigInt(hex) : SYNTAX
}

/**
 * Returns a string's length as geth reports it: the bytes between the quotes, including escapes. The original
 * JSON text is not available here, so the usual escapes are assumed.
 */
function jsonLength(text: string): number {
  return PLAIN.test(text) ? text.length : utf8(JSON.stringify(text)).length - 2
}
/** Matches printable ASCII that needs no escape in JSON. */
const PLAIN = /^[ !#-[\]-~]*$/

function withLowerCasePrefix(text: string): string {
  return text.startsWith('0X') ? `0x${text.slice(2)}` : text
}
