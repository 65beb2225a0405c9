/** The state trie of blocks for which the store has no trie history. */
import type { Row } from '#base/io/storage/key-value.ts'
import { equalBytes, toHex } from '#base/lib/bytes.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { TrieReader } from '#ethereum/chain/trie/rows.ts'
import { stagedRows, updateHashedState } from '#ethereum/chain/trie/state-trie.ts'
import type { StoreView } from '#store/store-view.ts'
import { changesOfRows } from './state-changes.ts'

/** About 50 mainnet blocks, whose trie rows take a few hundred MB. */
const CHANGES_MAX = 150_000

/**
 * Returns the trie after a block, also if that is from before the store was proven, as after a reorg that comes soon
 * afterwards. The keys that have changed since are then set back in memory, from the state history.
 *
 * @returns undefined if the store has no verified trie, or the history does not suffice
 */
export function rewoundTrie(storeView: StoreView, number: number): TrieReader | undefined {
  const stored = storeView.trieRows(number)
  const from = storeView.proofsFrom()
  if (stored !== undefined || from === undefined || number < storeView.historyFrom) return stored
  const changed = new Map<string, Row>()
  for (let at = number + 1; at <= from; at++) {
    const { keys, cleared } = storeView.changedBy(at)
    // The store does not list the slots that a cleared account had in the base state.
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
