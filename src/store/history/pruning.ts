/**
 * Prunes state and trie history. Each block has *change lists*, which name the state keys (`changes`) and the
 * trie nodes (`trieChanges`) that it changed. They are deleted oldest first and row by row, so a block of any
 * size is pruned in bounded steps. Previous state values (`history`) are sorted by key within *segments* of
 * many blocks, so they are deleted only once their whole segment is outside the history window.
 */
import type { ReadTx, WriteTx } from '#base/io/storage/key-value.ts'
import { getU32, u32 } from '#store/codec/bytes.ts'
import { removeHistory, findPrunableRow } from './segments.ts'
import { mergedTo, type Status, trieHistoryFrom } from '#store/meta.ts'
import { keyedPositions } from '#store/trie/block-trie.ts'

type Seeks = Pick<ReadTx, 'seek'>

/**
 * Deletes about `rowsMax` rows of the blocks up to `historyFrom`, the oldest block whose state must stay
 * readable. Returns true when none is left to delete.
 */
export function prune(tx: WriteTx, status: Readonly<Status>, rowsMax: number): boolean {
  let rows = 0
  for (const [table, oldestKey] of oldRows(tx, status))
    for (let key = oldestKey(); key !== undefined; key = oldestKey()) {
      if (rows++ >= rowsMax) return false
      if (table === 'trieChanges') rows += removeKeyed(tx, key, status)
      tx.remove(table, key)
    }
  return true
}

/** Returns true if `prune` has rows to delete. */
export function shouldPrune(tx: Seeks, status: Readonly<Status>): boolean {
  return oldRows(tx, status).some(([, oldestKey]) => oldestKey() !== undefined)
}

/** Lists the tables to prune, each with a function that returns the key of its next prunable row, or undefined. */
function oldRows(tx: Seeks, status: Readonly<Status>) {
  // Prune state history only up to the last block that is merged into the state tables, because the state of
  // newer blocks is read through their change lists.
  const stateTo = Math.min(status.historyFrom, mergedTo(status))
  return [
    ['changes', () => oldestList(tx, 'changes', stateTo)],
    ['history', () => findPrunableRow(tx, stateTo)],
    ['trieChanges', () => oldestList(tx, 'trieChanges', trieHistoryFrom(status))],
  ] as const
}

/** Returns the first key of a table of change lists if it belongs to a block up to `to`, and otherwise undefined. */
function oldestList(tx: Seeks, table: 'changes' | 'trieChanges', to: number): Uint8Array | undefined {
  const key = tx.seek(table, u32(0))?.key
  return key !== undefined && getU32(key, 0) <= to ? key.slice() : undefined
}

/**
 * Removes the `trieHistory` rows that belong to one `trieChanges` row, and returns their number. There are
 * some only if the compaction of old history has moved that row's previous trie nodes there. `widening` is
 * the progress of that compaction.
 */
function removeKeyed(tx: WriteTx, key: Uint8Array, { widening }: Readonly<Status>): number {
  const positions = keyedPositions(tx.get('trieChanges', key) as Uint8Array)
  for (const position of positions) removeHistory(tx, position, { block: getU32(key, 0), widening })
  return positions.length
}
