/**
 * Key encoding of a snapshot's state. An account's key is the hash of its address, and a slot's key is that
 * hash followed by the hash of the slot. Code keys sort among them.
 */
import { concatBytes } from '#base/lib/bytes.ts'
import type { Row } from '#base/io/storage/key-value.ts'
import { HASH_BYTES } from '#store/base-state/entries.ts'
import { splitPreimage } from '#store/preimages.ts'

const CODE_SUFFIX = Uint8Array.of(0)

/** Returns the snapshot key of the code with this hash: the hash followed by a zero byte. */
export const codeKey = (hash: Uint8Array): Uint8Array => concatBytes(hash, CODE_SUFFIX)

/** Identifies the kind of a snapshot key by its length. */
export function kindOf({ length }: Uint8Array): 'account' | 'code' | 'slot' {
  if (length === HASH_BYTES) return 'account'
  return length === 2 * HASH_BYTES ? 'slot' : 'code'
}

/**
 * Splits a row's value into the preimage (the unhashed slot key) and the actual value. Use it only for a
 * snapshot that stores preimages (`Manifest.hasPlainKeys`). Only slots have them.
 */
export function splitPlainKey({ key, value }: Row): ReturnType<typeof splitPreimage> {
  return kindOf(key) === 'slot' ? splitPreimage(value) : { value }
}
