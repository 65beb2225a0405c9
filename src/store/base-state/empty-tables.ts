/** Removes all rows of a KeyValue but those of one table, or one row. Each table is a transaction of its own. */
import { equalBytes } from '#lib/bytes.ts'
import { type KeyValue, TABLES } from '#io/storage/key-value.ts'

/** @param spared `meta` as a whole, or the key of its only row that stays */
export function emptyTables(kv: KeyValue, spared?: 'meta' | Uint8Array): void {
  for (const table of TABLES) if (table !== 'meta') kv.clear(table)
  if (spared === undefined) kv.clear('meta')
  else if (spared !== 'meta') emptyMeta(kv, spared)
}

/** It has few rows. */
function emptyMeta(kv: KeyValue, spared: Uint8Array): void {
  kv.write((tx) => {
    const keys: Uint8Array[] = []
    for (let row = tx.seek('meta', new Uint8Array(1)); row; row = tx.next('meta')) keys.push(row.key.slice())
    for (const key of keys) if (!equalBytes(key, spared)) tx.remove('meta', key)
  })
}
