/** An in-memory state overlay for the deltas of blocks that are not stored, such as those of a side chain. */
import type { Address, Hash32 } from '#ethereum/chain/block/block-ref.ts'
import { wordKey } from '#ethereum/chain/codec/map-key.ts'
import { Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { transientKeccak256 } from '#ethereum/revm/keccak.ts'
import { readAccount } from './delta-builder.ts'
import type { AccountColumns, Delta, SlotColumns } from './delta.ts'

/** The latest change to a key: entry `i` in the columns of an applied delta. */
interface Entry<Columns> {
  readonly columns: Columns
  readonly i: number
}

interface Storage {
  readonly slots: Map<string, Entry<SlotColumns>>
  /**
   * True if a delta has deleted the account's storage, so that its slots in the underlying state no longer
   * count.
   */
  readonly isCleared: boolean
}

/**
 * Layers deltas over an underlying state, `base`. They are read in place, so the caller must not modify them.
 */
export class LayeredState implements StateView {
  readonly #base: StateView
  readonly #accounts = new Map<string, Entry<AccountColumns>>()
  readonly #storages = new Map<string, Storage>()
  readonly #codes = new Map<string, Uint8Array>()

  constructor(base: StateView) {
    this.#base = base
  }

  apply({ accounts, slots, cleared, codes }: Delta): void {
    for (let at = 0; at < cleared.length; at += 32)
      this.#storages.set(wordKey(cleared, at), { slots: new Map(), isCleared: true })

    for (let i = 0; i < accounts.count; i++)
      this.#accounts.set(wordKey(accounts.hashes, 32 * i), { columns: accounts, i })

    for (let i = 0; i < slots.count; i++) {
      const owner = wordKey(slots.accountHashes, 32 * i)
      let storage = this.#storages.get(owner)
      if (storage === undefined) {
        storage = { slots: new Map(), isCleared: false }
        this.#storages.set(owner, storage)
      }
      storage.slots.set(wordKey(slots.hashes, 32 * i), { columns: slots, i })
    }

    for (const { hash, code } of codes) this.#codes.set(wordKey(hash), code)
  }

  account(address: Address, out: Uint8Array): Lookup {
    const entry = this.#accounts.get(hashedKey(address))
    return entry === undefined ? this.#base.account(address, out) : readAccount(entry.columns, entry.i, out)
  }

  slot(address: Address, slot: Hash32, out: Uint8Array): Lookup {
    const storage = this.#storages.get(hashedKey(address))
    const entry = storage?.slots.get(hashedKey(slot))
    if (entry !== undefined) {
      const { columns, i } = entry
      for (let k = 0; k < 32; k++) out[k] = columns.values[32 * i + k] as number
      return isZero(entry) ? Lookup.absent : Lookup.found
    }

    if (storage?.isCleared !== true) return this.#base.slot(address, slot, out)
    out.fill(0, 0, 32)
    return Lookup.absent
  }

  /**
   * Returns whether the account may have a non-zero slot. It errs towards true if `base` cannot tell, or if the
   * deltas have set all of the account's slots in `base` to zero one by one.
   */
  hasStorage(address: Address): boolean {
    const storage = this.#storages.get(hashedKey(address))
    if (storage !== undefined && ![...storage.slots.values()].every(isZero)) return true
    return storage?.isCleared !== true && (this.#base.hasStorage?.(address) ?? true)
  }

  code(codeHash: Hash32): Uint8Array | undefined {
    return this.#codes.get(wordKey(codeHash)) ?? this.#base.code(codeHash)
  }

  blockHash(number: number, out: Uint8Array): Lookup {
    return this.#base.blockHash(number, out)
  }
}

function hashedKey(key: Uint8Array): string {
  return wordKey(transientKeccak256(key))
}

function isZero({ columns, i }: Entry<SlotColumns>): boolean {
  for (let k = 31; k >= 0; k--) if (columns.values[32 * i + k] !== 0) return false
  return true
}
