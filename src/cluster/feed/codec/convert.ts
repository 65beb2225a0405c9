/**
 * Converts between protobuf fields and domain values. A missing value or a wrong length is an error; there
 * are no defaults.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { LEVELS, type Level } from '#ethereum/chain/block/frame.ts'
import { fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { BlockRef as BlockRefMessage } from './gen/drover/feed/v1/feed_pb.js'

/** Returns the error for a record that cannot be decoded. `what` describes the defect. */
export function malformed(what: string): Fault {
  return new Fault('codec/malformed', `malformed feed record: ${what}`, { what })
}

/** Returns `bytes` after checking that they have exactly `length`. `what` names the field in the error. */
export function fixed(bytes: Uint8Array, length: number, what: string): Uint8Array {
  if (bytes.length !== length) throw malformed(`${what} is ${bytes.length} bytes, not ${length}`)
  return bytes
}

/** Decodes a block hash. */
export function hash(bytes: Uint8Array, what: string): BlockHash {
  return toHex(fixed(bytes, 32, what)) as BlockHash
}

/** Decodes any other 32-byte hash. */
export function digest(bytes: Uint8Array, what: string): Hex {
  return toHex(fixed(bytes, 32, what))
}

/** Decodes a `uint64` that must be a safe integer. */
export function number(value: bigint, what: string): number {
  if (value > BigInt(Number.MAX_SAFE_INTEGER)) throw malformed(`${what} is over 2^53`)
  return Number(value)
}

/** Decodes a required block reference. */
export function ref(message: BlockRefMessage | undefined, what: string): BlockRef {
  if (message === undefined) throw malformed(`${what} is missing`)
  return { number: number(message.number, what), hash: hash(message.hash, what) }
}

/** Converts a block reference to the fields of its protobuf message. */
export function refFields(block: BlockRef): { number: bigint; hash: Uint8Array } {
  return { number: BigInt(block.number), hash: fromHex(block.hash) }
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

/** Decodes a frame's proof level. */
export function level(value: number): Level {
  return enumName(LEVELS, value, 'level')
}

/** Converts a name to its protobuf enum value. It is the inverse of `enumName`. */
export function enumValue<T extends string>(names: readonly (T | undefined)[], value: T): number {
  return names.indexOf(value) + 1
}
