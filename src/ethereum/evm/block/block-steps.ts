/**
 * Executes a block in steps. Normally a whole block runs in one EVM *session*, which collects its changes and
 * returns them only at the end. Here each transaction runs in its own session, on the state that the earlier
 * ones left. This is needed for receipts with intermediate state roots (before Byzantium), and for state
 * changes outside transactions (the DAO fork).
 */
import type { StateChanges } from '#ethereum/chain/delta/delta.ts'
import type { Block } from '#ethereum/chain/block/frame.ts'
import type { Receipt } from '#ethereum/chain/transaction/receipt.ts'
import { isActive, type Rules } from '#ethereum/chain/fork/rules.ts'
import { StagedState } from '#ethereum/chain/delta/staged-state.ts'
import type { StateView } from '#ethereum/chain/state-view.ts'
import type { TrieReader } from '#ethereum/chain/trie/rows.ts'
import { hashChanges, stagedRows, updateHashedState } from '#ethereum/chain/trie/state-trie.ts'
import { BranchRows } from '#ethereum/chain/trie/update.ts'
import { threadEvm } from '#ethereum/revm/evm.ts'
import type { Pace } from '#base/lib/pace.ts'
import { changesFrom } from './block-changes.ts'
import { creditBlock } from './block-credits.ts'
import { transact } from './block-transaction.ts'
import { daoTransition } from './dao-fork.ts'
import { environmentOf } from '#ethereum/evm/environment.ts'
import type { Failure } from './system-calls.ts'
import { transactionRunner } from './transaction-runner.ts'

/** The results of running a block. */
export interface BlockResult {
  readonly receipts: readonly Receipt[]
  /** Execution requests (EIP-7685), each as type ‖ data, ordered by type. Undefined before Prague. */
  readonly requests: readonly Uint8Array[] | undefined
  readonly changes: StateChanges
  readonly gasUsed: bigint
  /** RLP of the block access list (EIP-7928), from Amsterdam on. */
  readonly accessList?: Uint8Array | undefined
}

/** Reports whether a block with these rules must be executed by `runInSteps`. */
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
      reason:
        'pre-Byzantium receipts contain state roots, which require a store with a state trie (a local store, or --trie)',
    }

  const state = new StagedState(view)
  const rows = stagedRows(trie ?? { get: () => undefined })
  const branches = new BranchRows()
  /** Applies changes to the trie and returns its new root. Does nothing unless the receipts need roots. */
  const rootAfter = (changes: StateChanges) =>
    hasRoots ? updateHashedState(rows, hashChanges(changes), branches) : undefined

  if (rules.isDaoFork === true) {
    const changes = daoTransition(state, rules)
    state.apply(changes)
    rootAfter(changes)
  }

  const evm = threadEvm()
  evm.bind(state, environmentOf(block.header, rules, 'transaction'), pace)

  /** Runs `run` in a session of its own, and applies its changes to `state` unless it fails. */
  const step = (run: () => Failure | undefined): Failure | StateChanges => {
    evm.begin()
    let isComplete = false
    try {
      const failure = run()
      isComplete = failure === undefined
      if (failure !== undefined) return failure
    } finally {
      if (!isComplete) evm.abandon()
    }

    const changes = changesFrom(evm.finish(), state, rules)
    state.apply(changes)
    return changes
  }

  const run = transactionRunner(evm, block, rules)
  const receipts: Receipt[] = []
  for (const [i] of block.transactions.entries()) {
    pace()

    // Discard the two gas totals of EIP-8037, which matter only from Amsterdam on.
    const changes = step(() => transact(run, block, i, { receipts, gas: { regular: 0n, state: 0n } }, rules))
    if ('reason' in changes) return changes

    // Before Byzantium, the receipt holds the state root instead of a status.
    const stateRoot = rootAfter(changes)
    if (stateRoot !== undefined) receipts.push({ ...(receipts.pop() as Receipt), outcome: { stateRoot } })
  }

  // Credit the rewards without updating the trie, because no receipt holds the root after them.
  const rewards = step(() => creditBlock(evm, block, rules))
  if ('reason' in rewards) return rewards

  const gasUsed = receipts.at(-1)?.cumulativeGasUsed ?? 0n
  return { receipts, requests: undefined, changes: state.net(), gasUsed }
}
