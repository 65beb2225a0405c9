/** Reconstructs the state trie of blocks for which the store has state history, but no trie history. */
import type { Row } from '#base/io/storage/key-value.ts'
import { equalBytes, toHex } from '#base/lib/bytes.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { TrieReader } from '#ethereum/chain/trie/rows.ts'
import { stagedRows, updateHashedState } from '#ethereum/chain/trie/state-trie.ts'
import type { StoreView } from '#store/store-view.ts'
import { changesOfRows } from './state-changes.ts'

/**
 * The maximum number of keys to rewind. That is about 50 mainnet blocks, whose trie rows take a few hundred
 * MB.
 */
const CHANGES_MAX = 150_000

/**
 * Returns the trie after a block. The store has tries only from the block at which its trie was verified
 * (`proofsFrom`), but a reorg soon after the verification needs an older one. The keys that have changed
 * since the older block are then reverted in memory, with their values from the state history.
 *
 * @returns undefined if the store has no verified trie, or the history does not suffice
 */
export function rewoundTrie(storeView: StoreView, number: number): TrieReader | undefined {
  const stored = storeView.trieRows(number)
  const from = storeView.proofsFrom()
  if (stored !== undefined || from === undefined || number < storeView.historyFrom) return stored

  // Collect the old value of each key that changed up to the oldest block that has a trie.
  const changed = new Map<string, Row>()
  for (let at = number + 1; at <= from; at++) {
    const { keys, cleared } = storeView.changedBy(at)

    // Give up at a block that clears storage, because the store does not list the slots that the account had
    // in the base state.
    if (cleared.length > 0) return undefined
    for (const tagged of keys) {
      const value = storeView.valueAt(number, tagged)
      if (value === undefined || changed.size > CHANGES_MAX) return undefined
      changed.set(toHex(tagged), { key: tagged.subarray(1), value })
    }
  }

  const rows = stagedRows(storeView.trieRows(from) as TrieReader)
  const root = updateHashedState(rows, changesOfRows([...changed.values()]))
  return equalBytes(root, (storeView.header(number) as Header).stateRoot) ? rows : undefined
}
