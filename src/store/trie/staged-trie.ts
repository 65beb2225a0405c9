/**
 * Computes a block's state root without writing to the store. The rows that change are kept in memory, so that
 * the transaction which later applies the block writes them without reading or hashing anything again.
 */
import type { BlockHash } from '#chain/block/block-ref.ts'
import type { Delta } from '#chain/delta/delta.ts'
import { updateStateTrie } from '#chain/trie/state-trie.ts'
import type { WriteTx } from '#io/storage/key-value.ts'
import type { Snapshot } from '#store/snapshot.ts'
import { ChangeSetWriter } from './change-sets.ts'
import { RowBuffer, writeRows } from './row-buffer.ts'

/** The state trie after a block, as changes to the stored trie of its parent. */
export interface StagedTrie {
  readonly parent: BlockHash
  readonly root: Uint8Array
  /** Writes the changed rows and the change set of block `number`. It may be repeated after a rollback. */
  write(tx: WriteTx, number: number): void
}

/** Applies a delta to the trie of a snapshot's head in memory. Returns undefined if the store has no trie. */
export function stageTrie(snapshot: Snapshot, delta: Delta): StagedTrie | undefined {
  const base = snapshot.trieRows()
  if (base === undefined) return undefined
  const changeSet = new ChangeSetWriter()
  const rows = new RowBuffer(base, (key, nibbles, before) => changeSet.changed(key, nibbles, before))
  const root = updateStateTrie(rows, delta)
  const writes = rows.take()
  const write = (tx: WriteTx, number: number): void => {
    writeRows(tx, writes)
    changeSet.write(tx, number)
  }
  return { parent: snapshot.heads.head.hash, root, write }
}
