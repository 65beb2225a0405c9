/**
 * Builds a state trie from the flat state tables, in bounded transactions and with little memory. The trie's
 * rows depend only on the state, so leaves can be added in any order.
 */
import { updateHashedState } from '#chain/trie/state-trie.ts'
import { type KeyValue, reading, type Row } from '#io/storage/key-value.ts'
import { rowsWithoutHistory, stateRootOf } from './block-trie.ts'
import { changesOfRows } from './state-changes.ts'

/** Maximum leaves per transaction. Each leaf needs a few branch rows of its own. */
const LEAVES_MAX = 8_000

/** Builds the trie in the store's own table. Returns the root, 32 bytes. */
export function buildTrie(kv: KeyValue): Uint8Array {
  for (const table of ['storage', 'accounts'] as const)
    for (let from: Uint8Array | undefined = new Uint8Array(1); from !== undefined; ) {
      const rows: Row[] = []
      reading(kv, (tx) => {
        let row = tx.seek(table, from as Uint8Array)
        for (; row !== undefined && rows.length < LEAVES_MAX; row = tx.next(table))
          rows.push({ key: row.key.slice(), value: row.value.slice() })
        from = row?.key.slice()
      })
      kv.write((tx) => updateHashedState(rowsWithoutHistory(tx), changesOfRows(rows)))
    }
  return reading(kv, stateRootOf)
}
