/** Clears the tables of a key-value store, optionally keeping its metadata. */
import { equalBytes } from '#base/lib/bytes.ts'
import { type KeyValue, type Table, TABLES } from '#base/io/storage/key-value.ts'

/**
 * Removes all rows of `kv`, in one transaction per table.
 *
 * @param keep `'meta'` to keep that whole table, or the key of the only `meta` row to keep
 * @param keptTables other tables to keep
 */
export function emptyTables(
  kv: KeyValue,
  keep?: 'meta' | Uint8Array,
  keptTables: readonly Table[] = [],
): void {
  for (const table of TABLES) if (table !== 'meta' && !keptTables.includes(table)) kv.clear(table)

  if (keep === undefined) kv.clear('meta')
  else if (keep !== 'meta') emptyMeta(kv, keep)
}

/**
 * Removes all rows of `meta` except `keep`. It does so one by one, which is cheap because the table is small.
 * `reserve` permits the write even if the disk is below `--min-free-disk`.
 */
function emptyMeta(kv: KeyValue, keep: Uint8Array): void {
  kv.write((tx) => {
    const keys: Uint8Array[] = []
    for (let row = tx.seek('meta', new Uint8Array(1)); row; row = tx.next('meta')) keys.push(row.key.slice())
    for (const key of keys) if (!equalBytes(key, keep)) tx.remove('meta', key)
  }, 'reserve')
}
