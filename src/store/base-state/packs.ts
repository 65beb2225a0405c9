/**
 * Encodes *packs*, the rows in which a downloaded copy of the full state is stored. A pack holds many
 * consecutive entries (accounts and slots). An account's hash is stored once before its slots, so a slot
 * takes 33 bytes plus its value, compared with 100 in a row of its own. With sizes in bytes:
 *
 *   item = tag 1 ‖ hash 32 ‖ value        tag = length of the value, plus 128 for an account
 *
 * An account item without a value only identifies the owner of the slots that follow. Every pack starts with
 * an account.
 */
import { equalBytes } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { INLINE_VALUE_BYTES_MAX } from '#base/io/storage/key-value.ts'
import { ACCOUNT_VALUE_BYTES_MAX } from '#store/rows/rows.ts'
import { type Entry, HASH_BYTES, NO_SLOT } from './entries.ts'

/** The bit of a tag that marks an account. */
const ACCOUNT = 0x80
/** The offset of the value in an item. */
const VALUE_AT = 1 + HASH_BYTES
const NO_VALUE = new Uint8Array(0)

/**
 * Encodes sorted entries into packs that each fit in one row.
 *
 * @param onPack receives each pack with its first and last entry; the bytes are valid only during the call
 */
export function pack(
  entries: readonly Entry[],
  onPack: (bytes: Uint8Array, first: Entry, last: Entry) => void,
): void {
  const row = new Uint8Array(INLINE_VALUE_BYTES_MAX)
  let end = 0
  let first = entries[0] as Entry
  let last: Entry | undefined

  const put = (kind: number, hash: Uint8Array, value: Uint8Array): void => {
    row[end] = kind | value.length
    row.set(hash, end + 1)
    row.set(value, end + VALUE_AT)
    end += VALUE_AT + value.length
  }

  for (const entry of entries) {
    const { account, slot, value } = entry
    const isSlot = slot.length > 0
    const isNewOwner = isSlot && last?.account !== account && !equalBytes(last?.account ?? NO_VALUE, account)

    // Start a new pack if the entry does not fit, together with the item of its owner if it needs one.
    const entryBytes = (isNewOwner ? 2 : 1) * VALUE_AT + value.length
    if (last !== undefined && end + entryBytes > row.length) {
      onPack(row.subarray(0, end), first, last)
      first = entry
      end = 0
    }

    if (isNewOwner || (isSlot && end === 0)) put(ACCOUNT, account, NO_VALUE)
    put(isSlot ? 0 : ACCOUNT, isSlot ? slot : account, value)
    last = entry
  }

  if (last !== undefined) onPack(row.subarray(0, end), first, last)
}

/**
 * Decodes one or several consecutive packs. The entries are views of `bytes`.
 *
 * @throws Fault state-sync/malformed
 */
export function unpack(bytes: Uint8Array): Entry[] {
  const entries: Entry[] = []
  let account: Uint8Array | undefined

  for (let at = 0; at < bytes.length;) {
    const isAccount = (bytes[at] as number) >= ACCOUNT
    const length = (bytes[at] as number) & ~ACCOUNT
    const hash = bytes.subarray(at + 1, at + VALUE_AT)
    at += VALUE_AT + length

    if (isAccount) account = hash
    const lengthMax = isAccount ? ACCOUNT_VALUE_BYTES_MAX : 32
    if (account === undefined || at > bytes.length || length > lengthMax)
      throw new Fault('state-sync/malformed', 'cannot decode state sync pack')

    if (length > 0)
      entries.push({ account, slot: isAccount ? NO_SLOT : hash, value: bytes.subarray(at - length, at) })
  }

  return entries
}

/** Returns the value of `key` as a view of the pack, or an empty array if the pack does not hold the key. */
export function findInPack(bytes: Uint8Array, key: Uint8Array): Uint8Array {
  const isSlotWanted = key.length > HASH_BYTES
  // True while the items belong to the key's account.
  let isOwner = false

  for (let at = 0; at < bytes.length;) {
    const tag = bytes[at] as number
    const end = at + VALUE_AT + (tag & ~ACCOUNT)

    if (tag >= ACCOUNT) isOwner = hasHash(bytes, at, key, 0)
    const isMatch = isOwner && (!isSlotWanted || (tag < ACCOUNT && hasHash(bytes, at, key, HASH_BYTES)))
    if (isMatch) return bytes.subarray(at + VALUE_AT, end)
    at = end
  }

  return NO_VALUE
}

/** Reports whether the hash of the item at `itemAt` equals the 32 bytes of `key` from `keyAt` on. */
function hasHash(bytes: Uint8Array, itemAt: number, key: Uint8Array, keyAt: number): boolean {
  for (let i = 0; i < HASH_BYTES; i++) if (bytes[itemAt + 1 + i] !== key[keyAt + i]) return false
  return true
}
