/**
 * Decodes positional JSON-RPC parameters. Each method lists its parameters, and hand-written decoders reject
 * the first invalid one with geth's message (`-32602 invalid argument N: …`).
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { fromHex, type Hex, toHex, utf8 } from '#base/lib/bytes.ts'
import { failed, UnsupportedInput } from '#ethereum/rpc/server/errors.ts'
import {
  cannotUnmarshal,
  decodeNumber,
  fixedBytes,
  fixedKey,
  goKind,
  invalidArgument,
  quantity,
} from './geth-hex.ts'
import { fieldNames, inside, listOf, objectOf, rootOf, structFields, typeMismatch } from './go-struct.ts'
import { rpcLimits } from '#ethereum/rpc/server/limits.ts'

/** The decoder of one positional parameter. */
export interface Param<T> {
  readonly read: (value: unknown, index: number) => T
  /** The value for an absent or null parameter. Without it, the parameter is required. */
  readonly absent?: { readonly value: T }
}
type Values<S extends readonly Param<unknown>[]> = { [K in keyof S]: S[K] extends Param<infer T> ? T : never }

/** Declares a parameter that must be present and not null. */
export function required<T>(read: Param<T>['read']): Param<T> {
  return { read }
}

/** Declares a parameter that defaults to `absent` if it is missing or null. */
export function optional<T>(read: Param<T>['read'], absent: T): Param<T> {
  return { read, absent: { value: absent } }
}

/**
 * Decodes `params` with one decoder per position and returns the values as a tuple.
 *
 * @throws RpcFailure if `params` is not an array, or an argument is missing, invalid or surplus
 */
export function readParams<const S extends readonly Param<unknown>[]>(
  params: unknown,
  ...shape: S
): Values<S> {
  if (params !== undefined && params !== null && !Array.isArray(params))
    throw failed('invalidParams', 'non-array args')

  const given = (params ?? []) as readonly unknown[]
  const values: unknown[] = []
  let unsupported: UnsupportedInput | undefined
  for (let index = 0; index < shape.length; index++) {
    const { read, absent } = shape[index] as Param<unknown>
    const value = given[index] ?? undefined
    if (value === undefined && absent === undefined)
      throw failed('invalidParams', `missing value for required argument ${index}`)

    try {
      values.push(value === undefined ? absent?.value : read(value, index))
    } catch (error) {
      if (!(error instanceof UnsupportedInput)) throw error
      // Throw this error last. It means that the input is valid but replicas cannot represent it, so the call
      // will be forwarded to a node. That must happen only if the other parameters are valid too.
      unsupported = error
    }
  }

  if (given.length > shape.length)
    throw failed('invalidParams', `too many arguments, want at most ${shape.length}`)
  if (unsupported !== undefined) throw unsupported
  return values as Values<S>
}

export type Tag = 'latest' | 'safe' | 'finalized' | 'earliest' | 'pending'

/** Selects a block by tag, number or hash (EIP-1898). */
export type BlockSelector =
  | { readonly kind: 'tag'; readonly tag: Tag }
  /**
   * A block number. If the request has one above 2^53-1, which no chain reaches, `number` is 2^53-1 and
   * `exact` has the requested number.
   */
  | { readonly kind: 'number'; readonly number: number; readonly exact?: bigint }
  | { readonly kind: 'hash'; readonly hash: BlockHash; readonly requireCanonical: boolean }
export type NumberSelector = Exclude<BlockSelector, { kind: 'hash' }>

const TAGS: readonly string[] = ['latest', 'safe', 'finalized', 'earliest', 'pending'] satisfies Tag[]
export const LATEST = { kind: 'tag', tag: 'latest' } as const satisfies NumberSelector
const INT64_MAX = 2n ** 63n - 1n
const HASH_CHARACTERS = 66

/** Decodes a 20-byte address (geth's `common.Address`). */
export function address(value: unknown, index: number): Uint8Array {
  return fixedBytes(value, 20, { index, type: 'common.Address' })
}

