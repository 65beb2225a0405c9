/**
 * Key encoding of a snapshot's state. Account and slot keys are hashed as in store/base-state/entries.ts, and
 * code keys sort among them.
 */
import { keccak256 } from '#wasm/keccak.ts'
import { concatBytes } from '#lib/bytes.ts'
import type { Row } from '#io/storage/key-value.ts'
import { slotKey } from '#store/base-state/base.ts'
import { HASH_BYTES } from '#store/base-state/entries.ts'
import { ACCOUNT_KEY_BYTES, Tag } from '#store/rows/rows.ts'

const CODE_SUFFIX = Uint8Array.of(0)
const ADDRESS_BYTES = 20

/** Returns the snapshot key of the code with this hash: the hash followed by a zero byte. */
export const codeKey = (hash: Uint8Array): Uint8Array => concatBytes(hash, CODE_SUFFIX)

export function kindOf({ length }: Uint8Array): 'account' | 'code' | 'slot' {
  return length === HASH_BYTES ? 'account' : length === 2 * HASH_BYTES ? 'slot' : 'code'
}

/** Converts a tagged plain key (rows/rows.ts) to its hashed snapshot key. */
export function hashedKey(tagged: Uint8Array): Uint8Array {
  const address = tagged.slice(1, ACCOUNT_KEY_BYTES)
  return tagged[0] === Tag.slot ? slotKey(address, tagged.slice(ACCOUNT_KEY_BYTES)) : keccak256(address)
}

/** Encodes a row's value with its key preimage in front: the plain address or slot, then the value. */
export function withPlainKey({ key: tagged, value }: Row): Uint8Array {
  return concatBytes(tagged.slice(tagged[0] === Tag.slot ? ACCOUNT_KEY_BYTES : 1), value)
}

export function splitPlainKey({ key, value }: Row): {
  readonly plain: Uint8Array
  readonly value: Uint8Array
} {
  const length = kindOf(key) === 'slot' ? HASH_BYTES : ADDRESS_BYTES
  return { plain: value.subarray(0, length), value: value.subarray(length) }
}
