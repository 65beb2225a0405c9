/**
 * Updates the state trie for a bulk run of many blocks. The trie is updated once, in memory, with the last
 * value of each key, and its root is compared with the last header before anything is written.
 *
 * This is safe because the intermediate states are never read and the last root proves the resulting state. A
 * wrong value that a later delta overwrote has no effect on that state.
 */
import { zeroAccountColumns } from '#chain/delta/delta-builder.ts'
import type { Delta } from '#chain/delta/delta.ts'
import { ACCOUNT_BYTES } from '#chain/state-view.ts'
import type { TrieRows } from '#chain/trie/rows.ts'
import { updateStateTrie } from '#chain/trie/state-trie.ts'
import { compareBytes, concatBytes } from '#lib/bytes.ts'
import type { KeyValue, ReadTx, WriteTx } from '#io/storage/key-value.ts'
import type { LatestValue } from '#store/bulk/latest-values.ts'
import { decodeAccount, decodeSlot } from '#store/rows/rows.ts'
import { buildTrie } from './build.ts'

/** Maximum rows per transaction, because LMDB's list of dirty pages is bounded. */
const ROWS_MAX = 20_000

/** The last value of each key in its stored form, without slots that were wiped later. */
export interface LatestState {
  readonly accounts: readonly LatestValue[]
  readonly slots: readonly LatestValue[]
  /** Addresses whose storage was wiped, before all changes in `slots`. */
  readonly cleared: readonly Uint8Array[]
}

interface StagedRow {
  readonly key: Uint8Array
  /** Undefined where the row is removed. */
  readonly row: Uint8Array | undefined
}

export interface StagedTrie {
  readonly root: Uint8Array
  readonly rows: readonly StagedRow[]
}

/** Computes the trie after `latest`. The store still has the state before, and is not changed. */
export function stageTrie(kv: KeyValue, latest: LatestState): StagedTrie {
  const tx = kv.read()
  try {
    const staged = new Map<string, StagedRow>()
    const root = updateStateTrie(rowsOver(tx, staged), deltaOf(latest))
    return { root, rows: [...staged.values()].sort((a, b) => compareBytes(a.key, b.key)) }
  } finally {
    tx.release()
  }
}

function rowsOver(tx: ReadTx, staged: Map<string, StagedRow>): TrieRows {
  return {
    get(key) {
      const row = staged.get(textOf(key))
      return row === undefined ? tx.get('trie', key) : row.row
    },
    put: (key, row) => void staged.set(textOf(key), { key, row: row.slice() }),
    remove: (key) => void staged.set(textOf(key), { key, row: undefined }),
  }
}

/** Converts bytes to a string for use as a Map key, which is faster than hex. */
function textOf(bytes: Uint8Array): string {
  return String.fromCharCode.apply(null, bytes as unknown as number[])
}

export function writeStaged(kv: KeyValue, { rows }: StagedTrie): void {
  for (let from = 0; from < rows.length; from += ROWS_MAX)
    kv.write((tx) => {
      for (const { key, row } of rows.slice(from, from + ROWS_MAX)) {
        if (row === undefined) tx.remove('trie', key)
        else tx.put('trie', key, row)
      }
    })
}

/** Removes the trie and builds it again from the flat state. Returns the root, 32 bytes. */
export function rebuildTrie(kv: KeyValue): Uint8Array {
  while (kv.write(removeSome) === ROWS_MAX);
  return buildTrie(kv)
}

function removeSome(tx: WriteTx): number {
  const keys: Uint8Array[] = []
  for (let row = tx.seek('trie', new Uint8Array(1)); row && keys.length < ROWS_MAX; row = tx.next('trie'))
    keys.push(row.key.slice())
  for (const key of keys) tx.remove('trie', key)
  return keys.length
}

function deltaOf({ accounts, slots, cleared }: LatestState): Delta {
  return {
    accounts: accountColumns(accounts.toSorted((a, b) => compareBytes(a.key, b.key))),
    slots: slotColumns(slots.toSorted((a, b) => compareBytes(a.key, b.key))),
    cleared: concatBytes(...cleared),
    codes: [],
  }
}

function accountColumns(latest: readonly LatestValue[]): Delta['accounts'] {
  const columns = zeroAccountColumns(latest.length)
  const account = new Uint8Array(ACCOUNT_BYTES)
  latest.forEach(({ key, value }, i) => {
    columns.addresses.set(key, 20 * i)
    if (value.length === 0) return
    decodeAccount(value, account)
    columns.exists[i] = 1
    columns.nonces.set(account.subarray(0, 8), 8 * i)
    columns.balances.set(account.subarray(8, 40), 32 * i)
    columns.codeHashes.set(account.subarray(40, 72), 32 * i)
  })
  return columns
}

function slotColumns(latest: readonly LatestValue[]): Delta['slots'] {
  const count = latest.length
  const [addresses, keys, values] = [20, 32, 32].map((bytes) => new Uint8Array(bytes * count)) as [
    Uint8Array,
    Uint8Array,
    Uint8Array,
  ]
  latest.forEach(({ key, value }, i) => {
    addresses.set(key.subarray(0, 20), 20 * i)
    keys.set(key.subarray(20), 32 * i)
    decodeSlot(value, values.subarray(32 * i, 32 * i + 32))
  })
  return { count, addresses, keys, values }
}
