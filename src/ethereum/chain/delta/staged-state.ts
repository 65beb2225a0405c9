/**
 * An in-memory state overlay for changes that are not stored, such as state overrides or those of a partly
 * executed block. It looks changes up by address and slot key, so nothing is hashed. "Base state" here means
 * the state below the overlay, and the class is unrelated to the staged state of a replica that copies reth's
 * database.
 */
import { copyOf, equalBytes, shortLived } from '#base/lib/bytes.ts'
import { addressKey, wordKey } from '#ethereum/chain/codec/map-key.ts'
import type { Address, Hash32 } from '#ethereum/chain/block/block-ref.ts'
import { accountRecord } from './delta-builder.ts'
import type { Code, SlotChange, StateChanges } from './delta.ts'
import { ACCOUNT_BYTES, Lookup, type StateView } from '#ethereum/chain/state-view.ts'

interface Account {
  readonly address: Address
  /**
   * The account's nonce, balance and code hash, as `StateView.account` writes them, or undefined if it was
   * deleted.
   */
  readonly record: Uint8Array | undefined
}

interface Storage {
  readonly address: Address
  readonly slots: Map<string, SlotChange>
  /** The account's storage in the base state was deleted. */
  readonly isCleared: boolean
}

/**
 * Layers changes over a base state, serves reads of the result, and computes the net changes. Applied changes are
 * read in place, so the caller must not modify them.
 */
export class StagedState implements StateView {
  readonly #base: StateView
  readonly #accounts = new Map<string, Account>()
  readonly #storages = new Map<string, Storage>()
  readonly #codes = new Map<string, Code>()

  constructor(base: StateView) {
    this.#base = base
  }

  apply({ accounts, slots, cleared, codes }: StateChanges): void {
    for (const address of cleared) this.#newStorage(address, true)

    for (const { address, after } of accounts)
      this.#accounts.set(addressKey(address), { address, record: after && accountRecord(after) })

    for (const slot of slots) {
      const storage = this.#storages.get(addressKey(slot.address)) ?? this.#newStorage(slot.address, false)
      storage.slots.set(wordKey(slot.key), slot)
    }

    for (const code of codes) this.#codes.set(wordKey(code.hash), code)
  }

  #newStorage(address: Address, isCleared: boolean): Storage {
    const storage = { address, slots: new Map(), isCleared }
    this.#storages.set(addressKey(address), storage)
    return storage
  }

  account(address: Address, out: Uint8Array): Lookup {
    const account = this.#accounts.size === 0 ? undefined : this.#accounts.get(addressKey(address))
    if (account === undefined) return this.#base.account(address, out)

    if (account.record === undefined) return Lookup.absent
    out.set(account.record)
    return Lookup.found
  }

  slot(address: Address, slot: Hash32, out: Uint8Array): Lookup {
    const storage = this.#storages.size === 0 ? undefined : this.#storages.get(addressKey(address))
    const change = storage?.slots.get(wordKey(slot))
    if (change !== undefined) {
      out.set(change.value)
      return isZero(change) ? Lookup.absent : Lookup.found
    }

    if (storage?.isCleared !== true) return this.#base.slot(address, slot, out)
    out.fill(0, 0, 32)
    return Lookup.absent
  }

  hasStorage(address: Address): boolean {
    const storage = this.#storages.get(addressKey(address))
    if (storage !== undefined && ![...storage.slots.values()].every(isZero)) return true
    return storage?.isCleared !== true && this.#hadStorage(address)
  }

  #hadStorage(address: Address): boolean {
    return this.#base.hasStorage?.(address) ?? true
  }

  code(codeHash: Hash32): Uint8Array | undefined {
    return this.#codes.get(wordKey(codeHash))?.code ?? this.#base.code(codeHash)
  }

  blockHash(number: number, out: Uint8Array): Lookup {
    return this.#base.blockHash(number, out)
  }

  /** Returns all differences from the base state. */
  net(): StateChanges {
    const cleared: Address[] = []
    const slots: SlotChange[] = []
    const before = new Uint8Array(32)

    for (const storage of this.#storages.values()) {
      const { address } = storage
      const clears = storage.isCleared && this.#hadStorage(address)
      if (clears) cleared.push(address)

      // Keep the slots whose value differs from the base state's, which counts as zero if the storage was
      // cleared.
      for (const slot of storage.slots.values()) {
        if (clears) before.fill(0)
        else this.#base.slot(address, slot.key, before)
        if (!equalBytes(before, slot.value)) slots.push(slot)
      }
    }

    const { accounts, codes } = this.#netAccounts()
    return { accounts, slots, cleared, codes }
  }

  #netAccounts(): Pick<StateChanges, 'accounts' | 'codes'> {
    const accounts: StateChanges['accounts'][number][] = []
    const codes: Code[] = []
    const before = shortLived(ACCOUNT_BYTES)

    for (const { address, record: after } of this.#accounts.values()) {
      const existed = this.#base.account(address, before) === Lookup.found
      if (after === undefined) {
        if (existed) accounts.push({ address, after: undefined })
        continue
      }
      if (existed && equalBytes(before, after)) continue

      const nonce = copyOf(after, 0, 8)
      const balance = copyOf(after, 8, 32)
      const codeHash = copyOf(after, 40, 32)
      accounts.push({ address, after: { nonce, balance, codeHash } })

      const code = this.#codes.size === 0 ? undefined : this.#codes.get(wordKey(codeHash))
      if (code === undefined) continue
      const hadSameCode = existed && equalBytes(before.slice(40), codeHash)
      if (!hadSameCode) codes.push(code)
    }
    return { accounts, codes }
  }
}

function isZero({ value }: SlotChange): boolean {
  for (let k = 31; k >= 0; k--) if (value[k] !== 0) return false
  return true
}
