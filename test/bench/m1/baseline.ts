/**
 * The baseline of the apply benchmark: it writes the same rows in the same transactions as the applier, but
 * reads and computes nothing. The rows are recorded while the production code applies the block to a separate
 * store, because doing so in the measured store would load all affected pages into memory.
 */
import type { KeyValue, Table, WriteTx } from '#io/storage/key-value.ts'

interface RowChange {
  readonly table: Table
  readonly key: Uint8Array
  /** Undefined if the row is removed. */
  readonly value: Uint8Array | undefined
  /** The key is greater than all others in its table. */
  readonly isLast?: true
}

type Transactions = readonly (readonly RowChange[])[]

/** Wraps a store so that `rowsOf` returns the rows that `work` writes, grouped by transaction. */
export function recordWrites(kv: KeyValue): { kv: KeyValue; rowsOf(work: () => void): Transactions } {
  const transactions: RowChange[][] = []
  const write: KeyValue['write'] = (each) => {
    const rows: RowChange[] = []
    transactions.push(rows)
    return kv.write((tx) => each(watch(tx, rows)))
  }
  return {
    kv: { ...kv, write },
    rowsOf(work) {
      work()
      return transactions.splice(0)
    },
  }
}

/** Replays recorded transactions on a store. */
export function writeRows(kv: KeyValue, transactions: Transactions): void {
  for (const rows of transactions)
    kv.write((tx) => {
      for (const { table, key, value, isLast } of rows)
        if (value === undefined) tx.remove(table, key)
        else if (isLast === true) tx.append(table, key, value)
        else tx.put(table, key, value)
    })
}

function watch(tx: WriteTx, into: RowChange[]): WriteTx {
  return {
    get: (table, key) => tx.get(table, key),
    seek: (table, key) => tx.seek(table, key),
    seekBefore: (table, key) => tx.seekBefore(table, key),
    next: (table) => tx.next(table),
    put(table, key, value) {
      into.push({ table, key: key.slice(), value: value.slice() })
      tx.put(table, key, value)
    },
    append(table, key, value) {
      into.push({ table, key: key.slice(), value: value.slice(), isLast: true })
      tx.append(table, key, value)
    },
    insert(table, key, value) {
      const isNew = tx.insert(table, key, value)
      if (isNew) into.push({ table, key: key.slice(), value: value.slice() })
      return isNew
    },
    remove(table, key) {
      into.push({ table, key: key.slice(), value: undefined })
      return tx.remove(table, key)
    },
  }
}
