/** Converts the store's encodings of accounts and slots (rows/rows.ts) into changes to the state trie. */
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { ACCOUNT_BYTES } from '#ethereum/chain/state-view.ts'
import { type HashedChanges, noChanges } from '#ethereum/chain/trie/state-trie.ts'
import { equalBytes, shortLived } from '#base/lib/bytes.ts'
import type { Row } from '#base/io/storage/key-value.ts'
import { compareEntries, type Entry, splitKey } from '#store/base-state/entries.ts'
import { decodeAccount } from '#store/rows/rows.ts'

/**
 * Sorts rows of the state tables and groups them by account. An empty value removes a leaf.
 *
 * @param rows with distinct hashed keys
 */
export function changesOfRows(rows: readonly Row[]): HashedChanges[] {
  return changesOfEntries(rows.map(({ key, value }) => ({ ...splitKey(key), value })).sort(compareEntries))
}

/** Groups entries, which must be in key order, by account. An empty value removes a leaf. */
export function changesOfEntries(entries: readonly Entry[]): HashedChanges[] {
  const accounts: HashedChanges[] = []
  let changes: HashedChanges | undefined

  for (const { account, slot, value } of entries) {
    // Start a new group at each new account. Entries of one account usually share the same array for its hash.
    if (changes === undefined || (changes.key !== account && !equalBytes(changes.key, account))) {
      changes = noChanges(account)
      accounts.push(changes)
    }

    if (slot.length === 0) changes.account = accountOf(value)
    else changes.slots.push(slotOf(slot, value))
  }

  return accounts
}

function accountOf(stored: Uint8Array): HashedChanges['account'] {
  if (stored.length === 0) return 'deleted'
  const account = shortLived(ACCOUNT_BYTES)
  decodeAccount(stored, account)
  return account
}

function slotOf(key: Uint8Array, stored: Uint8Array): HashedChanges['slots'][number] {
  return { key, value: stored.length === 0 ? undefined : encodeRlp(stored) }
}
