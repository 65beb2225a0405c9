/**
 * Records the transactions that gateways have sent, so that polls for their receipts need not reach the node
 * (docs/develop/consistency.md#receipt-polls). A replica searches its own blocks, and this module rules out the
 * older ones.
 *
 * If a transaction's nonce is unused at a block, neither that block nor an ancestor includes the transaction.
 * So the master reads the sender's nonce at the feed's head. The *floor* is the newest ancestor of that head
 * that no reorg can undo, usually the finalized block. If the nonce is unused, all blocks up to the floor are
 * ruled out permanently. That holds even if the transaction is replaced later, and also for the sender's
 * later transactions.
 *
 * That the node accepts a transaction does not prove that it is unmined: the node may have passed it on to a
 * sequencer unchecked, and some nodes report a mined transaction as already known.
 *
 * The record also says whether this master has delivered a transaction to the node. That distinguishes a
 * caller's duplicate from a transaction that the node has received by gossip, and keeps a rebroadcast from
 * reviving a transaction that the node has dropped.
 */
import { LRUCache } from 'lru-cache'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { AbsenceQuery, SenderNonce, SentTransaction } from '#cluster/link/codec/sent-transactions.ts'
import type { RpcOutcome } from '#master/client/calls.ts'
import { masterLimits } from '#master/limits.ts'

const TRANSACTIONS_MAX = masterLimits.sentTransactionsMax.value
const PER_CALLER_MAX = masterLimits.sentTransactionsPerCallerMax.value
/** For how many senders the last nonce read is kept. Evicting one costs another read. */
const SENDERS_MAX = 16_384
/** How many reads may wait for the node. They outlive their requests, so the links do not limit them. */
const READS_MAX = 1_024
const NO_BLOCK = -1
const FIRST_CONNECTION = 1
const QUANTITY = /^0x[\da-f]+$/i

/** What a master knows about the chain. */
export interface ChainView {
  readonly head: BlockRef
  /** The newest ancestor of `head` that is never undone. */
  readonly floor: BlockRef
  /** The block before the feed's first. Undefined if the feed starts at genesis. */
  readonly startBlockNumber: number | undefined
  /** The number of the node's head. */
  readonly clientNumber: number
}

interface Deps {
  readonly chain: () => ChainView | undefined
  /** Changes with each reconnect, and so with each restart of the node. */
  readonly connectionId?: (() => number | undefined) | undefined
  /** Resolves to undefined if the node is unavailable. */
  readonly request: (method: string, params: unknown[], caller: CallerKey) => Promise<RpcOutcome | undefined>
}

interface Entry extends SentTransaction {
  readonly caller: CallerKey
  /** The transaction is in no block up to this number. */
  absentUpTo: number
  /** The check that began when the transaction was sent, while it is in flight. */
  checking?: Promise<unknown> | undefined
  /** The ID of the connection over which the node last accepted the transaction. */
  deliveredOn?: number
  /** Resolves when all deliveries that have begun are over. */
  delivering?: Promise<unknown>
}

/** One attempt to send a transaction to the node. */
export interface Delivery {
  /** True if the node has accepted the transaction since it connected. */
  readonly isDuplicate: boolean
  /** Call this if the node has the transaction now. */
  readonly onAccepted: () => void
}

/** A block, and the number of an ancestor that is never undone. */
interface Anchor {
  readonly block: BlockRef
  readonly floor: number
}

interface NonceRead extends Anchor {
  /** The sender's nonce at the block, or Infinity if the read failed. */
  readonly count: Promise<number>
}

