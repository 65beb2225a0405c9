/**
 * Key encoding of a snapshot's state. Account and slot keys are hashed as in store/base-state/entries.ts, and
 * code keys sort among them.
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
 * Splits the value of a row, in a snapshot with plain keys, into the preimage and the actual value. Only
 * slots have preimages.
 */
export function splitPlainKey({ key, value }: Row): ReturnType<typeof splitPreimage> {
  return kindOf(key) === 'slot' ? splitPreimage(value) : { value }
}
