/**
 * Advances ranges of the base state to a later block by applying a store's *local layer*: its own rows, which
 * have every key that has changed since the base state was read. Besides accounts and slots, the layer has
 * *markers of cleared storage*, each of which hides all of one account's slots in the base state. Its keys
 * are *tagged*: a byte for one of these three kinds precedes the hashed key.
 *
 * The rows are first copied to temporary tables, the *overlay*, because they may come from another replica,
 * and because the store may prune the block before the last range is read.
 */
import { compareBytes, equalBytes } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { type KeyValue, reading, type ReadTx, type Row, type WriteTx } from '#base/io/storage/key-value.ts'
import { clearedAt } from '#store/cleared-storage.ts'
import { keysInLayers } from '#store/diff-layers/diff-layers.ts'
import { localValue, type StatePosition } from '#store/flat-state.ts'
import { ACCOUNT_VALUE_BYTES_MAX, accountIn, Tag, taggedBytes, withTag } from '#store/rows/rows.ts'
import { type Entry, FIRST_KEY, HASH_BYTES, type Range, splitKey, withChanges } from './entries.ts'

/** The table with the overlay's accounts and slots. Its markers of cleared storage are in the table `cleared`. */
export const OVERLAY = 'changes'
/** The lowest tagged key (rows/rows.ts). */
export const FIRST_ROW: Uint8Array = withTag(Tag.cleared, FIRST_KEY)

/** The tables of the local layer. The index of each is its tag. */
const TABLES = [
  { tag: Tag.cleared, table: 'cleared', valueBytesMax: 0 },
  { tag: Tag.account, table: 'accounts', valueBytesMax: ACCOUNT_VALUE_BYTES_MAX },
  { tag: Tag.slot, table: 'storage', valueBytesMax: 32 },
] as const
const EMPTY = new Uint8Array(0)

/** One page of a store's local layer. */
export interface LocalRows {
  /**
   * The rows, with tagged keys: first the accounts whose slots in the base state are hidden, then accounts,
   * then slots. An account or slot with an empty value does not exist.
   */
  readonly rows: readonly Row[]
  /** The key at which the next page starts, or undefined on the last page. */
  readonly next: Uint8Array | undefined
}

/**
 * Reads one page of a store's local layer, from the tagged key `from` on, with the values at `position`. It
 * covers the state tables and the diff layers, which hold the newest blocks' changes until they are merged
 * into the tables.
 */
export function readLocalRows(
  tx: Pick<ReadTx, 'get' | 'seek' | 'next'>,
  position: StatePosition,
  { from, rowsMax }: { readonly from: Uint8Array; readonly rowsMax: number },
): LocalRows {
  // Collect one key more than a page holds, which is where the next page starts.
  const keysInTables: Uint8Array[] = []
  for (const { tag, table } of TABLES) {
    if (tag < (from[0] as number)) continue
    let row = tx.seek(table, tag === from[0] ? from.subarray(1) : FIRST_KEY)
    for (; row !== undefined && keysInTables.length <= rowsMax; row = tx.next(table))
      keysInTables.push(withTag(tag, row.key))
  }

  const keys = [...keysInTables, ...keysInLayers(position.diffLayers, from, rowsMax + 1)]
    .sort(compareBytes)
    .filter((key, i, all) => i === 0 || compareBytes(key, all[i - 1] as Uint8Array) !== 0)

  // Read the values at the position's block, and skip the keys that only a later block has added. For a
  // marker, `clearedAt` is the first block that cleared the account's storage.
  const valueOf = (key: Uint8Array): Uint8Array | undefined => {
    if (key[0] !== Tag.cleared) return localValue(tx, position, key)
    return (clearedAt(tx, position, accountIn(key)) as number) <= position.number ? EMPTY : undefined
  }
  const rows: Row[] = []
  for (const key of keys.slice(0, rowsMax)) {
    const value = valueOf(key)
    if (value !== undefined) rows.push({ key, value })
  }

  return { rows, next: keys[rowsMax] }
}

/**
 * Writes local rows to the overlay.
 *
 * @throws Fault state-sync/malformed if a key or value has the wrong length
 */
export function putOverlay(tx: Pick<WriteTx, 'put'>, rows: readonly Row[]): void {
  for (const { key, value } of rows) {
    // No value is valid for an unknown tag.
    const valueBytesMax = TABLES[key[0] as number]?.valueBytesMax ?? -1
    if (key.length !== taggedBytes(key, 0) || value.length > valueBytesMax)
      throw new Fault('state-sync/malformed', 'invalid state change: account or slot has the wrong length')

    tx.put(key[0] === Tag.cleared ? 'cleared' : OVERLAY, key.subarray(1), value)
  }
}

/** Removes all rows of the overlay. It writes nothing if there are none. */
export function clearOverlay(kv: KeyValue): void {
  for (const table of ['cleared', OVERLAY] as const)
    if (reading(kv, (tx) => tx.seek(table, FIRST_KEY) !== undefined)) kv.clear(table)
}

/**
 * Merges the overlay's values into a range. The result ends early if the overlay has more than `changesMax`
 * rows within the range.
 */
export function applyOverlay(
  tx: Pick<ReadTx, 'get' | 'seek' | 'next'>,
  range: Range,
  changesMax: number,
): Range {
  const changes: Entry[] = []
  let { to } = range
  for (let row = tx.seek(OVERLAY, range.from); row && compareBytes(row.key, to) < 0; row = tx.next(OVERLAY)) {
    if (changes.length === changesMax) to = row.key.slice()
    else changes.push({ ...splitKey(row.key.slice()), value: row.value.slice() })
  }

  const isCleared = clearedInOverlay(tx)
  const entries = range.entries.filter(({ account, slot }) => slot.length === 0 || !isCleared(account))
  return withChanges({ from: range.from, to, entries }, changes)
}

/**
 * Creates a test of whether the overlay hides the base slots of a key's account. The test caches its result
 * for the last account, so it is fastest in key order.
 */
export function clearedInOverlay(tx: Pick<ReadTx, 'get' | 'seek'>): (key: Uint8Array) => boolean {
  if (tx.seek('cleared', FIRST_KEY) === undefined) return () => false

  let last = { account: EMPTY as Uint8Array, isCleared: false }
  return (key) => {
    const account = key.subarray(0, HASH_BYTES)
    if (!equalBytes(account, last.account))
      last = { account, isCleared: tx.get('cleared', account) !== undefined }
    return last.isCleared
  }
}
