/**
 * The senders of a block's transactions, in memory that two threads share. While the executor thread executes
 * the block, a second thread recovers the senders ahead of it. No thread ever waits: one that needs a sender
 * which is not there yet recovers it itself.
 *
 * With sizes in bytes, the buffer is `next unclaimed index 4 ‖ for each transaction: is recovered 1, sender 20`.
 */
import type { Address } from '#ethereum/chain/block/block-ref.ts'
import {
  blockFromRlp,
  type RawBlock,
  transactionFromItem,
  transactionItemsOf,
} from '#ethereum/chain/block/block-rlp.ts'
import type { Block } from '#ethereum/chain/block/frame.ts'
import { decodeRlp, type RlpItem } from '#ethereum/chain/codec/rlp.ts'
import type { Fork } from '#ethereum/chain/fork/rules.ts'
import { recoverSender } from '#ethereum/chain/transaction/sender.ts'
import type { Transaction } from '#ethereum/chain/transaction/transaction.ts'
import { copyOf } from '#base/lib/bytes.ts'
import { decodeResponse } from '#master/decode-response.ts'

const HEAD_BYTES = 4
const ADDRESS_BYTES = 20
const ENTRY_BYTES = 1 + ADDRESS_BYTES

/** Asks the second thread to recover the senders of a raw block into `buffer`. */
export interface SendersRequest {
  readonly rlp: Uint8Array
  readonly fork: Fork
  /** The number of transactions. */
  readonly count: number
  readonly buffer: SharedArrayBuffer
}

/**
 * Decodes a raw block. Each sender is recovered when it is first read, unless `recoverAhead` has had another
 * thread do that already.
 *
 * @throws Fault master/client-bad-response
 */
export function decodeWithSenders(
  { header: { hash }, rlp }: RawBlock,
  fork: Fork,
  recoverAhead?: (request: SendersRequest) => void,
): Block {
  const item = decodeResponse(hash, () => decodeRlp(rlp))
  const count = decodeResponse(hash, () => transactionItemsOf(item)).length
  const buffer = new SharedArrayBuffer(HEAD_BYTES + count * ENTRY_BYTES)
  recoverAhead?.({ rlp, fork, count, buffer })

  const block = decodeResponse(hash, () => blockFromRlp(item))
  const senders = new SharedSenders(buffer, fork, (i) => block.transactions[i] as Transaction)
  return { ...block, senders: senders.toLazyArray() }
}

/** Recovers the senders that the executor has not reached yet. @throws the errors of a malformed block */
export function recoverShared({ rlp, fork, buffer }: SendersRequest): void {
  const items = transactionItemsOf(decodeRlp(rlp))
  new SharedSenders(buffer, fork, (i) => transactionFromItem(items[i] as RlpItem)).recoverUnclaimed()
}

/** One thread's view of the shared buffer. */
class SharedSenders {
  /** Holds the index of the next transaction that no thread has claimed. */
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

  /**
   * Returns the sender of a transaction. An invalid signature gives the zero address, which then makes the
   * block fail.
   */
  at(index: number): Address {
    const at = index * ENTRY_BYTES
    if (Atomics.load(this.#entries, at) === 1) return copyOf(this.#entries, at + 1, ADDRESS_BYTES)

    // Claim the transaction if it is the next one, so that the other thread skips it.
    Atomics.compareExchange(this.#next, 0, index, index + 1)
    const sender = recoverSender(this.#transactionAt(index), this.#fork) ?? new Uint8Array(ADDRESS_BYTES)

    // Store the sender and then its flag. A race is harmless, because both threads would write the same bytes.
    this.#entries.set(sender, at + 1)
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
