/**
 * A state view for speculative execution on incomplete state. An unknown key is recorded and reads as absent,
 * so one run discovers many missing keys. The result is valid only if no key was recorded. Missing code
 * aborts the run instead, because the EVM instance caches code by hash for later runs.
 */
import type { Address, Hash32 } from '#ethereum/chain/block/block-ref.ts'
import { KeySet, type StateKeys } from '#ethereum/chain/proof/state-keys.ts'
import { EMPTY_CODE_HASH, Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'

/** The state that a run needed but did not have, as plain values. */
export interface MissingState {
  /** Accounts and slots of the parent state. */
  readonly keys: StateKeys
  /** Accounts of the parent state whose code is needed. */
  readonly codes: readonly Hex[]
  /**
   * Keys that the block deleted, if computing the new state root lacks trie nodes next to them. The proofs of
   * these keys after the block supply those trie nodes. This view never reports any.
   */
  readonly removed: StateKeys
  /** The oldest block whose hash is needed. */
  readonly blockHash?: number
}

/** The offset of the code hash in an account's record, after the nonce and the balance. */
const CODE_HASH_AT = 40

/** A view that records the keys which the one below it lacks, and lets execution go on without them. */
export class SpeculativeState implements StateView {
  readonly hasStorage?: NonNullable<StateView['hasStorage']>
  readonly slotKeys?: NonNullable<StateView['slotKeys']>

  readonly #known: StateView
  readonly #keys = new KeySet()
  readonly #codes = new Set<Hex>()
  /**
   * The address of an account with each code hash, because missing code must be requested from the node by
   * address.
   */
  readonly #ownerOf = new Map<Hex, Hex>()
  #blockHash: number | undefined

  constructor(known: StateView) {
    this.#known = known
    if (known.hasStorage) this.hasStorage = known.hasStorage.bind(known)
    if (known.slotKeys) this.slotKeys = known.slotKeys.bind(known)
  }

  /** Returns the missing state, or undefined if every read succeeded. */
  missing(): MissingState | undefined {
    if (this.#keys.size + this.#codes.size === 0 && this.#blockHash === undefined) return undefined
    const blockHash = this.#blockHash
    return {
      keys: this.#keys,
      codes: [...this.#codes],
      removed: new KeySet(),
      ...(blockHash !== undefined && { blockHash }),
    }
  }

  account(address: Address, out: Uint8Array): Lookup {
    const found = this.#known.account(address, out)
    if (found === Lookup.found) {
      const codeHash = toHex(out.subarray(CODE_HASH_AT))
      if (codeHash !== EMPTY_CODE_HASH) this.#ownerOf.set(codeHash, toHex(address))
    }
    if (found !== Lookup.missing) return found

    this.#keys.add(toHex(address))
    return Lookup.absent
  }

  slot(address: Address, slot: Hash32, out: Uint8Array): Lookup {
    const found = this.#known.slot(address, slot, out)
    if (found !== Lookup.missing) return found

    this.#keys.add(toHex(address), [toHex(slot)])
    out.fill(0, 0, 32)
    return Lookup.absent
  }

  code(codeHash: Hash32): Uint8Array | undefined {
    const code = this.#known.code(codeHash)
    const owner = code === undefined ? this.#ownerOf.get(toHex(codeHash)) : undefined
    if (owner !== undefined) this.#codes.add(owner)
    return code
  }

  blockHash(number: number, out: Uint8Array): Lookup {
    const found = this.#known.blockHash(number, out)
    if (found !== Lookup.missing) return found

    this.#blockHash = Math.min(number, this.#blockHash ?? number)
    out.fill(0, 0, 32)
    return Lookup.found
  }
}
