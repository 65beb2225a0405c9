/**
 * Integrity check of a store with the full state in its tables. If the store has a state trie, the trie is verified
 * against the head's header and compared with the flat state, which identifies the first key that differs.
 * Otherwise a temporary trie is built, and only its root is compared.
 */
import { leafValue } from '#chain/trie/leaves.ts'
import { ACCOUNTS, storageOwner, type TrieReader } from '#chain/trie/rows.ts'
import { accountRlp, type HashedChanges, updateHashedState } from '#chain/trie/state-trie.ts'
import { trieRootOf } from '#chain/trie/update.ts'
import { assert } from '#lib/assert.ts'
import { concatBytes, equalBytes, toHex } from '#lib/bytes.ts'
import { type KeyValue, reading, type ReadTx, type Row } from '#io/storage/key-value.ts'
import { slotKey } from '#store/base-state/base.ts'
import { keccak256 } from '#wasm/keccak.ts'
import { readHeader } from '#store/rows/chain-rows.ts'
import { readStatus } from '#store/meta.ts'
import { rowsWithoutHistory, stateRootOf, trieReader } from './block-trie.ts'
import { checkTrie, type Difference, difference } from './check-trie.ts'
import { changesOfRows } from './state-changes.ts'
import { readTrie } from './trie-status.ts'

export type CheckResult =
  | {
      readonly kind: 'equal'
      readonly block: number
      readonly root: Uint8Array
      readonly accounts: number
      readonly slots: number
    }
  | Difference

export interface CheckDeps {
  /** Creates an empty store for temporary rows. */
  readonly scratch: () => KeyValue
  readonly onProgress: (leaves: number, of: number) => void
}

/** Maximum rows per transaction of the temporary store. */
const ROWS_MAX = 8_000
const ADDRESS_BYTES = 20

/**
 * Verifies the flat state, and the trie if there is one, against the head's state root. The store must have
 * no diff layers, and must not be written during the check.
 *
 * @returns `equal` with the account and slot counts, or `differs` with the first difference
 */
export function checkState(tx: ReadTx, { scratch, onProgress }: CheckDeps): CheckResult {
  const status = readStatus(tx)
  const { head } = status.heads
  assert(status.diffLayers.blocks === 0, 'diff layers must be flushed before a store is checked')
  const expected = readHeader(tx, head.number)?.stateRoot ?? new Uint8Array(32)
  const [accounts, slots] = [countRows(tx, 'accounts'), countRows(tx, 'storage')]
  let done = 0
  function* pages(): Generator<Row[]> {
    for (const rows of statePages(tx)) {
      yield rows
      onProgress((done += rows.length), accounts + slots)
    }
  }
  const equal = { kind: 'equal', block: head.number, root: expected, accounts, slots } as const
  if (readTrie(tx, status).kind !== 'verified') {
    const root = temporaryRoot(pages(), scratch())
    return equalBytes(root, expected)
      ? equal
      : difference(`the state root of block ${head.number}`, expected, root)
  }
  const trie = trieReader(tx)
  let leaves = 0
  return (
    checkTrie(trie, expected, () => leaves++) ??
    compareRows(pages(), trie) ??
    (leaves === accounts + slots ? equal : findExtraLeaf(tx, expected, scratch()))
  )
}

function countRows(tx: ReadTx, table: 'accounts' | 'storage'): number {
  let count = 0
  for (let row = tx.seek(table, new Uint8Array(1)); row !== undefined; row = tx.next(table)) count++
  return count
}

/** Yields copies of all rows of the state tables, the slots first. */
function* statePages(tx: ReadTx): Generator<Row[]> {
  for (const table of ['storage', 'accounts'] as const)
    for (let from: Uint8Array | undefined = new Uint8Array(1); from !== undefined; ) {
      const rows: Row[] = []
      let row = tx.seek(table, from)
      for (; row !== undefined && rows.length < ROWS_MAX; row = tx.next(table))
        rows.push({ key: row.key.slice(), value: row.value.slice() })
      from = row?.key.slice()
      yield rows
    }
}

function temporaryRoot(pages: Iterable<Row[]>, scratch: KeyValue): Uint8Array {
  for (const rows of pages)
    scratch.write((tx) => updateHashedState(rowsWithoutHistory(tx), changesOfRows(rows)))
  return reading(scratch, stateRootOf)
}

/** Finds the first row of the flat state whose leaf is missing or has another value. */
function compareRows(pages: Iterable<Row[]>, trie: TrieReader): Difference | undefined {
  for (const rows of pages)
    for (const row of rows) {
      const { key, account, slots } = changesOfRows([row])[0] as HashedChanges
      const [owner, slot] = [storageOwner(key), slots[0]]
      const stored = slot ? leafValue(trie, owner, slot.key) : leafValue(trie, ACCOUNTS, key)
      const flat = typeof account === 'object' ? accountRlp(account, trieRootOf(trie, owner)) : slot?.value
      if (stored !== undefined && typeof flat === 'object' && equalBytes(stored, flat)) continue
      const address = toHex(row.key, 0, ADDRESS_BYTES)
      const what = slot
        ? `${toHex(row.key, ADDRESS_BYTES)} in the storage of ${address}`
        : `${address} in the accounts`
      return difference(what, stored, typeof flat === 'object' ? flat : undefined)
    }
  return undefined
}

/** Finds the first leaf that has no row in the flat state. Its key is known only by hash. */
function findExtraLeaf(tx: ReadTx, root: Uint8Array, scratch: KeyValue): Difference {
  for (const rows of statePages(tx))
    scratch.write((hashed) => {
      for (const { key } of rows) {
        const [address, slot] = [key.subarray(0, ADDRESS_BYTES), key.subarray(ADDRESS_BYTES)]
        hashed.put(
          'storage',
          slot.length > 0 ? slotKey(address, slot) : keccak256(address),
          new Uint8Array(0),
        )
      }
    })
  let what: string | undefined
  reading(scratch, (hashed) =>
    checkTrie(trieReader(tx), root, (account, slot) => {
      if (hashed.get('storage', slot ? concatBytes(account, slot) : account) === undefined)
        what ??= `${slot ? `slot hash ${toHex(slot)} of ` : ''}account hash ${toHex(account)}`
    }),
  )
  return what === undefined
    ? { kind: 'differs', what: 'the number of slots without an account', expected: '0', computed: 'more' }
    : { kind: 'differs', what, expected: 'a leaf of the trie', computed: 'nothing' }
}
