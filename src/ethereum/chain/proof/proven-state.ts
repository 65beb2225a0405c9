/**
 * The partial state of a block, backed by the trie nodes in a witness. It serves reads to the EVM and
 * computes the state root after a delta. Each account and slot is looked up only once.
 */
import type { Address, Hash32 } from '#ethereum/chain/block/block-ref.ts'
import type { Witness } from '#ethereum/chain/block/witness.ts'
import { wordKey } from '#ethereum/chain/codec/map-key.ts'
import { decodeRlp, encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpBytes } from '#ethereum/chain/codec/rlp-fields.ts'
import type { Delta } from '#ethereum/chain/delta/delta.ts'
import { ACCOUNT_BYTES, Lookup, type HashedReads, type StateView } from '#ethereum/chain/state-view.ts'
import { accountRlp, groupByAccount } from '#ethereum/chain/trie/state-trie.ts'
import { EMPTY_TRIE_ROOT } from '#ethereum/chain/trie/trie-root.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { assert } from '#base/lib/assert.ts'
import { equalBytes, fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { type AccountLeaf, accountLeaf } from './account-leaf.ts'
import type { Ancestors } from './ancestors.ts'
import { type LeafChange, MissingNode, PartialTrie } from './partial-trie.ts'
import { Preimages } from './preimages.ts'

const EMPTY_ROOT = fromHex(EMPTY_TRIE_ROOT)
/**
 * End offsets of the nonce and the balance in the bytes that `account` writes. A leaf's integers have no
 * leading zeros, so they are right-aligned there.
 */
const NONCE_END = 8
const BALANCE_END = 40

interface Account {
  readonly hashedAddress: Uint8Array
  /** Undefined where the account does not exist. */
  readonly leaf: AccountLeaf | undefined
  readonly storage: PartialTrie
  readonly slots: Map<Hex, Slot>
}

interface Slot {
  /** Without leading zeros; undefined where the slot is zero. */
  readonly value: Uint8Array | undefined
}

/**
 * A trie node that the witness lacks, and that was assumed to be a branch. Deleting this account or slot left
 * it as the only child of its parent, which then collapses in a way that depends on the child's type.
 */
export interface AssumedNode {
  readonly hash: Hex
  readonly address: Hex
  readonly slot?: Hex
}

/**
 * Serves state reads that are verified against a state root. Keys that the witness does not cover read as
 * missing.
 */
export class ProvenState implements StateView {
  readonly #nodes: Preimages
  readonly #codes: Preimages
  readonly #ancestors: Ancestors
  readonly #trie: PartialTrie
  readonly #accounts = new Map<Hex, Account>()
  readonly #accountsByHash = new Map<string, Account>()

  /** @param root the state root of the block */
  constructor(root: Uint8Array, witness: Pick<Witness, 'state' | 'codes'>, ancestors: Ancestors) {
    this.#nodes = new Preimages(witness.state)
    this.#codes = new Preimages(witness.codes)
    this.#ancestors = ancestors
    this.#trie = new PartialTrie(root, this.#nodes)
  }

  account(address: Address, out: Uint8Array): Lookup {
    return orMissing(() => writeAccount(this.#account(address), out))
  }

  slot(address: Address, slot: Hash32, out: Uint8Array): Lookup {
    return orMissing(() => writeSlot(this.#slot(this.#account(address), slot), out))
  }

  readonly byHash: HashedReads = {
    account: (hash, out) => orMissing(() => writeAccount(this.#accountByHash(hash), out)),
    slot: (account, hash, out) =>
      orMissing(() => writeSlot(slotIn(this.#accountByHash(account).storage, hash), out)),
  }

  /**
   * Returns whether the account has storage. Call it only for an account that has been read, because it
   * throws if the witness lacks the account.
   */
  hasStorage(address: Address): boolean {
    return !equalBytes(this.#account(address).leaf?.storageRoot ?? EMPTY_ROOT, EMPTY_ROOT)
  }

  /** Lists the slots if the witness has the account's whole storage trie. */
  slotKeys(address: Address): { hash: Hash32 }[] | undefined {
    try {
      return Array.from(this.#account(address).storage.keys(), (hash) => ({ hash }))
    } catch (error) {
      if (error instanceof MissingNode) return undefined
      throw error
    }
  }

  code(codeHash: Hash32): Uint8Array | undefined {
    return this.#codes.get(codeHash)
  }

  blockHash(number: number, out: Uint8Array): Lookup {
    const hash = this.#ancestors.hashAt(number)
    if (hash === undefined) return Lookup.missing
    out.set(fromHex(hash))
    return Lookup.found
  }

  /**
   * Computes the state root after a block's delta. Call it only once, because it modifies the view's tries.
   *
   * @throws MissingNode
   */
  rootAfter(delta: Delta): Uint8Array {
    const changes = groupByAccount(delta).map(({ key, account: record, slots }): LeafChange => {
      if (record === 'deleted') return { key, value: undefined }

      const { leaf, storage } = this.#accountByHash(key)
      storage.change(slots)
      if (record !== 'unchanged') return { key, value: accountRlp(record, storage.root()) }
      assert(leaf !== undefined, 'account with a changed slot must exist')
      return { key, value: encodeRlp([leaf.nonce, leaf.balance, storage.root(), leaf.codeHash]) }
    })

    this.#trie.change(changes)
    return this.#trie.root()
  }

  /**
   * Returns an account's storage root, including the changes of {@link rootAfter}, or undefined unless the
   * witness proves that the account exists.
   */
  storageRoot(address: Address): Uint8Array | undefined {
    const isFound = this.account(address, new Uint8Array(ACCOUNT_BYTES)) === Lookup.found
    return isFound ? this.#account(address).storage.root() : undefined
  }

  /**
   * Lists the unknown nodes that {@link rootAfter} assumed to be branches. If an assumption is false, the
   * root is wrong.
   */
  assumed(): readonly AssumedNode[] {
    const all: AssumedNode[] = []
    for (const [address, { hashedAddress, storage, slots }] of this.#accounts) {
      const hash = this.#trie.assumed.get(wordKey(hashedAddress))
      if (hash !== undefined) all.push({ hash, address })
      if (storage.assumed.size === 0) continue

      for (const slot of slots.keys()) {
        const siblingHash = storage.assumed.get(wordKey(keccak256(fromHex(slot))))
        if (siblingHash !== undefined) all.push({ hash: siblingHash, address, slot })
      }
    }
    return all
  }

  #account(address: Address): Account {
    const text = toHex(address)
    let account = this.#accounts.get(text)
    if (account === undefined) {
      account = this.#accountByHash(keccak256(address))
      this.#accounts.set(text, account)
    }
    return account
  }

  #accountByHash(hashedAddress: Hash32): Account {
    const text = wordKey(hashedAddress)
    let account = this.#accountsByHash.get(text)
    if (account === undefined) {
      const rlp = this.#trie.get(hashedAddress)
      const leaf = rlp && accountLeaf(rlp)
      const storage = new PartialTrie(leaf?.storageRoot ?? EMPTY_ROOT, this.#nodes)
      account = { hashedAddress, leaf, storage, slots: new Map() }
      this.#accountsByHash.set(text, account)
    }
    return account
  }

  #slot({ storage, slots }: Account, key: Hash32): Slot {
    const text = toHex(key)
    let slot = slots.get(text)
    if (slot === undefined) {
      slot = slotIn(storage, keccak256(key))
      slots.set(text, slot)
    }
    return slot
  }
}

function slotIn(storage: PartialTrie, hash: Hash32): Slot {
  const rlp = storage.get(hash)
  return { value: rlp && rlpBytes(decodeRlp(rlp), 'a slot') }
}

function writeAccount({ leaf }: Account, out: Uint8Array): Lookup {
  if (leaf === undefined) return Lookup.absent
  out.fill(0, 0, BALANCE_END)
  out.set(leaf.nonce, NONCE_END - leaf.nonce.length)
  out.set(leaf.balance, BALANCE_END - leaf.balance.length)
  out.set(leaf.codeHash, BALANCE_END)
  return Lookup.found
}

function writeSlot({ value }: Slot, out: Uint8Array): Lookup {
  out.fill(0, 0, 32)
  if (value === undefined) return Lookup.absent
  out.set(value, 32 - value.length)
  return Lookup.found
}

function orMissing(read: () => Lookup): Lookup {
  try {
    return read()
  } catch (error) {
    if (error instanceof MissingNode) return Lookup.missing
    throw error
  }
}
