/**
 * Cleared storage in a store that started without a state, and so has rows only for the keys that blocks have
 * changed. When a block deletes an account that has storage, the store sets the slots that it has rows for to
 * zero, like any other change. It cannot list the slots in the base state, so it hides them with a *marker*:
 * a row of `cleared` with the number of the first block that cleared the account.
 *
 * A slot without a row is zero from the marker's block on. At earlier blocks it has the value of the base
 * state. If the base state was itself read at the marker's block or later, the slot must instead be fetched
 * at an earlier block.
 *
 * Only undoing its block in a reorg removes a marker. If the account is created again, its slots therefore
 * cannot be read from the base state, and each non-zero one must keep its row.
 */
import type { ReadTx, WriteTx } from '#base/io/storage/key-value.ts'
import { getU32, u32 } from './codec/bytes.ts'
import type { Status } from './meta.ts'
import { Tag } from './rows/rows.ts'

/**
 * A placeholder that history records as the previous value of a slot that had no row and was hidden by a
 * marker. A plain zero would wrongly apply to the blocks before the marker too. The placeholder decodes as
 * zero, and cannot be confused with a real value, because no stored slot begins with a zero byte.
 */
export const NO_ROW: Uint8Array = Uint8Array.of(0)

/**
 * Returns true if `before`, the previous value of a key, is the {@link NO_ROW} placeholder.
 *
 * @param tagged a byte for the key's kind (account or slot), followed by the hashed key
 */
export function isNoRow(tagged: Uint8Array, before: Uint8Array): boolean {
  return before.length === 1 && before[0] === 0 && tagged[0] === Tag.slot
}

/** Returns the first block that cleared the storage of the account with this hash, or undefined if none has. */
export function clearedAt(
  tx: Pick<ReadTx, 'get'>,
  { lastClearedAt }: Pick<Status, 'lastClearedAt'>,
  account: Uint8Array,
): number | undefined {
  // Skip the lookup if no block has set a marker. `lastClearedAt` is an upper bound on the blocks that have.
  const row = lastClearedAt === 0 ? undefined : tx.get('cleared', account)
  return row && getU32(row, 0)
}

/** Records that block `number` has cleared an account's storage, unless an earlier block has set a marker. */
export function markCleared(tx: WriteTx, status: Status, account: Uint8Array, number: number): void {
  const isNew = tx.insert('cleared', account, u32(number))
  if (isNew) status.lastClearedAt = Math.max(status.lastClearedAt, number)
}

/** Returns the accounts in `cleared` whose markers were set by the head block, and not by an earlier one. */
export function markedByHead(
  tx: Pick<ReadTx, 'get'>,
  status: Readonly<Status>,
  cleared: readonly Uint8Array[],
): Uint8Array[] {
  return cleared.filter((account) => clearedAt(tx, status, account) === status.heads.head.number)
}

/** Removes the markers that the head block has set. */
export function unmarkCleared(tx: WriteTx, status: Status, cleared: readonly Uint8Array[]): void {
  for (const account of markedByHead(tx, status, cleared)) tx.remove('cleared', account)
  status.lastClearedAt = Math.min(status.lastClearedAt, status.heads.head.number - 1)
}
