/**
 * Encodes the keys and values of the state tables, `accounts` and `storage`. Addresses and slots are hashed
 * with keccak-256, as in Ethereum's tries. The state history and each block's list of changed keys mix both
 * kinds of keys, so there each key is prefixed with a one-byte *tag*. The numbers in layouts are sizes in
 * bytes.
 */
import { ACCOUNT_BYTES, EMPTY_CODE_HASH, Lookup } from '#ethereum/chain/state-view.ts'
import { assertStored } from '#base/lib/assert.ts'
import { concatBytes, copyOf, fromHex } from '#base/lib/bytes.ts'

/**
 * The tags of state keys. A tagged key is `tag ‖ account hash` or `tag ‖ account hash ‖ slot hash`, and has
 * this form in both `changes` and `history`. The tag `cleared` denotes an account's whole storage
 * (cleared-storage.ts), and has no history.
 */
export const Tag = { cleared: 0, account: 1, slot: 2 } as const
/** The lengths of tagged keys, including the tag. */
export const ACCOUNT_KEY_BYTES = 33
export const SLOT_KEY_BYTES = 65

export const ACCOUNT_VALUE_BYTES_MAX = 73
const EMPTY_CODE = fromHex(EMPTY_CODE_HASH)
/** The parts of an account's flags byte: the contract bit, and the length of the nonce. */
const CONTRACT = 0x80
const NONCE_LENGTH_MASK = 15

/** Returns the length of the tagged key that starts at `at`. */
export function taggedBytes(bytes: Uint8Array, at: number): number {
  return bytes[at] === Tag.slot ? SLOT_KEY_BYTES : ACCOUNT_KEY_BYTES
}

/** Prefixes a hashed key with a tag. */
export function withTag(tag: number, key: Uint8Array): Uint8Array {
  return concatBytes(Uint8Array.of(tag), key)
}

/** Returns a view of the account hash in a tagged key. */
export function accountIn(tagged: Uint8Array): Uint8Array {
  return tagged.subarray(1, ACCOUNT_KEY_BYTES)
}

/** Returns the table that holds the latest value of a tagged key. */
export function tableOf(tagged: Uint8Array): 'accounts' | 'storage' {
  return tagged[0] === Tag.account ? 'accounts' : 'storage'
}

/**
 * Encodes an account for storage as `flags 1 ‖ nonce ‖ [code hash 32] ‖ balance`. Integers have no leading
 * zeros, and the flags hold the contract bit and the length of the nonce.
 *
 * @param i the index of the account, if the arrays are columns of 8, 32 and 32 bytes per entry
 */
export function encodeAccount(
  nonce: Uint8Array,
  balance: Uint8Array,
  codeHash: Uint8Array,
  i = 0,
): Uint8Array {
  // Find the significant bytes of the nonce and the balance in their columns.
  const nonceTo = 8 * i + 8
  const to = 32 * i + 32
  const nonceFrom = afterZeros(nonce, 8 * i, nonceTo)
  const balanceFrom = afterZeros(balance, 32 * i, to)
  const isContract = !isEmptyCode(codeHash, 32 * i)

  // Compute where each field ends in the row, because `copy` aligns to the end.
  const nonceEnd = 1 + nonceTo - nonceFrom
  const codeEnd = nonceEnd + (isContract ? 32 : 0)
  const out = new Uint8Array(codeEnd + to - balanceFrom)
  out[0] = (isContract ? CONTRACT : 0) | (nonceTo - nonceFrom)
  copy(nonce, nonceFrom, nonceTo, out, nonceEnd)
  if (isContract) copy(codeHash, 32 * i, to, out, codeEnd)
  copy(balance, balanceFrom, to, out, out.length)
  return out
}

function isEmptyCode(hashes: Uint8Array, at: number): boolean {
  for (let k = 0; k < 32; k++) if (hashes[at + k] !== EMPTY_CODE[k]) return false
  return true
}

/** Writes the {@link ACCOUNT_BYTES} of a stored account to `out`. */
export function decodeAccount(row: Uint8Array, out: Uint8Array): void {
  assertStored(
    row.length > 0 && row.length <= ACCOUNT_VALUE_BYTES_MAX,
    'a stored account must have a valid length',
  )

  const flags = row[0] as number
  const nonceEnd = 1 + (flags & NONCE_LENGTH_MASK)
  const codeEnd = nonceEnd + (flags & CONTRACT ? 32 : 0)

  // `out` has the layout `nonce 8 ‖ balance 32 ‖ code hash 32`.
  out.fill(0, 0, 40)
  copy(row, 1, nonceEnd, out, 8)
  if (flags & CONTRACT) copy(row, nonceEnd, codeEnd, out, ACCOUNT_BYTES)
  else out.set(EMPTY_CODE, 40)
  copy(row, codeEnd, row.length, out, 40)
}

/** Returns a view of a stored account's code hash, or undefined if the account has no code. */
export function codeHashIn(row: Uint8Array): Uint8Array | undefined {
  const flags = row[0] as number
  const nonceEnd = 1 + (flags & NONCE_LENGTH_MASK)
  return flags & CONTRACT ? row.subarray(nonceEnd, nonceEnd + 32) : undefined
}

/**
 * Encodes a slot value for storage: a copy without leading zeros, which is empty for zero.
 *
 * @param i the index of the slot, if the array is a column of 32 bytes per entry
 */
export function encodeSlot(value: Uint8Array, i = 0): Uint8Array {
  const to = Math.min(value.length, 32 * i + 32)
  const from = afterZeros(value, 32 * i, to)
  return copyOf(value, from, to - from)
}

/** Decodes a stored slot value into the first 32 bytes of `out`. */
export function decodeSlot(row: Uint8Array, out: Uint8Array): void {
  out.fill(0, 0, 32 - row.length)
  copy(row, 0, row.length, out, 32)
}

/**
 * Answers `StateView.account` from a stored value. That value is empty if the account does not exist, and
 * undefined if the store does not know it.
 */
export function lookUpAccount(row: Uint8Array | undefined, out: Uint8Array): Lookup {
  if (row === undefined) return Lookup.missing
  if (row.length === 0) return Lookup.absent
  decodeAccount(row, out)
  return Lookup.found
}

/**
 * Answers `StateView.slot` from a stored value, which is empty for zero and undefined if the store does not
 * know it.
 */
export function lookUpSlot(row: Uint8Array | undefined, out: Uint8Array): Lookup {
  if (row === undefined || row.length === 0) {
    out.fill(0, 0, 32)
    return row === undefined ? Lookup.missing : Lookup.absent
  }
  decodeSlot(row, out)
  return Lookup.found
}

/**
 * Copies `row[from, to)` into `out`, so that the copy ends at offset `end`. It uses a loop, because creating
 * a subarray costs more for short rows.
 */
function copy(row: Uint8Array, from: number, to: number, out: Uint8Array, end: number): void {
  for (let i = from, at = end - (to - from); i < to; i++, at++) out[at] = row[i] as number
}

/** Returns the offset of the first non-zero byte in `bytes[from, to)`, or `to` if there is none. */
function afterZeros(bytes: Uint8Array, from: number, to: number): number {
  let at = from
  while (at < to && bytes[at] === 0) at++
  return at
}
