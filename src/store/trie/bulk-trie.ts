/**
 * Updates the state trie for a *bulk run*, in which a store that is far behind applies many blocks at once.
 * The trie is updated once, in memory, with the last value of each key, and its root is compared with the
 * last header before anything is written. This is safe because the intermediate states are never read and the
 * last root proves the resulting state.
 *
 * Each transaction writes a whole batch of leaves, so after a crash the rows still form a trie. Some of its
 * leaves are then newer than the head, and applying the same blocks again overwrites them.
 */
import { ACCOUNTS, rootKey, storageOwner, type TrieRows } from '#ethereum/chain/trie/rows.ts'
import { noChanges, updateHashedState } from '#ethereum/chain/trie/state-trie.ts'
import { trieRootOf } from '#ethereum/chain/trie/update.ts'
import { type KeyValue, reading, type Row } from '#base/io/storage/key-value.ts'
import { trieReader } from './block-trie.ts'
import { RowBuffer, type RowWrite } from './row-buffer.ts'
import { changesOfRows } from './state-changes.ts'

/** Maximum leaves per transaction, because LMDB's list of dirty pages is bounded. */
export const BATCH_LEAVES_MAX = 8_000

/** The last value of each key in its stored form, without slots that were wiped later. */
export interface LatestState {
  readonly accounts: readonly Row[]
  readonly slots: readonly Row[]
  /** Hashes of the accounts whose storage was wiped, before all changes in `slots`. */
  readonly cleared: readonly Uint8Array[]
}

/** The trie after a bulk run: its root, and the writes that produce it, in one batch per transaction. */
export interface StagedBatches {
  readonly root: Uint8Array
  /** True if a deleted account still has storage. The root does not show that. */
  readonly hasOrphan: boolean
  readonly batches: readonly (readonly RowWrite[])[]
}

/** Computes the trie after `latest`. The store is not changed. */
export function stageBatches(kv: KeyValue, { accounts, slots, cleared }: LatestState): StagedBatches {
  return reading(kv, (tx) => {
    const buffer = new RowBuffer({ ...trieReader(tx), pageCache: kv.pageCache })
    const batches = cleared.map((account) => {
      clearStorageTrie(buffer, account)
      return buffer.take()
    })

    // Add the slots before the accounts, in batches that each fit into a transaction.
    const rows = [...slots, ...accounts]
    for (let from = 0; from < rows.length; from += BATCH_LEAVES_MAX) {
      updateHashedState(buffer, changesOfRows(rows.slice(from, from + BATCH_LEAVES_MAX)))
      batches.push(buffer.take())
    }

    const hasOrphan = accounts.some(
      ({ key, value }) => value.length === 0 && buffer.get(rootKey(storageOwner(key))) !== undefined,
    )
    return { root: trieRootOf(buffer, ACCOUNTS), hasOrphan, batches }
  })
}

/** Removes the whole storage trie of the account with this hash. */
export function clearStorageTrie(rows: TrieRows, account: Uint8Array): void {
  updateHashedState(rows, [{ ...noChanges(account), isCleared: true }])
}
