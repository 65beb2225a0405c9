/**
 * Computes the rows in which a state's trie is stored, one for each branch and each root, from the state's
 * accounts and slots in key order. It needs no store, so it can run while a snapshot is created. A row is
 * complete once no later key can lie below it, so only the rows above the last account and the last slot are
 * held in memory.
 */
import {
  ACCOUNTS,
  accountOfRow,
  branchKey,
  rootKey,
  storageOwner,
  type TrieReader,
} from '#ethereum/chain/trie/rows.ts'
import { type HashedChanges, updateHashedState } from '#ethereum/chain/trie/state-trie.ts'
import { KEY_NIBBLES } from '#ethereum/chain/trie/root-builder.ts'
import { BranchRows, trieRootOf } from '#ethereum/chain/trie/update.ts'
import { compareBytes, equalBytes } from '#base/lib/bytes.ts'
import type { Row } from '#base/io/storage/key-value.ts'
import type { Entry } from '#store/base-state/entries.ts'
import { RowBuffer } from './row-buffer.ts'
import { changesOfEntries } from './state-changes.ts'

/**
 * The next rows of the storage tries and of the account trie. Each list continues an ascending stream, and
 * all keys of `storage` sort before those of `accounts`.
 */
export interface TrieRowBatch {
  readonly storage: Row[]
  readonly accounts: Row[]
}

export class TrieRowStream {
  readonly #branches = new BranchRows()
  /** The rows that may still change. */
  #open: Row[] = []
  readonly #reader: TrieReader = { get: (key) => this.#open.find((row) => equalBytes(row.key, key))?.value }

  /** Adds the next entries, none of which may be empty, and returns the rows that they complete. */
  add(entries: readonly Entry[]): TrieRowBatch {
    const changes = changesOfEntries(entries)
    if (changes.length === 0) return split([])

    const buffer = new RowBuffer(this.#reader)
    updateHashedState(buffer, changes, this.#branches)
    const written = buffer.take().map(({ key, row }) => ({ key, value: row as Uint8Array }))

    // Keep only the first version of each row. The sort is stable, so that is the new one.
    const rows = [...written, ...this.#open]
      .sort((a, b) => compareBytes(a.key, b.key))
      .filter((row, i, all) => i === 0 || !equalBytes(row.key, (all[i - 1] as Row).key))

    const isOpen = openRowTest(changes.at(-1) as HashedChanges)
    this.#open = rows.filter(isOpen)
    return split(rows.filter((row) => !isOpen(row)))
  }

  /** Returns the remaining rows and the 32-byte state root. */
  finish(): TrieRowBatch & { readonly root: Uint8Array } {
    return { ...split(this.#open), root: trieRootOf(this.#reader, ACCOUNTS) }
  }
}

/**
 * Creates a test of whether a row may still change after these changes, the last so far. That holds for the
 * branches above the last account and above its last slot. They are the rows that sort after the leaf's full
 * path, because a branch sorts after all rows below it.
 */
function openRowTest({ key: account, slots }: HashedChanges): (row: Row) => boolean {
  const owner = storageOwner(account)
  const slot = slots.at(-1)?.key
  const lastSlot = slot === undefined ? rootKey(owner) : branchKey(owner, slot, KEY_NIBBLES)
  const lastAccount = branchKey(ACCOUNTS, account, KEY_NIBBLES)
  return ({ key }) => compareBytes(key, key[0] === ACCOUNTS[0] ? lastAccount : lastSlot) >= 0
}

/** Splits sorted rows into those of the storage tries and those of the account trie. */
function split(rows: readonly Row[]): TrieRowBatch {
  const first = rows.findIndex(({ key }) => accountOfRow(key) === undefined)
  const end = first < 0 ? rows.length : first
  return { storage: rows.slice(0, end), accounts: rows.slice(end) }
}
