/**
 * Cleared storage in a partial-state store. When a block deletes an account that has storage, the store sets the
 * slots that it has rows for to zero, like any other change. It cannot list the slots in the base state, so it hides
 * them with a marker: a row of `cleared` with the number of the first block that cleared the account.
 *
 * A slot without a row is zero from that block on. At earlier blocks it has the value of the base state, unless that
 * was read at the marker's block or later, in which case it must be fetched at an earlier block.
 *
 * Only undo removes a marker. If the account is created again, all its slots therefore keep their rows.
 */
import type { ReadTx, WriteTx } from '#base/io/storage/key-value.ts'
import { getU32, u32 } from './codec/bytes.ts'
import type { Status } from './meta.ts'
import { Tag } from './rows/rows.ts'

/**
 * The previous value of a slot that had no row and was hidden by a marker. Recording zero instead would claim that
 * value for the blocks before the marker too. It decodes as zero, but no stored slot begins with a zero byte.
 */
export const NO_ROW: Uint8Array = Uint8Array.of(0)

export function isNoRow(tagged: Uint8Array, before: Uint8Array): boolean {
  return before.length === 1 && before[0] === 0 && tagged[0] === Tag.slot
}

/** Returns the first block that cleared the storage of the account with this hash, or undefined if none has. */
export function clearedAt(
  tx: Pick<ReadTx, 'get'>,
  { lastClearedAt }: Pick<Status, 'lastClearedAt'>,
  account: Uint8Array,
): number | undefined {
  const row = lastClearedAt === 0 ? undefined : tx.get('cleared', account)
  return row && getU32(row, 0)
}

export function markCleared(tx: WriteTx, status: Status, account: Uint8Array, number: number): void {
  if (tx.insert('cleared', account, u32(number)))
    status.lastClearedAt = Math.max(status.lastClearedAt, number)
}

/** Lists those of the head block's cleared accounts whose markers it has set. */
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
