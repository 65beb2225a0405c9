/**
 * Converts between RLP items and typed values. Integers are big-endian without leading zeros, and zero is
 * empty. In each decoder, `what` names the field for the error message.
 */
import { bigintFrom, fromHex, toHex, trimZeros, tryFromHex, bigintTo } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { RlpItem } from './rlp.ts'

/**
 * Checks that an item is a byte string and returns it.
 *
 * @throws Fault chain/malformed
 */
export function rlpBytes(item: RlpItem | undefined, what: string): Uint8Array {
  if (!(item instanceof Uint8Array)) throw malformed(what, 'must be bytes')
  return item
}

/**
 * Checks that an item is a byte string of exactly `length` bytes and returns it.
 *
 * @throws Fault chain/malformed
 */
export function rlpFixed(item: RlpItem | undefined, length: number, what: string): Uint8Array {
  const bytes = rlpBytes(item, what)
  if (bytes.length !== length) throw malformed(what, `must be ${length} bytes, not ${bytes.length}`)
  return bytes
}

/**
 * Checks that an item is a list and returns it.
 *
 * @throws Fault chain/malformed
 */
export function rlpList(item: RlpItem | undefined, what: string): readonly RlpItem[] {
  if (item === undefined || item instanceof Uint8Array) throw malformed(what, 'must be a list')
  return item
}

/**
 * Decodes an unsigned integer of at most `bytesMax` bytes.
 *
 * @throws Fault chain/malformed if it is longer or has leading zeros
 */
export function rlpBigint(item: RlpItem | undefined, what: string, bytesMax = 32): bigint {
  const bytes = rlpBytes(item, what)
  if (bytes.length > bytesMax) throw malformed(what, `must be at most ${bytesMax} bytes`)
  if (bytes[0] === 0) throw malformed(what, 'has leading zeros')
  return bigintFrom(bytes)
}

/**
 * Decodes an unsigned integer below 2^53 as a number.
 *
 * @throws Fault chain/malformed
 */
export function rlpNumber(item: RlpItem | undefined, what: string): number {
  const value = rlpBigint(item, what, 8)
  if (value > BigInt(Number.MAX_SAFE_INTEGER)) throw malformed(what, 'is over 2^53')
  return Number(value)
}

const ZERO = new Uint8Array(0)

/** Converts an unsigned integer to an RLP item: big-endian without leading zeros, and empty for zero. */
export function rlpOf(value: bigint | number): Uint8Array {
  if (value === 0n || value === 0) return ZERO

  const small = Number(value)
  if (!Number.isSafeInteger(small) || small < 0) return trimZeros(bigintTo(BigInt(value), 32))

  // Fast path: most integers are small, and converting through hex is slow.
  let length = 0
  for (let end = 1; end <= small; end *= 256) length++

  const bytes = new Uint8Array(length)
  for (let left = small; length > 0; left = Math.floor(left / 256)) bytes[--length] = left % 256
  return bytes
}

/**
 * Converts a JSON-RPC quantity or hex data to its RLP item, without knowing which it is: a quantity has no leading
 * zeros, so only `0x0` needs to be told apart. Returns undefined for any other value.
 */
export function rlpOfHex(value: unknown): Uint8Array | undefined {
  if (typeof value !== 'string' || !value.startsWith('0x')) return undefined
  if (value === '0x0') return ZERO
  return tryFromHex(value.length % 2 === 0 ? value : `0x0${value.slice(2)}`)
}

/**
 * Decodes a list of byte strings.
 *
 * @throws Fault chain/malformed
 */
export function rlpStrings(item: RlpItem | undefined, what: string): Uint8Array[] {
  return rlpList(item, what).map((bytes) => rlpBytes(bytes, what))
}

/**
 * Decodes a list of `[key, value]` pairs of byte strings.
 *
 * @throws Fault chain/malformed
 */
export function rlpPairs(item: RlpItem | undefined, what: string): { key: Uint8Array; value: Uint8Array }[] {
  return rlpList(item, what).map((pair) => {
    const [key, value] = rlpList(pair, what)
    return { key: rlpBytes(key, what), value: rlpBytes(value, what) }
  })
}

/**
 * Decodes a block reference from `[number, hash]`.
 *
 * @throws Fault chain/malformed
 */
export function rlpBlockRef(item: RlpItem | undefined, what: string): BlockRef {
  const [number, hash] = rlpList(item, what)
  return { number: rlpNumber(number, what), hash: toBlockHash(rlpFixed(hash, 32, what)) }
}

/** Converts a block reference to the RLP item `[number, hash]`. */
export function rlpOfBlockRef({ number, hash }: BlockRef): RlpItem {
  return [rlpOf(number), fromHex(hash)]
}

/** Converts 32 bytes to a hex `BlockHash`. */
export function toBlockHash(bytes: Uint8Array): BlockHash {
  return toHex(bytes) as BlockHash
}

function malformed(what: string, reason: string): Fault {
  return new Fault('chain/malformed', `${what} ${reason}`, { field: what })
}
