/** Computes a state root from the state's entries in key order, without storing a trie. */
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { ACCOUNT_BYTES } from '#ethereum/chain/state-view.ts'
import { RootBuilder } from '#ethereum/chain/trie/root-builder.ts'
import { equalBytes, toHex, trimZeros } from '#base/lib/bytes.ts'
import type { Entry } from '#store/base-state/entries.ts'
import { codeHashIn, decodeAccount } from '#store/rows/rows.ts'
import { type Difference, difference } from './check-trie.ts'

export interface StateRoot {
  readonly kind: 'root'
  readonly root: Uint8Array
  readonly accounts: number
  readonly slots: number
}

/**
 * Computes the state root of entries in key order, in constant memory. Reports a mismatch instead if a slot has
 * no account or a contract's code is missing.
 */
export function computeStateRoot(
  entries: Iterable<Entry>,
  hasCode: (hash: Uint8Array) => boolean,
): StateRoot | Difference {
  const [trie, storage] = [new RootBuilder(), new RootBuilder()]
  const counts = { accounts: 0, slots: 0 }
  let owner: Entry | undefined
  const finishOwner = (): void =>
    owner && trie.leaf(owner.account, encodeAccountLeaf(owner.value, storage.root()))
  for (const entry of entries) {
    if (entry.slot.length > 0) {
      if (owner === undefined || !equalBytes(owner.account, entry.account))
        return difference(`the owner of slot ${toHex(entry.slot)}`, entry.account)
      storage.leaf(entry.slot, encodeRlp(entry.value))
      counts.slots++
      continue
    }
    finishOwner()
    owner = entry
    counts.accounts++
    const codeHash = codeHashIn(entry.value)
    if (codeHash && !hasCode(codeHash)) return difference(`the code of ${toHex(entry.account)}`, codeHash)
  }
  finishOwner()
  return { kind: 'root', root: trie.root(), ...counts }
}

/** Encodes a stored account as the RLP value of its state trie leaf. */
export function encodeAccountLeaf(row: Uint8Array, storageRoot: Uint8Array): Uint8Array {
  const account = new Uint8Array(ACCOUNT_BYTES)
  decodeAccount(row, account)
  const [nonce, balance] = [account.subarray(0, 8), account.subarray(8, 40)]
  return encodeRlp([trimZeros(nonce), trimZeros(balance), storageRoot, account.subarray(40)])
}
