/**
 * Updates the stored state trie block by block. The `trie` table has a row for each branch of the latest
 * state, and one for each root. A row holds *references*: for each child, its hash or inline RLP, and the key
 * and value of a leaf or the path of an extension.
 *
 * A block's *change set*, in `trieChanges`, has the references that the block replaced, so undo restores them
 * without hashing. In a long history, old change sets are later *keyed*: each reference moves to its own row
 * of `trieHistory`. That table is sorted by the reference's *position* in the trie, within *segments* (ranges
 * of blocks), so that a proof need not search every block.
 */
import type { Delta } from '#ethereum/chain/delta/delta.ts'
import { decodeBranch, encodeBranch } from '#ethereum/chain/trie/branch-row.ts'
import { emptyBranch } from '#ethereum/chain/trie/reference.ts'
import { ACCOUNTS, isRootKey, positionOf, type TrieReader, type TrieRows } from '#ethereum/chain/trie/rows.ts'
import { updateStateTrie } from '#ethereum/chain/trie/state-trie.ts'
import { trieRootOf } from '#ethereum/chain/trie/update.ts'
import { assertStored } from '#base/lib/assert.ts'
import type { Prefetcher } from '#base/lib/prefetcher.ts'
import type { ReadTx, WriteTx } from '#base/io/storage/key-value.ts'
import { historyKey, keyedTo, type Widening } from '#store/history/segments.ts'
import {
  type Entry,
  firstChangeSetRow,
  KEYED,
  changeSetRowAfter,
  type ChangeSetRow,
  ChangeSetWriter,
  putKeyedRow,
  readChangeSetRow,
  referencesOf,
  INLINE,
} from './change-sets.ts'

export function trieReader(tx: Pick<ReadTx, 'get'>): TrieReader {
  return { get: (key) => tx.get('trie', key) }
}

/** Updates the trie to the state after block `number` and returns the new state root. */
export function applyToTrie(
  tx: WriteTx,
  { number, delta }: { readonly number: number; readonly delta: Delta },
  pageCache?: Prefetcher,
): Uint8Array {
  const changeSet = new ChangeSetWriter()
  const rows: TrieRows = {
    ...rowsWithoutHistory(tx, pageCache),
    changed: (key, nibbles, before) => changeSet.changed(key, nibbles, before),
  }

  const root = updateStateTrie(rows, delta)
  changeSet.write(tx, number)
  return root
}

/** Returns access to the trie's rows that writes without recording a change set. */
export function rowsWithoutHistory(tx: WriteTx, pageCache?: Prefetcher): TrieRows {
  return {
    pageCache,
    get: (key) => tx.get('trie', key),
    put: (key, row) => tx.put('trie', key, row),
    remove(key) {
      tx.remove('trie', key)
    },
  }
}

export function stateRootOf(tx: Pick<ReadTx, 'get'>): Uint8Array {
  return trieRootOf(trieReader(tx), ACCOUNTS)
}

/** Restores the trie from before block `number`, the head, and removes the block's changes. */
export function undoInTrie(tx: WriteTx, number: number): void {
  for (let row = firstChangeSetRow(tx, number); row?.block === number; row = changeSetRowAfter(tx, row.key)) {
    assertStored(
      row.kind === INLINE,
      'the trie changes of an unfinalized block must not have moved to trieHistory',
    )
    for (const entry of row.entries) restoreEntry(tx, entry)
    tx.remove('trieChanges', row.key)
  }
}

/** Puts the previous references of one change set entry back into their trie row. */
function restoreEntry(tx: WriteTx, entry: Entry): void {
  const { key } = entry
  if (isRootKey(key)) {
    const [before] = entry.before
    if (before === undefined) tx.remove('trie', key)
    else tx.put('trie', key, before)
    return
  }

  const row = tx.get('trie', key)
  const branch = row === undefined ? emptyBranch() : decodeBranch(row)
  for (const [nibble, before] of referencesOf(entry)) branch[nibble] = before
  if (branch.every((child) => child === undefined)) tx.remove('trie', key)
  else tx.put('trie', key, encodeBranch(branch))
}

/**
 * Keys the change sets of old blocks, up to the end of the segment that history compaction is about to fill.
 * Each call writes about `rowsMax` rows. Returns the block below which all change sets are keyed.
 */
export function keyChangeSets(tx: WriteTx, widening: Widening, rowsMax: number): number {
  const end = keyedTo(widening)
  let rows = 0
  for (let row = firstChangeSetRow(tx, widening.keyed); row !== undefined && row.block < end;) {
    if (rows >= rowsMax) return row.block
    if (row.kind === INLINE) rows += keyRow(tx, row)
    row = changeSetRowAfter(tx, row.key)
  }
  return end
}

/** Moves the references of one change set row to `trieHistory`, and returns the number of rows written. */
function keyRow(tx: WriteTx, row: ChangeSetRow): number {
  let rows = 1
  for (const entry of row.entries)
    for (const [nibble, before] of referencesOf(entry)) {
      const key = historyKey(positionOf(entry.key, nibble), row.block, KEYED_LEVEL)
      tx.put('trieHistory', key, before ?? new Uint8Array(0))
      rows++
    }
  putKeyedRow(tx, row)
  return rows
}

/**
 * The level of the segments (history/segments.ts) to which keyed references are written. A segment of level 1
 * has 128 blocks.
 */
export const KEYED_LEVEL = 1

/** Lists the positions that a row of `trieChanges` has moved to `trieHistory`. */
export function keyedPositions(value: Uint8Array): Uint8Array[] {
  if (value[0] !== KEYED) return []
  return readChangeSetRow(value.slice()).entries.flatMap((entry) =>
    referencesOf(entry).map(([nibble]) => positionOf(entry.key, nibble)),
  )
}
