/**
 * An in-memory state overlay for changes that are not stored yet, such as those of a partly executed block.
 */
import { copyOf, equalBytes, shortLived } from '#lib/bytes.ts'
import { addressKey, wordKey } from '#chain/codec/map-key.ts'
import type { Address, Hash32 } from '#chain/block/block-ref.ts'
import { type AccountPart, makeDelta, readAccount, row } from './delta-builder.ts'
import type { AccountColumns, Code, Delta, SlotChange, SlotColumns } from './delta.ts'
import { ACCOUNT_BYTES, Lookup, type StateView } from '#chain/state-view.ts'

/** The latest change to a key: entry `i` in the columns of an applied delta. */
interface Entry<Columns> {
  readonly columns: Columns
  readonly i: number
}

interface Storage {
  readonly address: Address
  readonly slots: Map<string, Entry<SlotColumns>>
  /** The account's storage in the base state was deleted. */
  readonly isCleared: boolean
}

/**
 * Layers deltas over a base state, serves reads of the result, and computes the net delta. Applied deltas are
 * read in place, so the caller must not modify them.
 */
export class StagedState implements StateView {
  readonly #base: StateView
  readonly #accounts = new Map<string, Entry<AccountColumns>>()
  readonly #storages = new Map<string, Storage>()
  readonly #codes = new Map<string, Code>()

  constructor(base: StateView) {
    this.#base = base
  }

  apply({ accounts, slots, cleared, codes }: Delta): void {
    for (let at = 0; at < cleared.length; at += 20) this.#newStorage(cleared.slice(at, at + 20), true)
    for (let i = 0; i < accounts.count; i++)
      this.#accounts.set(addressKey(accounts.addresses, 20 * i), { columns: accounts, i })
    for (let i = 0; i < slots.count; i++) {
      const storage =
        this.#storages.get(addressKey(slots.addresses, 20 * i)) ??
        this.#newStorage(row(slots.addresses, i, 20), false)
      storage.slots.set(wordKey(slots.keys, 32 * i), { columns: slots, i })
    }
    for (const code of codes) this.#codes.set(wordKey(code.hash), code)
  }

  #newStorage(address: Address, isCleared: boolean): Storage {
    const storage = { address, slots: new Map(), isCleared }
    this.#storages.set(addressKey(address), storage)
    return storage
  }

  account(address: Address, out: Uint8Array): Lookup {
    const entry = this.#accounts.size === 0 ? undefined : this.#accounts.get(addressKey(address))
    return entry === undefined ? this.#base.account(address, out) : readAccount(entry.columns, entry.i, out)
  }

  slot(address: Address, slot: Hash32, out: Uint8Array): Lookup {
    const storage = this.#storages.size === 0 ? undefined : this.#storages.get(addressKey(address))
    const entry = storage?.slots.get(wordKey(slot))
    if (entry !== undefined) {
      const { columns, i } = entry
      for (let k = 0; k < 32; k++) out[k] = columns.values[32 * i + k] as number
      return isZero(entry) ? Lookup.absent : Lookup.found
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

  /** Returns all differences from the base state as one delta. */
  net(): Delta {
    const cleared: Address[] = []
    const slots: SlotChange[] = []
    const before = new Uint8Array(32)
    for (const storage of this.#storages.values()) {
      const { address } = storage
      const clears = storage.isCleared && this.#hadStorage(address)
      if (clears) cleared.push(address)
      for (const { columns, i } of storage.slots.values()) {
        const [key, value] = [row(columns.keys, i, 32), row(columns.values, i, 32)]
        if (clears) before.fill(0)
        else this.#base.slot(address, key, before)
        if (!equalBytes(before, value)) slots.push({ address, key, value })
      }
    }
    const { accounts, codes } = this.#netAccounts()
    return makeDelta({ accounts, slots, cleared, codes })
  }

  #netAccounts(): { accounts: AccountPart[]; codes: Code[] } {
    const accounts: AccountPart[] = []
    const codes: Code[] = []
    const [before, after] = [shortLived(ACCOUNT_BYTES), shortLived(ACCOUNT_BYTES)]
    for (const { columns, i } of this.#accounts.values()) {
      const address = row(columns.addresses, i, 20)
      const existed = this.#base.account(address, before) === Lookup.found
      if (readAccount(columns, i, after) !== Lookup.found) {
        if (existed) accounts.push({ address, after: undefined })
        continue
      }
      if (existed && equalBytes(before, after)) continue
      const [nonce, balance, codeHash] = [copyOf(after, 0, 8), copyOf(after, 8, 32), copyOf(after, 40, 32)]
      accounts.push({ address, after: { nonce, balance, codeHash } })
      const code = this.#codes.size === 0 ? undefined : this.#codes.get(wordKey(codeHash))
      if (code !== undefined && !(existed && equalBytes(before.slice(40), codeHash))) codes.push(code)
    }
    return { accounts, codes }
  }
}

function isZero({ columns, i }: Entry<SlotColumns>): boolean {
  for (let k = 31; k >= 0; k--) if (columns.values[32 * i + k] !== 0) return false
  return true
}
