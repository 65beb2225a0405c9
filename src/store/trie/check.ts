/**
 * Integrity check of a store with the full state in its tables of accounts and slots (the *flat state*). If
 * the store has a state trie, the trie is verified against the head's header and compared with the flat
 * state, which identifies the first key that differs. Otherwise only the root of the flat state is compared.
 */
import { leafValue } from '#ethereum/chain/trie/leaves.ts'
import { ACCOUNTS, storageOwner, type TrieReader } from '#ethereum/chain/trie/rows.ts'
import { accountRlp, type HashedChanges } from '#ethereum/chain/trie/state-trie.ts'
import { trieRootOf } from '#ethereum/chain/trie/update.ts'
import { assert } from '#base/lib/assert.ts'
import { compareBytes, equalBytes, toHex } from '#base/lib/bytes.ts'
import type { KeyValue, ReadTx, Row } from '#base/io/storage/key-value.ts'
import { type Entry, FIRST_KEY, keyOf, NO_SLOT, splitKey } from '#store/base-state/entries.ts'
import { readHeader } from '#store/rows/chain-rows.ts'
import { readStatus } from '#store/meta.ts'
import { trieReader } from './block-trie.ts'
import { checkTrie, type Difference, difference } from './check-trie.ts'
import { computeStateRoot } from './compute-root.ts'
import { changesOfEntries } from './state-changes.ts'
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

/** Number of rows between two progress reports. */
const PROGRESS_INTERVAL = 1_000

/**
 * Verifies the flat state, and the trie if there is one, against the head's state root. All recent changes
 * (diff layers) must have been merged into the tables, and the store must not be written during the check.
 *
 * @returns `equal` with the account and slot counts, or `differs` with the first difference
 */
export function checkState(tx: ReadTx, { onProgress }: Pick<CheckDeps, 'onProgress'>): CheckResult {
  const status = readStatus(tx)
  const { head } = status.heads
  assert(status.diffLayers.blocks === 0, 'diff layers must be flushed before a store is checked')

  const expected = readHeader(tx, head.number)?.stateRoot ?? new Uint8Array(32)
  const accounts = countRows(tx, 'accounts')
  const slots = countRows(tx, 'storage')

  function* entries(): Generator<Entry> {
    let done = 0
    for (const entry of stateEntries(tx)) {
      yield entry
      done++
      if (done % PROGRESS_INTERVAL === 0) onProgress(done, accounts + slots)
    }
  }
  const equal = { kind: 'equal', block: head.number, root: expected, accounts, slots } as const

  // Without a verified trie, compare only the root of the flat state.
  if (readTrie(tx, status).kind !== 'verified') {
    const result = computeStateRoot(entries(), () => true)
    if (result.kind === 'differs') return result
    if (equalBytes(result.root, expected)) return equal
    return difference(`the state root of block ${head.number}`, expected, result.root)
  }

  // Check the trie against the header, then each row against its leaf, and finally that the trie has no other leaves.
  const trie = trieReader(tx)
  let leaves = 0
  const found = checkTrie(trie, expected, () => leaves++) ?? compareEntries(entries(), trie)
  if (found !== undefined) return found
  return leaves === accounts + slots ? equal : findExtraLeaf(tx, expected)
}

function countRows(tx: ReadTx, table: 'accounts' | 'storage'): number {
  let count = 0
  for (let row = tx.seek(table, new Uint8Array(1)); row !== undefined; row = tx.next(table)) count++
  return count
}

/** Yields copies of all rows of the state tables, each account before its slots. */
function* stateEntries(tx: ReadTx): Generator<Entry> {
  const copy = (row: Row | undefined) => row && { key: row.key.slice(), value: row.value.slice() }
  let account = copy(tx.seek('accounts', FIRST_KEY))
  let slot = copy(tx.seek('storage', FIRST_KEY))

  while (account ?? slot) {
    const isSlot = account === undefined || (slot !== undefined && compareBytes(slot.key, account.key) < 0)
    const { key, value } = (isSlot ? slot : account) as Row
    yield { ...splitKey(key), value }
    if (isSlot) slot = copy(tx.next('storage'))
    else account = copy(tx.next('accounts'))
  }
}

/** Finds the first entry of the flat state whose leaf is missing or has another value. */
function compareEntries(entries: Iterable<Entry>, trie: TrieReader): Difference | undefined {
  for (const entry of entries) {
    const { key, account, slots } = changesOfEntries([entry])[0] as HashedChanges
    const owner = storageOwner(key)
    const slot = slots[0]

    // Compare the leaf's value with the one that the flat row encodes to.
    const stored = slot ? leafValue(trie, owner, slot.key) : leafValue(trie, ACCOUNTS, key)
    const flat = typeof account === 'object' ? accountRlp(account, trieRootOf(trie, owner)) : slot?.value
    const encoded = typeof flat === 'object' ? flat : undefined
    const isEqual = stored !== undefined && encoded !== undefined && equalBytes(stored, encoded)
    if (!isEqual) return difference(describeKey(entry), stored, encoded)
  }
  return undefined
}

/** Finds the first leaf that has no row in the flat state. */
function findExtraLeaf(tx: ReadTx, root: Uint8Array): Difference {
  let what: string | undefined
  checkTrie(trieReader(tx), root, (account, slot = NO_SLOT) => {
    if (tx.get(slot.length > 0 ? 'storage' : 'accounts', keyOf({ account, slot })) === undefined)
      what ??= describeKey({ account, slot })
  })

  if (what !== undefined)
    return { kind: 'differs', what, expected: 'a leaf of the trie', computed: 'nothing' }
  return { kind: 'differs', what: 'the number of slots without an account', expected: '0', computed: 'more' }
}

function describeKey({ account, slot }: Omit<Entry, 'value'>): string {
  return `${slot.length > 0 ? `slot hash ${toHex(slot)} of ` : ''}account hash ${toHex(account)}`
}