export class SentTransactions {
  readonly #deps: Deps
  readonly #entries = new LRUCache<string, Entry>({
    max: TRANSACTIONS_MAX,
    dispose: (entry) => this.#removeFromCaller(entry),
  })
  /** The hashes that each caller was the first to send, oldest first. */
  readonly #byCaller = new Map<CallerKey, Set<string>>()

  /** The last read of each sender's nonce. */
  readonly #nonces = new LRUCache<string, NonceRead>({ max: SENDERS_MAX })
  /** The number of reads in flight. */
  #reads = 0

  constructor(deps: Deps) {
    this.#deps = deps
  }

  /**
   * Records a transaction. Call it before the node gets the transaction, so that the feed's head predates its block.
   *
   * @returns a function that rules out the old blocks ahead of the first poll. Call it only if the
   * transaction was accepted.
   */
  record(transaction: SentTransaction, caller: CallerKey): () => void {
    const entry = this.#entries.get(transaction.hash) ?? this.#add(transaction, caller)
    const { head, floor, startBlockNumber: start } = this.#deps.chain() ?? {}

    return () => {
      // Skip the check if the feed starts at genesis, because its replicas usually have all blocks.
      if (head === undefined || floor === undefined || start === undefined) return
      if (entry.absentUpTo >= start || entry.checking !== undefined) return

      const anchor = { block: head, floor: floor.number }
      const check = entry.senderNonce
        ? this.#checkNonce(entry, entry.senderNonce, { ...anchor, upTo: start })
        : this.#checkPool(entry, anchor)
      entry.checking = check.finally(() => {
        entry.checking = undefined
      })
    }
  }

  /**
   * Records a transaction and runs `send`. Deliveries of one transaction run one after another, so that
   * exactly one is the first.
   */
  deliver<T>(
    transaction: SentTransaction,
    caller: CallerKey,
    send: (delivery: Delivery) => Promise<T>,
  ): Promise<T> {
    const check = this.record(transaction, caller)
    const entry = this.#entries.get(transaction.hash) as Entry

    const run = (): Promise<T> => {
      const connection = this.#deps.connectionId?.() ?? FIRST_CONNECTION

      // The gateway may report an earlier delivery whose record has been evicted here. Its connection is
      // unknown, so assume the first: it then counts only if the master has never reconnected to the node.
      if (transaction.wasDelivered) entry.deliveredOn ??= FIRST_CONNECTION

      const onAccepted = (): void => {
        entry.deliveredOn = connection
        check()
      }
      return send({ isDuplicate: entry.deliveredOn === connection, onAccepted })
    }

    const outcome = entry.delivering?.then(run) ?? run()
    entry.delivering = Promise.allSettled([outcome]).then(() => undefined)
    return outcome
  }

  /**
   * Returns true if a recorded transaction is proven to be in no block below `chainFrom`. A replica has
   * already searched the blocks from there on for the transaction. `head` and `finalized` describe the chain
   * that the asking gateway serves.
   *
   * An earlier read of the nonce is proof enough if its floor covers those blocks. Otherwise the nonce is
   * read again, at the gateway's head.
   */
  async provesAbsence({ hash, chainFrom, head, finalized }: AbsenceQuery): Promise<boolean> {
    const entry = this.#entries.get(hash)
    if (entry === undefined) return false
    await entry.checking

    // Use earlier reads only if all blocks of the query are settled for the gateway: finalized, or from
    // before the feed's start. A gateway may still serve newer blocks that a reorg has removed, and a floor
    // says nothing about those. `upTo` is the floor that an earlier read must have, or Infinity if none will
    // do.
    const chain = this.#deps.chain()
    const start = chain?.startBlockNumber ?? 0
    const settled = head.number < start ? finalized : Math.max(finalized, start)
    const upTo = chainFrom - 1 <= settled ? chainFrom - 1 : Infinity

    if (entry.absentUpTo >= upTo) return true
    if (entry.senderNonce === undefined) return false

    // Read the nonce at the gateway's head, which always decides this query. The read also helps later
    // queries if the floor of that head is known.
    const floor = chain?.head.hash === head.hash ? chain.floor.number : NO_BLOCK
    return this.#checkNonce(entry, entry.senderNonce, { block: head, floor, upTo })
  }

  /**
   * Returns whether a transaction's nonce is unused, and if so, records that the transaction is in no block
   * up to the floor. It reuses the sender's last read if that shows the nonce as unused and its floor is at
   * least `upTo`. Otherwise it reads the nonce at `block`.
   */
  async #checkNonce(
    entry: Entry,
    { from, nonce }: SenderNonce,
    { upTo, ...anchor }: Anchor & { readonly upTo: number },
  ): Promise<boolean> {
    const last = this.#nonces.get(from)
    const isEnough = last !== undefined && last.floor >= upTo && (await last.count) <= nonce
    const read = isEnough ? last : this.#readNonce(from, anchor, entry.caller)
    if (read === undefined || (await read.count) > nonce) return false

    entry.absentUpTo = Math.max(entry.absentUpTo, read.floor)
    return true
  }

  /**
   * Reads a sender's nonce, once for each block. Returns undefined if the node has not reached the block yet.
   */
  #readNonce(from: string, anchor: Anchor, caller: CallerKey): NonceRead | undefined {
    const last = this.#nonces.get(from)
    const isSame = last?.block.hash === anchor.block.hash
    if (isSame && last.floor >= anchor.floor) return last
    if (!isSame && !this.#clientHas(anchor.block)) return undefined

    const ask = async (): Promise<number> => {
      const params = [from, { blockHash: anchor.block.hash }]
      const outcome = await this.#request('eth_getTransactionCount', params, caller)
      if (outcome === undefined) this.#nonces.delete(from)
      const result = outcome !== undefined && 'result' in outcome ? outcome.result : undefined
      return typeof result === 'string' && QUANTITY.test(result) ? Number(result) : Infinity
    }

    const read = { ...anchor, count: isSame ? last.count : ask() }
    this.#nonces.set(from, read)
    return read
  }

  /**
   * Rules out the blocks up to the floor by asking the node where the transaction is. This is for a
   * transaction of an unknown type, whose sender and nonce may not be known.
   */
  async #checkPool(entry: Entry, { block, floor }: Anchor): Promise<void> {
    if (!this.#clientHas(block)) return

    const outcome = await this.#request('eth_getTransactionByHash', [entry.hash], entry.caller)
    const found = outcome !== undefined && 'result' in outcome ? outcome.result : undefined
    if (typeof found !== 'object' || found === null) return

    // A transaction that is still in the pool has no block number, and so is above the floor too.
    const { blockNumber } = found as { readonly blockNumber?: unknown }
    if (Number(blockNumber ?? Infinity) > floor) entry.absentUpTo = floor
  }

  #clientHas({ number }: BlockRef): boolean {
    return (this.#deps.chain()?.clientNumber ?? NO_BLOCK) >= number
  }

  async #request(...call: Parameters<Deps['request']>): Promise<RpcOutcome | undefined> {
    if (this.#reads >= READS_MAX) return undefined
    this.#reads++
    return this.#deps.request(...call).finally(() => this.#reads--)
  }

  /** Adds an entry, and evicts the caller's oldest if it has too many. */
  #add({ hash, senderNonce }: SentTransaction, caller: CallerKey): Entry {
    const entry = { hash, senderNonce, caller, absentUpTo: NO_BLOCK }
    const own = this.#byCaller.get(caller) ?? new Set<string>()
    this.#byCaller.set(caller, own.add(hash))
    if (own.size > PER_CALLER_MAX) this.#entries.delete(own.values().next().value as string)

    this.#entries.set(hash, entry)
    return entry
  }

  #removeFromCaller({ hash, caller }: Entry): void {
    const own = this.#byCaller.get(caller)
    own?.delete(hash)
    if (own?.size === 0) this.#byCaller.delete(caller)
  }
}
