/** Prints all rows of a store, so that two stores can be compared table by table. */
import { toHex } from '#kernel/bytes.ts'
import { type KeyValue, TABLES, type Table } from '#ports/storage/key-value.ts'
import { isRowOfRemoved } from '#state/progress/removed-blocks.ts'

/** The rows of each table in order, as `key value` in hex. */
export type Dump = Record<Table, string[]>

/** Without removed blocks: a store that catches up has never had them. */
export function dumpTables(kv: KeyValue): Dump {
  const dump = Object.fromEntries(TABLES.map((table) => [table, [] as string[]])) as Dump
  const tx = kv.read()
  for (const table of TABLES) {
    for (let row = tx.seek(table, new Uint8Array(1)); row !== undefined; row = tx.next(table)) {
      if (table === 'side' && isRowOfRemoved(row.key)) continue
      dump[table].push(`${toHex(row.key)} ${toHex(row.value)}`)
    }
  }
  tx.release()
  return dump
}

/**
 * The tables that must be equal in two stores at the same block with the same horizon. Left out are `meta`
 * (commit counter and feed machine), side frames, and code, because undone blocks leave their code behind.
 */
export function comparable(dump: Dump): Omit<Dump, 'meta' | 'side' | 'code'> {
  const { meta: _meta, side: _side, code: _code, ...same } = dump
  return same
}
