/**
 * The state after some steps of a block, before it is stored: the parent's state with the changes of each
 * step. Also computes the net delta of all steps.
 */
import { bigintFrom, bigintTo, equalBytes, fromHex, toHex } from '#kernel/bytes.ts'
import type { Address, Hash32 } from '#chain/block/block-ref.ts'
import { accountAt, makeDelta } from './delta-builder.ts'
import type { AccountChange, Code, Delta, SlotChange } from './delta.ts'
import { ACCOUNT_BYTES, Lookup, type StateView } from '#chain/state-view.ts'

type Account = AccountChange['after']

export class StagedState implements StateView {
  readonly #base: StateView
  readonly #accounts = new Map<string, Account>()
  readonly #slots = new Map<string, Map<string, Uint8Array>>()
  /** Accounts whose storage in the base state was deleted. */
  readonly #cleared = new Set<string>()
  readonly #codes = new Map<string, Code>()

  constructor(base: StateView) {
    this.#base = base
  }

  apply(delta: Delta): void {
    for (let at = 0; at < delta.cleared.length; at += 20) {
      const address = toHex(delta.cleared, at, at + 20)
      this.#cleared.add(address)
      this.#slots.set(address, new Map())
    }
    for (let i = 0; i < delta.accounts.count; i++) {
      const { address, after } = accountAt(delta, i)
      this.#accounts.set(toHex(address), after)
    }
    const { count, addresses, keys, values } = delta.slots
    for (let i = 0; i < count; i++) {
      const address = toHex(addresses, 20 * i, 20 * i + 20)
      const words = this.#slots.get(address) ?? new Map<string, Uint8Array>()
      words.set(toHex(keys, 32 * i, 32 * i + 32), values.slice(32 * i, 32 * i + 32))
      if (words.size === 1) this.#slots.set(address, words)
    }
    for (const code of delta.codes) this.#codes.set(toHex(code.hash), code)
  }

  account(address: Address, out: Uint8Array): Lookup {
    const text = this.#accounts.size === 0 ? '' : toHex(address)
    if (!this.#accounts.has(text)) return this.#base.account(address, out)
    const account = this.#accounts.get(text)
    if (account === undefined) return Lookup.absent
    out.set(bigintTo(account.nonce, 8), 0)
    out.set(bigintTo(account.balance, 32), 8)
    out.set(account.codeHash, 40)
    return Lookup.found
  }

  slot(address: Address, slot: Hash32, out: Uint8Array): Lookup {
    const text = this.#slots.size === 0 ? '' : toHex(address)
    const value = this.#slots.get(text)?.get(toHex(slot))
    if (value === undefined && !this.#cleared.has(text)) return this.#base.slot(address, slot, out)
    if (value === undefined) out.fill(0, 0, 32)
    else out.set(value)
    return value === undefined || isZero(value) ? Lookup.absent : Lookup.found
  }

  hasStorage(address: Address): boolean {
    const text = toHex(address)
    const words = this.#slots.get(text)
    if (words !== undefined && [...words.values()].some((value) => !isZero(value))) return true
    return !this.#cleared.has(text) && (this.#base.hasStorage?.(address) ?? true)
  }

  code(codeHash: Hash32): Uint8Array | undefined {
    return this.#codes.get(toHex(codeHash))?.code ?? this.#base.code(codeHash)
  }

  blockHash(number: number, out: Uint8Array): Lookup {
    return this.#base.blockHash(number, out)
  }

  /** All differences from the base state, as one delta. */
  net(): Delta {
    const accounts: AccountChange[] = []
    const codes: Code[] = []
    for (const [text, after] of this.#accounts) {
      const address = fromHex(text)
      const before = this.#before(address)
      if (sameAccount(before, after)) continue
      accounts.push({ address, after })
      const code = after && this.#codes.get(toHex(after.codeHash))
      if (code !== undefined && (before === undefined || !equalBytes(before.codeHash, code.hash)))
        codes.push(code)
    }
    const cleared = [...this.#cleared]
      .map(fromHex)
      .filter((address) => this.#base.hasStorage?.(address) ?? true)
    return makeDelta({
      accounts,
      slots: this.#netSlots(new Set(cleared.map((a) => toHex(a)))),
      cleared,
      codes,
    })
  }

  #netSlots(cleared: ReadonlySet<string>): SlotChange[] {
    const before = new Uint8Array(32)
    return [...this.#slots].flatMap(([text, words]) => {
      const address = fromHex(text)
      const changes = [...words].map(([key, value]): SlotChange => ({ address, key: fromHex(key), value }))
      if (cleared.has(text)) return changes.filter(({ value }) => !isZero(value))
      return changes.filter(({ key, value }) => {
        this.#base.slot(address, key, before)
        return !equalBytes(before, value)
      })
    })
  }

  #before(address: Address): Account {
    const record = new Uint8Array(ACCOUNT_BYTES)
    if (this.#base.account(address, record) !== Lookup.found) return undefined
    return {
      nonce: bigintFrom(record.subarray(0, 8)),
      balance: bigintFrom(record.subarray(8, 40)),
      codeHash: record.subarray(40, 72),
    }
  }
}

function sameAccount(a: Account, b: Account): boolean {
  if (a === undefined || b === undefined) return a === b
  return a.nonce === b.nonce && a.balance === b.balance && equalBytes(a.codeHash, b.codeHash)
}

function isZero(value: Uint8Array): boolean {
  return value.every((byte) => byte === 0)
}
