/**
 * Computes a state root from the state's entries (accounts and slots) in key order, without storing a trie.
 */
import { shortLivedRlp } from '#ethereum/chain/codec/rlp.ts'
import { ACCOUNT_BYTES } from '#ethereum/chain/state-view.ts'
import { RootBuilder, type SavedRootBuilder } from '#ethereum/chain/trie/root-builder.ts'
import { equalBytes, fromHex, type Hex, shortLived, toHex, trimZeros } from '#base/lib/bytes.ts'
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
  const builder = new StateRootBuilder()
  const counts = { accounts: 0, slots: 0 }

  for (const entry of entries) {
    if (!builder.add(entry)) return difference(`the owner of slot ${toHex(entry.slot)}`, entry.account)
    if (entry.slot.length > 0) {
      counts.slots++
      continue
    }

    counts.accounts++
    const codeHash = codeHashIn(entry.value)
    if (codeHash && !hasCode(codeHash)) return difference(`the code of ${toHex(entry.account)}`, codeHash)
  }

  return { kind: 'root', root: builder.root(), ...counts }
}

/** The state of a `StateRootBuilder`, as JSON. */
export interface SavedStateRootBuilder {
  readonly trie: SavedRootBuilder
  readonly storage: SavedRootBuilder
  readonly owner?: readonly [account: Hex, value: Hex] | undefined
}

/** Computes a state root from entries that are added in key order, and that must stay unmodified. */
export class StateRootBuilder {
  readonly #trie: RootBuilder
  readonly #storage: RootBuilder
  /** The last account, whose leaf waits for the root of its storage. */
  #owner: Pick<Entry, 'account' | 'value'> | undefined

  constructor(saved?: SavedStateRootBuilder) {
    this.#trie = new RootBuilder(saved?.trie)
    this.#storage = new RootBuilder(saved?.storage)
    this.#owner = saved?.owner && { account: fromHex(saved.owner[0]), value: fromHex(saved.owner[1]) }
  }

  /** Adds the next entry. Returns false for a slot without an account. */
  add(entry: Entry): boolean {
    if (entry.slot.length === 0) {
      this.#finishOwner()
      this.#owner = entry
      return true
    }

    if (this.#owner === undefined || !equalBytes(this.#owner.account, entry.account)) return false
    this.#storage.leaf(entry.slot, shortLivedRlp(entry.value))
    return true
  }

  /** Returns the state from which a new builder can continue. */
  save(): SavedStateRootBuilder {
    const owner = this.#owner && ([toHex(this.#owner.account), toHex(this.#owner.value)] as const)
    return { trie: this.#trie.save(), storage: this.#storage.save(), owner }
  }

  /** Returns the root. Nothing may be added afterwards. */
  root(): Uint8Array {
    this.#finishOwner()
    return this.#trie.root()
  }

  /** Adds the last account to the account trie, now that its storage root is known. */
  #finishOwner(): void {
    const owner = this.#owner
    if (owner) this.#trie.leaf(owner.account, encodeAccountLeaf(owner.value, this.#storage.root()))
  }
}

/** Encodes a stored account as the RLP value of its state trie leaf. */
export function encodeAccountLeaf(row: Uint8Array, storageRoot: Uint8Array): Uint8Array {
  const account = shortLived(ACCOUNT_BYTES)
  decodeAccount(row, account)
  const nonce = account.subarray(0, 8)
  const balance = account.subarray(8, 40)
  return shortLivedRlp([trimZeros(nonce), trimZeros(balance), storageRoot, account.subarray(40)])
}
