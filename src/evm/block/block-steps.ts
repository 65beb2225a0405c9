/**
 * Executes a block in steps: each transaction runs in its own session, on the state that the earlier ones
 * left. This is needed for receipts with intermediate state roots (before Byzantium), and for state changes
 * outside transactions (the DAO fork).
 */
import type { Delta } from '#chain/delta/delta.ts'
import type { Block } from '#chain/block/frame.ts'
import type { Receipt } from '#chain/transaction/receipt.ts'
import { isActive, type Rules } from '#chain/fork/rules.ts'
import { StagedState } from '#chain/delta/staged-state.ts'
import type { StateView } from '#chain/state-view.ts'
import type { TrieReader } from '#chain/trie/rows.ts'
import { stagedRows, updateStateTrie } from '#chain/trie/state-trie.ts'
import { BranchRows } from '#chain/trie/update.ts'
import { threadEvm } from '#wasm/evm.ts'
import { shortLived } from '#lib/bytes.ts'
import type { Pace } from '#lib/pace.ts'
import { deltaFrom } from './block-changes.ts'
import { creditBlock } from './block-credits.ts'
import { transact } from './block-transaction.ts'
import { daoTransition } from './dao-fork.ts'
import { environmentOf } from '#evm/environment.ts'
import type { Failure } from './system-calls.ts'
import { transactionRunner } from './transaction-runner.ts'

/** The results of running a block. */
export interface BlockResult {
  readonly receipts: readonly Receipt[]
  /** Execution requests (EIP-7685), each as type ‖ data, ordered by type. Undefined before Prague. */
  readonly requests: readonly Uint8Array[] | undefined
  readonly delta: Delta
  readonly gasUsed: bigint
  /** RLP of the block access list (EIP-7928), from Amsterdam on. */
  readonly accessList?: Uint8Array | undefined
}

export function needsSteps(rules: Rules): boolean {
  return !isActive(rules, 'byzantium') || rules.isDaoFork === true
}

/**
 * Executes a block with one EVM session per transaction. `trie` holds the rows of the parent's state trie,
 * which receipts before Byzantium require.
 */
export function runInSteps(
  block: Block,
  rules: Rules,
  view: StateView,
  { trie, pace }: { readonly trie: TrieReader | undefined; readonly pace: Pace },
): Failure | BlockResult {
  const hasRoots = !isActive(rules, 'byzantium')
  if (hasRoots && trie === undefined)
    return {
      reason: 'pre-Byzantium receipts contain state roots, which require a store with a state trie (--trie)',
    }
  const state = new StagedState(view)
  const rows = stagedRows(trie ?? { get: () => undefined })
  const branches = new BranchRows()
  const rootAfter = (delta: Delta) => (hasRoots ? updateStateTrie(rows, delta, branches) : undefined)
  if (rules.isDaoFork === true) {
    const delta = daoTransition(state, rules)
    state.apply(delta)
    rootAfter(delta)
  }

  const evm = threadEvm()
  evm.bind(state, environmentOf(block.header, rules, 'transaction'), pace)
  const step = (run: () => Failure | undefined): Failure | Delta => {
    evm.begin()
    let isComplete = false
    try {
      const failure = run()
      isComplete = failure === undefined
      if (failure !== undefined) return failure
    } finally {
      if (!isComplete) evm.abandon()
    }
    const delta = deltaFrom(evm.finish(), state, rules, shortLived)
    state.apply(delta)
    return delta
  }
  const run = transactionRunner(evm, block, rules)
  const receipts: Receipt[] = []
  for (const [i] of block.transactions.entries()) {
    pace()
    const delta = step(() => transact(run, block, i, { receipts, gas: { regular: 0n, state: 0n } }, rules))
    if ('reason' in delta) return delta
    const stateRoot = rootAfter(delta)
    if (stateRoot !== undefined) receipts.push({ ...(receipts.pop() as Receipt), outcome: { stateRoot } })
  }
  const rewards = step(() => creditBlock(evm, block, rules)) // no receipt has the post-reward root
  if ('reason' in rewards) return rewards
  const gasUsed = receipts.at(-1)?.cumulativeGasUsed ?? 0n
  return { receipts, requests: undefined, delta: state.net(), gasUsed }
}
