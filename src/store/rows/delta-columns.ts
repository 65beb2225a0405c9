/**
 * Converts the columns of a delta to store rows. It copies with loops instead of creating views, because keys
 * are short and a block has thousands of them.
 */
import type { PlainDelta } from '#store/plain-delta.ts'
import { encodeAccount, encodeSlot } from './rows.ts'

type AccountColumns = PlainDelta['accounts']
type SlotColumns = PlainDelta['slots']

const ABSENT = new Uint8Array()

/** Writes the 20 bytes of account `i` to `out`. */
export function fillAddress(out: Uint8Array, { addresses }: AccountColumns, i: number): void {
  for (let k = 0, at = 20 * i; k < 20; k++, at++) out[k] = addresses[at] as number
}

/** Writes the 52 bytes of slot `i`, address and slot, to `out`. */
export function fillSlotKey(out: Uint8Array, { addresses, keys }: SlotColumns, i: number): void {
  for (let k = 0, at = 20 * i; k < 20; k++, at++) out[k] = addresses[at] as number
  for (let k = 20, at = 32 * i; k < 52; k++, at++) out[k] = keys[at] as number
}

/** Encodes account `i` for storage. The result is empty if the account does not exist. */
export function accountRow(
  { exists, nonces, balances, codeHashes }: Omit<AccountColumns, 'count' | 'addresses'>,
  i: number,
): Uint8Array {
  return exists[i] === 0 ? ABSENT : encodeAccount(nonces, balances, codeHashes, i)
}

/** Encodes slot `i` for storage. The result is empty if the slot is zero. */
export function slotRow({ values }: Pick<SlotColumns, 'values'>, i: number): Uint8Array {
  return encodeSlot(values, i)
}
