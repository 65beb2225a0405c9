/** Test helper that dumps the rows of a store as text, so that two stores can be compared table by table. */
import { toHex } from '#base/lib/bytes.ts'
import { type KeyValue, reading, type Row, TABLES, type Table } from '#base/io/storage/key-value.ts'
import { getU32 } from '#store/codec/bytes.ts'
import { prune } from '#store/history/pruning.ts'
import { EPOCH_BLOCKS, POSTINGS } from '#store/log-index/posting-runs.ts'
import { NO_DIFF_LAYERS, putStatus, readHasPartialState, readIdentity, readStatus } from '#store/meta.ts'
import { isRemovedBlockRow } from '#store/progress/removed-blocks.ts'
import { blockOf, STATE_HISTORY } from '#store/history/history-runs.ts'
import { MERGE_POLICY } from '#store/diff-layers/limits.ts'
import { mergeAll } from '#store/diff-layers/merge.ts'
import { DiffLayerCache } from '#store/diff-layers/diff-layers.ts'
import { memoryKeyValue } from './memory-key-value.ts'

/** The rows of each table in order, as `key value` in hex. */
export type Dump = Record<Table, string[]>

/**
 * Dumps all rows, except the copies of blocks that a reorg removed. A store that caught up after the reorg
 * never had those.
 */
export function dumpRows(kv: KeyValue): Dump {
  const linesOf = (table: Table): string[] =>
    rowsOf(kv, table)
      .filter(({ key }) => table !== 'side' || !isRemovedBlockRow(key))
      .map(({ key, value }) => `${toHex(key)} ${toHex(value)}`)
  return Object.fromEntries(TABLES.map((table) => [table, linesOf(table)])) as Dump
}

/**
 * Dumps a normalised copy of the store, with all recent changes merged into the state tables and pruning
 * complete. History and the log index (`postings`) are listed by entry, because their row boundaries depend
 * on when the writer was idle.
 */
export function dumpTables(kv: KeyValue): Dump {
  if (reading(kv, readIdentity) === undefined) return dumpRows(kv)

  const copy = memoryKeyValue()
  const historyFrom = copy.write((tx) => {
    for (const table of TABLES) for (const { key, value } of rowsOf(kv, table)) tx.put(table, key, value)
    const status = readStatus(tx)
    mergeAll(tx, status, {
      hasPartialState: readHasPartialState(tx),
      policy: MERGE_POLICY,
      cache: new DiffLayerCache(),
    })
    prune(tx, status, Number.POSITIVE_INFINITY)
    putStatus(tx, { ...status, diffLayers: NO_DIFF_LAYERS })
    return status.historyFrom
  })

  const history = rowsOf(copy, 'history').flatMap(STATE_HISTORY.unpack)
  const postings = rowsOf(copy, 'postings').flatMap((row) =>
    POSTINGS.unpack(row).map((posting) => `${Math.floor(getU32(row.key, 1) / EPOCH_BLOCKS)} ${posting}`),
  )

  return {
    ...dumpRows(copy),
    history: history
      .filter((entry) => blockOf(entry) > historyFrom)
      .map((entry) => toHex(entry))
      .sort(),
    postings: postings.sort(),
  }
}

function rowsOf(kv: KeyValue, table: Table): Row[] {
  return reading(kv, (tx) => {
    const rows: Row[] = []
    for (let row = tx.seek(table, new Uint8Array(1)); row !== undefined; row = tx.next(table))
      rows.push({ key: row.key.slice(), value: row.value.slice() })
    return rows
  })
}

/**
 * Selects the tables that must be equal in two stores at the same block with the same history window. It
 * omits `meta` (commit sequence and fork-choice state), side-chain frames, and code and preimages, which
 * undone blocks leave behind.
 */
export function comparable(dump: Dump): Omit<Dump, 'meta' | 'side' | 'code' | 'preimages'> {
  const { meta: _meta, side: _side, code: _code, preimages: _preimages, ...same } = dump
  return same
}
