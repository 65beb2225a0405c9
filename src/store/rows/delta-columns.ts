/**
 * Converts the columns of a delta to store rows. A *column* is one byte array with a fixed-width field, such
 * as the balance, of every changed account or slot. Keys are copied with loops instead of creating views,
 * because they are short and a block has thousands of them.
 */
import type { AccountColumns, SlotColumns } from '#ethereum/chain/delta/delta.ts'
import { encodeAccount, encodeSlot } from './rows.ts'

const ABSENT = new Uint8Array()

/** Writes the 32-byte hash of account `i` to `out`. */
export function fillAccountKey(out: Uint8Array, { hashes }: AccountColumns, i: number): void {
  for (let k = 0, at = 32 * i; k < 32; k++, at++) out[k] = hashes[at] as number
}

/** Writes the 64 bytes of slot `i`, account hash and slot hash, to `out`. */
export function fillSlotKey(out: Uint8Array, { accountHashes, hashes }: SlotColumns, i: number): void {
  for (let k = 0, at = 32 * i; k < 32; k++, at++) {
    out[k] = accountHashes[at] as number
    out[32 + k] = hashes[at] as number
  }
}

/** Splits a column into views of its entries. */
export function cellsOf(column: Uint8Array, width: number): Uint8Array[] {
  return Array.from({ length: column.length / width }, (_, i) => column.subarray(width * i, width * (i + 1)))
}

/** Joins entries of one width into a column. */
export function columnOf(cells: readonly Uint8Array[], width: number): Uint8Array {
  const column = new Uint8Array(width * cells.length)
  cells.forEach((cell, i) => column.set(cell, width * i))
  return column
}

/** Encodes account `i` for storage. The result is empty if the account does not exist. */
export function accountRow(
  { exists, nonces, balances, codeHashes }: Omit<AccountColumns, 'count' | 'hashes'>,
  i: number,
): Uint8Array {
  return exists[i] === 0 ? ABSENT : encodeAccount(nonces, balances, codeHashes, i)
}

/** Encodes slot `i` for storage. The result is empty if the slot is zero. */
export function slotRow({ values }: Pick<SlotColumns, 'values'>, i: number): Uint8Array {
  return encodeSlot(values, i)
}
