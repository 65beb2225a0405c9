/**
 * Replays the transactions of a mined block on its parent's state, for tracing. The block's opening system
 * calls run first, then each transaction in order, optionally with a *watcher*, the callbacks through which a
 * tracer observes it.
 */
import type { Block } from '#ethereum/chain/block/frame.ts'
import type { StateChanges } from '#ethereum/chain/delta/delta.ts'
import { StagedState } from '#ethereum/chain/delta/staged-state.ts'
import { isActive, type Rules } from '#ethereum/chain/fork/rules.ts'
import type { StateView } from '#ethereum/chain/state-view.ts'
import { type Evm, threadEvm } from '#ethereum/revm/evm.ts'
import type { EvmOutcome } from '#ethereum/revm/evm-values.ts'
import type { RunWatcher } from '#ethereum/revm/run-watcher.ts'
import { changesFrom } from '#ethereum/evm/block/block-changes.ts'
import { daoTransition } from '#ethereum/evm/block/dao-fork.ts'
import { transactionRunner } from '#ethereum/evm/block/transaction-runner.ts'
import { callBeforeTransactions, type Failure } from '#ethereum/evm/block/system-calls.ts'
import { environmentOf } from '#ethereum/evm/environment.ts'
import type { Pace } from '#base/lib/pace.ts'
import { collectRequests } from '#ethereum/evm/block/requests.ts'

export type ReplayedBlock = Pick<Block, 'header' | 'transactions' | 'senders'>

export interface Replay {
  readonly block: ReplayedBlock
  readonly rules: Rules
  /** The state of the block's parent. */
  readonly view: StateView
  /** If set, `view` is instead the state before this transaction, and the replay starts there. */
  readonly startIndex?: number
  /** The number of logs before `startIndex`. */
  readonly logsBefore?: number
  readonly pace: Pace
}

/** Runs the block's next transaction. */
export type NextTransaction = (watcher?: RunWatcher) => EvmOutcome

/**
 * Starts a block replay and passes `run` a function that executes the next transaction. All state changes are
 * discarded afterwards.
 *
 * @param run must be synchronous, because the thread shares one EVM
 * @returns the result of `run`, or a failure if the block cannot start because state is missing
 */
export function replayBlock<T>(replay: Replay, run: (next: NextTransaction) => T): T | Failure {
  const evm = threadEvm()
  const failure = begin(evm, { ...replay, view: startState(replay) })
  try {
    return failure ?? run(inOrder(evm, replay))
  } finally {
    evm.abandon()
  }
}

/**
 * Replays the transactions before `index` and returns the resulting state with their changes and the number of
 * their logs, or a failure if state is missing. An invalid transaction is skipped, and sets `hasInvalid`.
 *
 * @param index `end` replays all, followed by the system calls that collect requests (EIP-7685)
 */
export function stateBeforeTransaction(
  replay: Replay,
  index: number | 'end',
):
  | {
      readonly view: StateView
      readonly changes: StateChanges
      readonly logs: number
      readonly hasInvalid: boolean
    }
  | Failure {
  const { rules, pace } = replay
  const view = startState(replay)
  const evm = threadEvm()

  let failure = begin(evm, { ...replay, view })
  let isComplete = false
  let logs = 0
  let hasInvalid = false
  try {
    const next = inOrder(evm, replay)
    const count = index === 'end' ? replay.block.transactions.length : index
    for (let i = replay.startIndex ?? 0; i < count && failure === undefined; i++) {
      pace()
      const outcome = next()
      if ('logs' in outcome) logs += outcome.logs.length
      hasInvalid ||= outcome.kind === 'invalid'
      if (outcome.kind === 'missing') failure = { reason: 'missing state', missing: outcome.keys }
    }

    if (index === 'end' && failure === undefined && isActive(rules, 'prague')) {
      const requests = collectRequests(evm, [], rules)
      if (requests !== undefined && 'reason' in requests) failure = requests
    }

    isComplete = failure === undefined
    if (failure !== undefined) return failure
  } finally {
    if (!isComplete) evm.abandon()
  }

  const state = new StagedState(view)
  const changes = changesFrom(evm.finish(), view, rules)
  state.apply(changes)
  return { view: state, changes, logs, hasInvalid }
}

/** Returns the parent's state, with the irregular state change of the DAO fork if this is its block. */
function startState({ view, rules, startIndex }: Replay): StateView {
  if (rules.isDaoFork !== true || startIndex !== undefined) return view
  const state = new StagedState(view)
  state.apply(daoTransition(view, rules))
  return state
}

/**
 * Makes the EVM start collecting changes on `view`, and runs the opening system calls unless the replay
 * starts within the block.
 */
function begin(evm: Evm, { block, rules, view, pace, startIndex }: Replay): Failure | undefined {
  evm.bind(view, environmentOf(block.header, rules, 'transaction'), pace)
  evm.begin()
  return startIndex === undefined ? callBeforeTransactions(evm, block.header, rules) : undefined
}

/** Returns a function that runs one transaction per call, from `startIndex` on. */
function inOrder(evm: Evm, { block, rules, startIndex = 0 }: Replay): NextTransaction {
  const run = transactionRunner(evm, block, rules)
  let i = startIndex
  return (watcher) => {
    // The block's access list (EIP-7928) counts transactions from 1, because 0 is for the opening system calls.
    evm.accessIndex(i + 1)
    return run(i++, watcher)
  }
}
