/**
 * Work that other threads do for a block while the executor executes it (decision 56). They recover its senders.
 * If the store is being read from disk, they also execute its transactions on the store's head and compute a
 * state root, like geth's prefetcher, and discard the results. That loads the pages of the accounts, slots, code
 * and trie rows that the executor will need, with several reads in flight instead of one.
 *
 * Invariant: the executor never waits for these threads, and takes only senders from them.
 */
import {
  blockFromRlp,
  type RawBlock,
  transactionFromItem,
  transactionItemsOf,
} from '#chain/block/block-rlp.ts'
import type { Block } from '#chain/block/frame.ts'
import { decodeRlp, type RlpItem } from '#chain/codec/rlp.ts'
import type { ChainConfig, Rules } from '#chain/fork/rules.ts'
import type { Transaction } from '#chain/transaction/transaction.ts'
import { hashChanges, stagedRows, updateHashedState } from '#chain/trie/state-trie.ts'
import { changesFrom } from '#evm/block/block-changes.ts'
import { transactionFor } from '#evm/block/transaction-runner.ts'
import { environmentOf } from '#evm/environment.ts'
import { threadEvm } from '#wasm/evm.ts'
import { Fault } from '#lib/fault.ts'
import { decodeResponse } from '#master/decode-response.ts'
import type { Snapshot } from '#store/snapshot.ts'
import { SharedSenders, sendersBuffer } from './shared-senders.ts'

export interface BlockPrefetch {
  readonly block: Block | RawBlock
  readonly config: ChainConfig
  readonly transactions: number
  readonly memory: PrefetchMemory
}

export interface PrefetchMemory {
  /** For {@link SharedSenders}. */
  readonly senders: SharedArrayBuffer
  /** The index of the next transaction to prefetch for. */
  readonly next: Int32Array
}

/** Hands a block to the prefetch threads, if that is likely to help. */
export type PrefetchBlock = (prefetch: BlockPrefetch) => void

/** Set as the next index when the executor has finished, which stops the threads. */
const FINISHED = 2 ** 30

/**
 * Decodes a block if it is raw, and calls `execute` with it while other threads prefetch for it.
 *
 * @throws Fault master/client-bad-response, and the errors of `execute`
 */
export function withPrefetch<T>(
  given: Block | RawBlock,
  { config, prefetch }: { readonly config: ChainConfig; readonly prefetch?: PrefetchBlock | undefined },
  execute: (block: Block) => T,
): T {
  const { hash, number, timestamp } = given.header
  const item = 'rlp' in given ? decodeResponse(hash, () => decodeRlp(given.rlp)) : []
  const count = ('rlp' in given ? decodeResponse(hash, () => transactionItemsOf(item)) : given.transactions)
    .length
  const memory = { senders: sendersBuffer(count), next: new Int32Array(new SharedArrayBuffer(4)) }
  prefetch?.({ block: given, config, transactions: count, memory })
  try {
    if (!('rlp' in given)) return execute(given)
    const block = decodeResponse(hash, () => blockFromRlp(item))
    const { fork } = config.rulesAt(number, timestamp)
    const senders = new SharedSenders(memory.senders, fork, (i) => block.transactions[i] as Transaction)
    return execute({ ...block, senders: senders.toLazyArray() })
  } finally {
    Atomics.store(memory.next, 0, FINISHED)
  }
}

/**
 * Does one thread's share of the work for a block.
 *
 * @param snapshot the store to load pages of, or undefined if only the senders are needed
 * @throws Fault scope/closed if the executor finishes during a long transaction, and the errors of a bad block or store
 */
export function runPrefetch(
  {
    block,
    rules,
    memory,
  }: { readonly block: RawBlock; readonly rules: Rules; readonly memory: PrefetchMemory },
  snapshot: Snapshot | undefined,
): void {
  const isFinished = (): boolean => Atomics.load(memory.next, 0) >= FINISHED
  if (isFinished()) return
  const items = transactionItemsOf(decodeRlp(block.rlp))
  const transactionAt = (index: number): Transaction => transactionFromItem(items[index] as RlpItem)
  const senders = new SharedSenders(memory.senders, rules.fork, transactionAt)
  if (snapshot === undefined) return senders.recoverUnclaimed()

  const view = snapshot.stateAt(snapshot.heads.head.number)
  const evm = threadEvm()
  // Nothing has checked these transactions against the header yet, so their gas limits bound nothing.
  const pace = (): void => {
    if (isFinished()) throw new Fault('scope/closed', 'the executor has finished the block')
  }
  // Without the checks of a transaction, because other threads have the earlier nonces of its sender.
  evm.bind(view, environmentOf(block.header, rules, 'call'), pace)
  evm.begin()
  for (let i = Atomics.add(memory.next, 0, 1); i < items.length; i = Atomics.add(memory.next, 0, 1))
    evm.transact(transactionFor(transactionAt(i), senders.at(i)))
  const changes = changesFrom(evm.finish(), view, rules)
  const rows = snapshot.trieRows()
  if (rows !== undefined && !isFinished()) updateHashedState(stagedRows(rows), hashChanges(changes))
}
