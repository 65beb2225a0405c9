/**
 * Converts between protobuf fields and domain values. A missing value or a wrong length is an error; there
 * are no defaults.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { LEVELS, type Level } from '#ethereum/chain/block/frame.ts'
import { fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { BlockRef as BlockRefMessage } from './gen/drover/feed/v1/feed_pb.js'

export function malformed(what: string): Fault {
  return new Fault('codec/malformed', `malformed feed record: ${what}`, { what })
}

export function fixed(bytes: Uint8Array, length: number, what: string): Uint8Array {
  if (bytes.length !== length) throw malformed(`${what} is ${bytes.length} bytes, not ${length}`)
  return bytes
}

export function hash(bytes: Uint8Array, what: string): BlockHash {
  return toHex(fixed(bytes, 32, what)) as BlockHash
}

export function digest(bytes: Uint8Array, what: string): Hex {
  return toHex(fixed(bytes, 32, what))
}

export function number(value: bigint, what: string): number {
  if (value > BigInt(Number.MAX_SAFE_INTEGER)) throw malformed(`${what} is over 2^53`)
  return Number(value)
}

export function ref(message: BlockRefMessage | undefined, what: string): BlockRef {
  if (message === undefined) throw malformed(`${what} is missing`)
  return { number: number(message.number, what), hash: hash(message.hash, what) }
}

export function refFields({ number: n, hash: h }: BlockRef): { number: bigint; hash: Uint8Array } {
  return { number: BigInt(n), hash: fromHex(h) }
}

/**
 * Converts a protobuf enum value to its name. Value 0 is "unspecified", so a name's value is its index in
 * `names` plus one.
 */
export function enumName<T extends string>(
  names: readonly (T | undefined)[],
  value: number,
  what: string,
): T {
  const found = names[value - 1]
  if (found === undefined) throw malformed(`unknown ${what} ${value}`)
  return found
}

export function level(value: number): Level {
  return enumName(LEVELS, value, 'level')
}

export function enumValue<T extends string>(names: readonly (T | undefined)[], value: T): number {
  return names.indexOf(value) + 1
}
