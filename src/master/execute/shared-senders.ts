/**
 * The senders of a block's transactions, in memory that several threads share. Prefetch threads recover them
 * ahead of the executor. No thread ever waits: one that needs a sender which is not there yet recovers it itself.
 *
 * With sizes in bytes, the buffer is `next unclaimed index 4 ‖ for each transaction: is recovered 1, sender 20`.
 */
import type { Address } from '#chain/block/block-ref.ts'
import type { Fork } from '#chain/fork/rules.ts'
import { recoverSender } from '#chain/transaction/sender.ts'
import type { Transaction } from '#chain/transaction/transaction.ts'
import { copyOf } from '#lib/bytes.ts'

const HEAD_BYTES = 4
const ADDRESS_BYTES = 20
const ENTRY_BYTES = 1 + ADDRESS_BYTES

/** Allocates the shared memory for the senders of `count` transactions. */
export function sendersBuffer(count: number): SharedArrayBuffer {
  return new SharedArrayBuffer(HEAD_BYTES + count * ENTRY_BYTES)
}

export class SharedSenders {
  readonly #next: Int32Array
  readonly #entries: Uint8Array
  readonly #fork: Fork
  readonly #transactionAt: (index: number) => Transaction

  constructor(buffer: SharedArrayBuffer, fork: Fork, transactionAt: (index: number) => Transaction) {
    this.#next = new Int32Array(buffer, 0, 1)
    this.#entries = new Uint8Array(buffer, HEAD_BYTES)
    this.#fork = fork
    this.#transactionAt = transactionAt
  }

  get count(): number {
    return this.#entries.length / ENTRY_BYTES
  }

  /** Returns a sender. An invalid signature gives the zero address, on which the block then fails. */
  at(index: number): Address {
    const at = index * ENTRY_BYTES
    if (Atomics.load(this.#entries, at) === 1) return copyOf(this.#entries, at + 1, ADDRESS_BYTES)
    Atomics.compareExchange(this.#next, 0, index, index + 1)
    const sender = recoverSender(this.#transactionAt(index), this.#fork) ?? new Uint8Array(ADDRESS_BYTES)
    this.#entries.set(sender, at + 1) // a thread that does the same writes the same bytes
    Atomics.store(this.#entries, at, 1)
    return sender
  }

  /** Recovers, in order, the senders that no other thread has claimed. */
  recoverUnclaimed(): void {
    for (let i = Atomics.add(this.#next, 0, 1); i < this.count; i = Atomics.add(this.#next, 0, 1)) this.at(i)
  }

  /** Returns an array whose elements are resolved when they are first read, so that execution can begin at once. */
  toLazyArray(): readonly Address[] {
    const resolved: Address[] = []
    const senders: Address[] = []
    for (let i = 0; i < this.count; i++)
      Object.defineProperty(senders, i, { enumerable: true, get: () => (resolved[i] ??= this.at(i)) })
    return senders
  }
}
