/** Replays a block's transactions under a tracer, each on its original state. */
import { inDialect } from '#ethereum/chain/dialect.ts'
import type { Transaction } from '#ethereum/chain/transaction/transaction.ts'
import type { EvmOutcome } from '#ethereum/revm/evm-values.ts'
import type { RunWatcher } from '#ethereum/revm/run-watcher.ts'
import { environmentOf } from '#ethereum/evm/environment.ts'
import { type Replay, replayBlock } from '#ethereum/evm/trace/block-session.ts'
import { failed } from '#ethereum/rpc/server/errors.ts'
import { type RpcContext, missingState, needsExecutionClient } from '#replica/rpc/view/rpc-context.ts'
import { createDeadline } from './deadline.ts'
import { watchOrdinaryDeposit } from './ordinary-deposit.ts'
import type { TraceOutput } from '#replica/rpc/view/trace-output.ts'
import type { TracedResult, Tracer, TracerDeps } from './tracer.ts'
import { systemTypeOf } from '#ethereum/chain/transaction/system-types.ts'

export interface TracedRange {
  /** Creates the tracer for each transaction. */
  readonly tracer: (deps: TracerDeps) => Tracer
  /** Timeout per transaction, as a Go duration. */
  readonly timeout?: string | undefined
  /** Transactions `first` to `last` are traced. Earlier ones run without a tracer. */
  readonly first: number
  readonly last: number
  /** Writes the JSON that wraps the trace of a transaction. */
  readonly around: (index: number, trace: () => void) => void
}

/** The subset of `RpcContext` that a trace needs. */
export type TraceContext = Pick<RpcContext, 'nowMs' | 'pace' | 'fill'> & {
  readonly storeView: Pick<RpcContext['storeView'], 'hasPartialState'>
  readonly settings?: Pick<RpcContext['settings'], 'dialect'>
}

/**
 * Replays a block up to transaction `last`, and writes the traces of the selected range to `out`.
 *
 * @throws RpcFailure on a timeout, an oversized trace or an invalid transaction; ForwardRequired if state is
 *   missing or only a node can trace the transaction
 */
export function traceTransactions(
  context: TraceContext,
  replay: Omit<Replay, 'pace'>,
  { tracer: create, timeout, first, last, around }: TracedRange,
  { out, budget }: TraceOutput,
): void {
  const { block, rules } = replay
  const { header, transactions } = block
  if (systemTypeOf(transactions[last]?.type ?? 0)?.isUntraced)
    throw needsExecutionClient('the trace of this transaction')

  const { spec, chain } = environmentOf(header, rules, 'transaction')
  const { pace, start } = createDeadline(context)
  const dialect = context.settings?.dialect
  const feeRecipients = [header.beneficiary, rules.set.evmRules?.baseFeeRecipient].filter(
    (one) => one !== undefined,
  )

  /**
   * Returns the tracer's watcher for a transaction. If the node's dialect traces an OP Stack deposit like an ordinary
   * transaction, as op-reth does, the watcher is wrapped to see a deposit that way too.
   */
  const watcherFor = ({ watcher }: Tracer, index: number): RunWatcher => {
    const transaction = transactions[index] as Transaction
    if (!inDialect(dialect, 'ordinaryDeposits') || !systemTypeOf(transaction.type)?.isDeposit) return watcher
    const message = { ...transaction, from: block.senders[index] as Uint8Array }
    return watchOrdinaryDeposit(watcher, { message, spec, feeRecipients })
  }

  const failure = replayBlock({ ...replay, pace }, (next) => {
    let logsBefore = replay.logsBefore ?? 0
    const run = (watcher?: RunWatcher): TracedResult => {
      pace()
      const outcome = next(watcher)
      if ('logs' in outcome) logsBefore += outcome.logs.length
      return toExecutionResult(outcome, context)
    }

    for (let i = replay.startIndex ?? 0; i <= last; i++) {
      if (i < first) {
        run()
        continue
      }

      around(i, () => {
        const { hash, gasLimit: gas } = transactions[i] as Transaction
        const traced = { gas, spec, chain, logsBefore, dialect, location: { header, hash, index: i } }

        // If the block is traced for the trace cache (`fill`), record where this transaction's trace starts
        // and ends in the output.
        context.fill?.spans.push(out.length)
        const tracer = create({ traced, budget, out })
        start(timeout)
        tracer.write(run(watcherFor(tracer, i)))
        context.fill?.spans.push(out.length)
        budget.endTransaction()
      })
    }
    return undefined
  })
  if (failure !== undefined) throw missingState(context)
}

function toExecutionResult(outcome: EvmOutcome, context: TraceContext): TracedResult {
  switch (outcome.kind) {
    case 'missing':
      throw missingState(context)
    case 'invalid':
      throw failed('server', `tracing failed: ${outcome.reason}`)
    case 'halt':
      return {
        gasUsed: outcome.gasUsed,
        settlement: outcome.settlement,
        isFailed: true,
        output: new Uint8Array(0),
      }
    default:
      return {
        gasUsed: outcome.gasUsed,
        settlement: outcome.settlement,
        isFailed: outcome.kind === 'revert',
        output: outcome.output,
      }
  }
}
