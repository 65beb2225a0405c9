/**
 * Lets a block run on incomplete state. An unknown key counts as absent and is recorded, so that one run
 * finds many missing keys. The result is valid only if no key was recorded. A missing code ends the run,
 * because the core caches codes by their hashes for later runs.
 */
import type { Address, Hash32 } from '#chain/block/block-ref.ts'
import { KeySet, type StateKeys } from '#chain/proof/state-keys.ts'
import { EMPTY_CODE_HASH, Lookup, type StateView } from '#chain/state-view.ts'
import { type Hex, toHex } from '#lib/bytes.ts'

/** What a run needs and does not have, as plain values. */
export interface MissingState {
  /** Of the state before the block. */
  readonly keys: StateKeys
  /** Accounts before the block whose codes are needed. */
  readonly codes: readonly Hex[]
  /** Keys that the block removed. Their proofs after the block have the nodes that are needed. */
  readonly removed: StateKeys
  /** The oldest block whose hash is needed. */
  readonly blockHash?: number
}

const CODE_HASH_AT = 40

export class GuessedState implements StateView {
  readonly #known: StateView
  readonly #keys = new KeySet()
  readonly #codes = new Set<Hex>()
  /** A code is asked for by an account that has it. */
  readonly #ownerOf = new Map<Hex, Hex>()
  #blockHash: number | undefined

  constructor(known: StateView) {
    this.#known = known
  }

  /** Undefined where nothing had to be guessed. */
  missing(): MissingState | undefined {
    if (this.#keys.size + this.#codes.size === 0 && this.#blockHash === undefined) return undefined
    const blockHash = this.#blockHash
    return {
      ...{ keys: this.#keys, codes: [...this.#codes], removed: new KeySet() },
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
    this.#keys.want(toHex(address))
    return Lookup.absent
  }

  slot(address: Address, slot: Hash32, out: Uint8Array): Lookup {
    const found = this.#known.slot(address, slot, out)
    if (found !== Lookup.missing) return found
    this.#keys.want(toHex(address), [toHex(slot)])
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
