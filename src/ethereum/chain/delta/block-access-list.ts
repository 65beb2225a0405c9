/**
 * Reads the state within a block from its block access list (EIP-7928), which has every value that the block
 * writes, under the index of the transaction that wrote it. The RLP is searched in place:
 *
 *     list    = [account, …], sorted by address
 *     account = [address, [slot, …], reads, balance changes, nonce changes, code changes]
 *     slot    = [key, changes], sorted by key
 *     changes = [[index, value], …], by ascending index
 *
 * Index 0 is that of the opening system calls, and the transactions count from 1. Nothing is validated, so the
 * list must be the one that the block's header commits to.
 */
import type { Address, Hash32 } from '#ethereum/chain/block/block-ref.ts'
import { wordKey } from '#ethereum/chain/codec/map-key.ts'
import { payloadFrom, payloadTo } from '#ethereum/chain/codec/rlp-scan.ts'
import { ACCOUNT_BYTES, EMPTY_CODE_HASH, Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { concatBytes, equalBytes, fromHex } from '#base/lib/bytes.ts'
import { row } from './delta-builder.ts'
import type { Delta, ValuesBefore } from './delta.ts'

/** Where the nonce, the balance and the code hash start in an account's record. */
const RECORD = { nonce: 0, balance: 8, codeHash: 40 }
/** The record of an account without nonce, balance and code (EIP-161). */
const EMPTY_ACCOUNT = concatBytes(new Uint8Array(RECORD.codeHash), fromHex(EMPTY_CODE_HASH))

/**
 * Returns whether a block's access list shows all its state changes. A list cannot show that a transaction
 * has removed an account which was already empty (EIP-161), or the storage of an account.
 */
export function hasOnlyListedChanges({ cleared }: Delta, before: ValuesBefore): boolean {
  const wasEmpty = (exists: number, i: number): boolean =>
    exists === 1 &&
    row(before.nonces, i, 8).every(isZero) &&
    row(before.balances, i, 32).every(isZero) &&
    equalBytes(row(before.codeHashes, i, 32), EMPTY_ACCOUNT.subarray(RECORD.codeHash))
  return cleared.length === 0 && !before.exists.some(wasEmpty)
}

/** The state before one transaction of a block for which `hasOnlyListedChanges` holds. */
export class AccessListState implements StateView {
  readonly #parent: StateView
  readonly #list: Uint8Array
  readonly #lastIndex: number
  /** The offsets of the items of each list that has been searched, by the list's own offset. */
  readonly #items = new Map<number, readonly number[]>()
  /** The new code of the accounts that have been read, by its hash. */
  readonly #codes = new Map<string, Uint8Array>()

  /**
   * @param parent the state before the block
   * @param transactionIndex counts from 0. The number of transactions selects the state after the last one.
   */
  constructor(parent: StateView, list: Uint8Array, transactionIndex: number) {
    this.#parent = parent
    this.#list = list
    this.#lastIndex = transactionIndex
  }

  account(address: Address, out: Uint8Array): Lookup {
    // Always read the parent's account, because a store that lacks code fetches it by the address of its owner.
    const before = this.#parent.account(address, out)
    const account = this.#find(0, address)
    if (account === undefined || before === Lookup.missing) return before

    const [balance, nonce, code] = this.#itemsOf(account)
      .slice(3)
      .map((changes) => this.#lastValue(changes))
    if (balance === undefined && nonce === undefined && code === undefined) return before

    if (before === Lookup.absent) out.set(EMPTY_ACCOUNT)
    if (nonce !== undefined) putPadded(out, nonce, RECORD.nonce, RECORD.balance)
    if (balance !== undefined) putPadded(out, balance, RECORD.balance, RECORD.codeHash)
    if (code !== undefined) {
      const hash = keccak256(code)
      this.#codes.set(wordKey(hash), code)
      out.set(hash, RECORD.codeHash)
    }

    // An account that a transaction leaves empty is deleted (EIP-161).
    return equalBytes(out.subarray(0, ACCOUNT_BYTES), EMPTY_ACCOUNT) ? Lookup.absent : Lookup.found
  }

  slot(address: Address, key: Hash32, out: Uint8Array): Lookup {
    const account = this.#find(0, address)
    const slot = account === undefined ? undefined : this.#find(this.#secondOf(account), key)
    const value = slot === undefined ? undefined : this.#lastValue(this.#secondOf(slot))
    if (value === undefined) return this.#parent.slot(address, key, out)

    putPadded(out, value, 0, 32)
    return value.length === 0 ? Lookup.absent : Lookup.found
  }

  code(codeHash: Hash32): Uint8Array | undefined {
    return this.#codes.get(wordKey(codeHash)) ?? this.#parent.code(codeHash)
  }

  blockHash(number: number, out: Uint8Array): Lookup {
    return this.#parent.blockHash(number, out)
  }

  /** Searches the sorted list at `listAt`, and returns the offset of the item whose first field is `key`. */
  #find(listAt: number, key: Uint8Array): number | undefined {
    const items = this.#itemsOf(listAt)
    for (let low = 0, high = items.length; low < high;) {
      const middle = (low + high) >>> 1
      const item = items[middle] as number
      const order = comparePadded(this.#list, payloadFrom(this.#list, item), key)
      if (order === 0) return item

      if (order < 0) low = middle + 1
      else high = middle
    }
    return undefined
  }

  #itemsOf(listAt: number): readonly number[] {
    const known = this.#items.get(listAt)
    if (known !== undefined) return known

    const list = this.#list
    const end = payloadTo(list, listAt)
    const items: number[] = []
    for (let at = payloadFrom(list, listAt); at < end; at = payloadTo(list, at)) items.push(at)
    this.#items.set(listAt, items)
    return items
  }

  /** Returns the offset of the second item of the list at `listAt`. */
  #secondOf(listAt: number): number {
    return payloadTo(this.#list, payloadFrom(this.#list, listAt))
  }

  /** Returns the value of the last change that precedes the transaction, or undefined if none does. */
  #lastValue(changesAt: number): Uint8Array | undefined {
    const list = this.#list
    const change = this.#itemsOf(changesAt).findLast(
      (at) => integerAt(list, payloadFrom(list, at)) <= this.#lastIndex,
    )
    if (change === undefined) return undefined

    const value = this.#secondOf(change)
    return list.subarray(payloadFrom(list, value), payloadTo(list, value))
  }
}

function isZero(byte: number): boolean {
  return byte === 0
}

function integerAt(rlp: Uint8Array, at: number): number {
  let value = 0
  for (let i = payloadFrom(rlp, at), end = payloadTo(rlp, at); i < end; i++)
    value = value * 256 + (rlp[i] as number)
  return value
}

/** Compares the RLP string at `at`, padded with leading zeros, with `key`. */
function comparePadded(rlp: Uint8Array, at: number, key: Uint8Array): number {
  const from = payloadFrom(rlp, at)
  const start = payloadTo(rlp, at) - key.length
  for (let i = 0; i < key.length; i++) {
    const byte = start + i < from ? 0 : (rlp[start + i] as number)
    if (byte !== key[i]) return byte - (key[i] as number)
  }
  return 0
}

/** Writes a big-endian integer to `out[from, to)`, padded with leading zeros. */
function putPadded(out: Uint8Array, value: Uint8Array, from: number, to: number): void {
  out.fill(0, from, to - value.length)
  out.set(value, to - value.length)
}