/** Decodes a 32-byte hash (geth's `common.Hash`) to bytes. */
export function hash32(value: unknown, index: number): Uint8Array {
  return fixedBytes(value, 32, { index, type: 'common.Hash' })
}

/** Validates a 32-byte hash and returns it as lower-case hex. */
export function blockHash(value: unknown, index: number): BlockHash {
  hash32(value, index)
  return (value as string).toLowerCase() as BlockHash
}

/** Decodes a JSON boolean. */
export function boolean(value: unknown, index: number): boolean {
  if (typeof value === 'boolean') return value
  throw cannotUnmarshal(goKind(value), { index, type: 'bool' })
}

/** Decodes a 64-bit hex quantity (geth's `hexutil.Uint`) to a number. Values above 2^53 lose precision. */
export function hexUint(value: unknown, index: number): number {
  return Number(quantity(value, 64, { index, type: 'hexutil.Uint' }))
}

/** Decodes a block tag or number (geth's `rpc.BlockNumber`). */
export function numberSelector(value: unknown, index: number): NumberSelector {
  return decodeTagOrNumber(value, index, 'block number larger than int64')
}

/** Decodes a block tag, number, hash or EIP-1898 object (geth's `rpc.BlockNumberOrHash`). */
export function blockSelector(value: unknown, index: number): BlockSelector {
  if (typeof value === 'object') return eip1898(value as Record<string, unknown>, index)
  if (typeof value !== 'string') throw cannotUnmarshal(goKind(value), { index, type: 'string' })
  if (!isAsLongAsHash(value)) return decodeTagOrNumber(value, index, 'blocknumber too high')

  // Check the hex here instead of in `blockHash`, because geth's messages do not name the type in this case.
  if (!/^0x/i.test(value)) throw invalidArgument(index, 'hex string without 0x prefix')
  if (!/^..[0-9a-f]*$/i.test(value)) throw invalidArgument(index, 'invalid hex string')
  return { kind: 'hash', hash: blockHash(value, index), requireCanonical: false }
}

/**
 * Reports whether the text has the length of a hash in UTF-8 bytes, which is how geth measures it. A UTF-16
 * code unit takes one to three bytes, so a text that is too long or too short for that is not even encoded.
 */
function isAsLongAsHash(text: string): boolean {
  const { length } = text
  return length <= HASH_CHARACTERS && 3 * length >= HASH_CHARACTERS && utf8(text).length === HASH_CHARACTERS
}

const EIP1898 = fieldNames('blockNumber', 'blockHash', 'requireCanonical')

function eip1898(value: Record<string, unknown>, index: number): BlockSelector {
  let number: NumberSelector | undefined
  let hash: BlockHash | undefined
  let requireCanonical = false

  try {
    if (Array.isArray(value)) throw cannotUnmarshal('array', { index, type: 'string' })
    for (const [name, given] of structFields(value, EIP1898)) {
      if (name === 'blockNumber') number = given === null ? undefined : numberSelector(given, index)
      else if (name === 'blockHash') hash = given === null ? undefined : blockHash(given, index)
      else if (given !== null) requireCanonical = boolean(given, index)
    }
  } catch {
    // After any error inside the object, geth tries to decode the whole object as a string, and reports that
    // error.
    throw cannotUnmarshal(goKind(value), { index, type: 'string' })
  }

  if (number !== undefined && hash !== undefined)
    throw invalidArgument(index, 'cannot specify both BlockHash and BlockNumber, choose one or the other')
  if (number !== undefined) return number
  if (hash !== undefined) return { kind: 'hash', hash, requireCanonical }
  throw invalidArgument(index, 'must specify either BlockHash or BlockNumber')
}

/**
 * Decodes a tag or number. geth works on the JSON text, so a value that is not a string gets the error of a
 * string without prefix.
 */
