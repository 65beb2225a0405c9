/**
 * Loads the state that a block will read from disk into the page cache, with many reads in flight. Each
 * transaction runs as a call on the parent's state. It does not wait for a page that is not in memory, but
 * requests it and continues with a guessed value. It is repeated until all the pages that it reads are there,
 * or is cut short if it guesses for too long (`limitGuessing`). All outcomes are discarded.
 */
import type { Address } from '#ethereum/chain/block/block-ref.ts'
import type { Block } from '#ethereum/chain/block/frame.ts'
import type { Rules } from '#ethereum/chain/fork/rules.ts'
import { ACCOUNT_BYTES, type StateView } from '#ethereum/chain/state-view.ts'
import { isSystem, type Transaction } from '#ethereum/chain/transaction/transaction.ts'
import { environmentOf } from '#ethereum/evm/environment.ts'
import { faultCode } from '#base/lib/fault.ts'
import { type Pace, unpaced } from '#base/lib/pace.ts'
import type { Prefetcher } from '#base/lib/prefetcher.ts'
import { threadEvm } from '#ethereum/revm/evm.ts'
import { checkHeaderLimits } from './execute-block.ts'
import { isOutOfRange, transactionFor } from './transaction-runner.ts'

/**
 * The gas limit of one prefetch run. The `warm` limit applies until the first page miss, because until then
 * the runs only test whether the state is in memory. After a miss, the `cold` limit applies. The block's gas
 * limit does not bound the work, because a transaction may use far more gas on the parent's state than it
 * does within the block.
 */
const GAS_MAX = { warm: 200_000n, cold: 1n << 24n }

interface PrefetchDeps {
  /** The state of the block's parent. */
  readonly view: StateView
  readonly pageCache: Prefetcher
  readonly pace?: Pace
}

/**
 * Prefetches the state for a block's transactions and withdrawals. The block need not be valid. This thread's
 * EVM must not be in the middle of another block.
 *
 * @throws WOULD_BLOCK if called within a run that may not wait for the disk, Fault wasm/trap, and anything
 * that `view` or `pace` throws
 */
export function prefetchBlock(
  block: Pick<Block, 'header' | 'transactions' | 'senders'> & Partial<Pick<Block, 'withdrawals'>>,
  rules: Rules,
  { view, pageCache, pace = unpaced }: PrefetchDeps,
): void {
  const { header, transactions, senders, withdrawals = [] } = block
  if (checkHeaderLimits(block, rules) !== undefined) return

  const evm = threadEvm()
  evm.bind(view, environmentOf(header, rules, 'call'), (next) => {
    pace(next)
    pageCache.limitGuessing()
  })

  pageCache.prefetch([...transactions.keys()], (index) => {
    const transaction = transactions[index] as Transaction
    if (isSystem(transaction) || !rules.set.transactionTypes.includes(transaction.type)) return

    const call = transactionFor(transaction, senders[index] as Address)
    const gasMax = pageCache.isCold ? GAS_MAX.cold : GAS_MAX.warm
    try {
      if (!isOutOfRange(call)) evm.call(call.gas > gasMax ? { ...call, gas: gasMax } : call)
    } catch (error) {
      // Ignore a failure of the EVM, because the transaction may still succeed on its real state within the block.
      if (faultCode(error) !== 'wasm/failed') throw error
    }
  })

  pageCache.prefetch(withdrawals, ({ address }) => view.account(address, new Uint8Array(ACCOUNT_BYTES)))
}
