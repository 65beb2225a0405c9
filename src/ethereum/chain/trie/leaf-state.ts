/**
 * Reads accounts and slots from the leaves of a stored trie. A store also has the *flat state*, a table of
 * the same values by key. That is faster to read, but the state root proves only the values in the trie.
 */
import type { Delta, ValuesBefore } from '#ethereum/chain/delta/delta.ts'
import { readAccount } from '#ethereum/chain/delta/delta-builder.ts'
import { ACCOUNT_BYTES, Lookup, type HashedReads, type StateView } from '#ethereum/chain/state-view.ts'
import { decodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpBytes, rlpList } from '#ethereum/chain/codec/rlp-fields.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { equalBytes } from '#base/lib/bytes.ts'
import { leafValue, leavesFrom } from './leaves.ts'
import { leafValueOf } from './reference.ts'
import { ACCOUNTS, rootKey, storageOwner, type TrieReader, type TrieRows } from './rows.ts'
import { accountRlp, groupByAccount, slotLeaf, storageRootIn, updateHashedState } from './state-trie.ts'

/**
 * Returns a view of the state in a trie, which is several times slower than the flat state. Code and block
 * hashes are not in the trie, so they are read from `rest`.
 */
export function leafState(
  rows: TrieReader,
  rest: Pick<StateView, 'code' | 'blockHash'>,
): StateView & { readonly byHash: HashedReads } {
  const byHash: HashedReads = {
    account(hash, out) {
      const leaf = leafValue(rows, ACCOUNTS, hash)
      if (leaf === undefined) return Lookup.absent

      const fields = rlpList(decodeRlp(leaf), 'an account')
      const nonce = rlpBytes(fields[0], 'nonce')
      const balance = rlpBytes(fields[1], 'balance')

      out.fill(0, 0, 40)
      out.set(nonce, 8 - nonce.length)
      out.set(balance, 40 - balance.length)
      out.set(rlpBytes(fields[3], 'codeHash'), 40)
      return Lookup.found
    },
    slot(account, hash, out) {
      const leaf = leafValue(rows, storageOwner(account), hash)
      out.fill(0, 0, 32)
      if (leaf === undefined) return Lookup.absent
      const value = rlpBytes(decodeRlp(leaf), 'a slot')
      out.set(value, 32 - value.length)
      return Lookup.found
    },
  }

  return {
    byHash,
    account: (address, out) => byHash.account(keccak256(address), out),
    slot: (address, slot, out) => byHash.slot(keccak256(address), keccak256(slot), out),
    *slotKeys(address) {
      for (const { key } of leavesFrom(rows, storageOwner(keccak256(address)), new Uint8Array(32)))
        yield { hash: key.slice() }
    },
    hasStorage: (address) => rows.get(rootKey(storageOwner(keccak256(address)))) !== undefined,
    code: (hash) => rest.code(hash),
    blockHash: (number, out) => rest.blockHash(number, out),
  }
}

/**
 * Applies a delta to the tries, and checks `before`, the values that the delta is said to replace, against
 * the old leaves. The new root does not prove those values, because a block may overwrite a value without
 * depending on it.
 */
export function replaceLeaves(
  rows: TrieRows,
  delta: Delta,
  before: ValuesBefore,
): { readonly root: Uint8Array; readonly isBeforeRight: boolean } {
  // Collect the replaced leaves during the update. The map is keyed by the identity of the arrays in `keys`.
  const keys = { accounts: [] as Uint8Array[], slots: [] as Uint8Array[] }
  const leaves = new Map<Uint8Array, Uint8Array>()
  const replaced: TrieRows['replaced'] = (key, leaf) => {
    leaves.set(key, leafValueOf(leaf))
  }
  const root = updateHashedState({ ...rows, replaced }, groupByAccount(delta, keys))

  const accounts = { ...delta.accounts, ...before }
  const record = new Uint8Array(ACCOUNT_BYTES)
  const isAccountRight = (key: Uint8Array, i: number): boolean => {
    const leaf = leaves.get(key)
    if (readAccount(accounts, i, record) !== Lookup.found) return leaf === undefined
    return leaf !== undefined && equalBytes(leaf, accountRlp(record, storageRootIn(leaf)))
  }
  const isSlotRight = (key: Uint8Array, i: number): boolean => {
    const leaf = leaves.get(key)
    const claimed = slotLeaf(before.slotValues, 32 * i)
    return leaf && claimed ? equalBytes(leaf, claimed) : leaf === claimed
  }

  return { root, isBeforeRight: keys.accounts.every(isAccountRight) && keys.slots.every(isSlotRight) }
}