function decodeTagOrNumber(value: unknown, index: number, tooHigh: string): NumberSelector {
  const text = typeof value === 'string' ? value : JSON.stringify(value)
  if (TAGS.includes(text)) return { kind: 'tag', tag: text as Tag }

  const number = decodeNumber(text)
  if (typeof number === 'string') throw invalidArgument(index, number)
  if (number > INT64_MAX) throw invalidArgument(index, tooHigh)
  return number > MAX_SAFE
    ? { kind: 'number', number: Number(MAX_SAFE), exact: number }
    : { kind: 'number', number: Number(number) }
}
const MAX_SAFE = BigInt(Number.MAX_SAFE_INTEGER)

/** Decodes the storage keys of `eth_getStorageValues`, as pairs of an address and its keys. */
export function slotsByAddress(
  value: unknown,
  index: number,
): readonly (readonly [address: Uint8Array, keys: readonly Uint8Array[]])[] {
  const at = rootOf(index)
  return Object.entries(objectOf(value, at, 'map[common.Address][]common.Hash')).map(([name, given]) => [
    fixedKey(name, 'Address', index),
    listOf(given, inside(at, name), '[]common.Hash').map((key) => hash32(key, index)),
  ])
}

/** Rejects a call of `eth_getStorageValues` that has no storage keys, or too many. */
export function checkSlotCount(wanted: ReturnType<typeof slotsByAddress>): void {
  const slots = wanted.reduce((sum, [, keys]) => sum + keys.length, 0)
  if (slots > SLOTS_MAX) throw failed('clientLimit', `too many slots (max ${SLOTS_MAX})`)
  if (slots === 0) throw failed('invalidParams', 'empty request')
}
const SLOTS_MAX = rpcLimits.storageSlotsMax.value

/** Decodes a JSON string. */
export function string(value: unknown, index: number): string {
  if (typeof value === 'string') return value
  throw cannotUnmarshal(goKind(value), { index, type: 'string' })
}

/**
 * Decodes a storage key of up to 32 bytes of hex and left-pads it to 32 bytes. Call it after all parameters
 * are decoded, as geth does in `eth_getStorageAt`.
 *
 * @throws RpcFailure
 */
export function storageKey(text: string): Uint8Array {
  const digits = text.replace(/^0[xX]/, '')
  if (utf8(digits).length > 64)
    throw failed('invalidParams', `storage key too long (want at most 32 bytes): ${JSON.stringify(text)}`)
  if (!/^[0-9a-fA-F]*$/.test(digits))
    throw failed('invalidParams', `invalid hex in storage key: ${JSON.stringify(text)}`)
  return fromHex(`0x${digits.padStart(64, '0')}`)
}

/** A storage key of `eth_getProof`, and its spelling in the response. */
export interface ProofKey {
  readonly key: Uint8Array
  /** The key as 32 bytes of hex if the request had that many, and otherwise as a quantity. */
  readonly text: Hex
}

/**
 * Decodes an array of strings, such as the keys of `eth_getProof`. As in Go, null becomes the empty string.
 *
 * @param root the name of the array's Go type, if it has one
 */
export function strings(value: unknown, index: number, root?: string): readonly string[] {
  const at = rootOf(index, root)
  return listOf(value, at, '[]string').map((each, i) => {
    if (each === null || typeof each === 'string') return each ?? ''
    throw typeMismatch(goKind(each), inside(at, i), 'string')
  })
}

/**
 * Decodes the storage keys of `eth_getProof`, each as {@link storageKey} does.
 *
 * @throws RpcFailure if a key is invalid or there are too many
 */
export function proofKeys(texts: readonly string[]): readonly ProofKey[] {
  if (texts.length > PROOF_KEYS_MAX)
    throw failed(
      'invalidParams',
      `too many storage keys requested (max ${PROOF_KEYS_MAX}, got ${texts.length})`,
    )

  return texts.map((text) => {
    const key = storageKey(text)
    const isFullLength = text.replace(/^0[xX]/, '').length > 62
    return { key, text: isFullLength ? toHex(key) : quantityOf(key) }
  })
}
const PROOF_KEYS_MAX = rpcLimits.proofKeysMax.value

function quantityOf(word: Uint8Array): Hex {
  return `0x${BigInt(toHex(word)).toString(16)}`
}
