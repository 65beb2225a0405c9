/**
 * eth_callMany, with reth's results. geth lacks the method, so forwarding a call may fail for want of a node
 * that has it. If the store lacks the state after the selected block, the replica therefore fetches that
 * state from the node and runs the calls itself, as it does for trace_callMany.
 */
import { type Dialect, inDialect } from '#ethereum/chain/dialect.ts'
import { type BundleCallResult, callMany } from '#ethereum/evm/call/call-many.ts'
import { stateBeforeTransaction } from '#ethereum/evm/trace/block-session.ts'
import { toHex } from '#base/lib/bytes.ts'
import { type CallManyRequest, callManyParams } from '#ethereum/rpc/decode/bundles.ts'
import type { Json } from '#ethereum/rpc/encode/encode.ts'
import { rethRevertMessage } from '#ethereum/rpc/encode/revert.ts'
import { CODE, RpcFailure } from '#ethereum/rpc/server/errors.ts'
import type { Handler } from '#replica/rpc/call/handler.ts'
import { replayOf } from '#replica/rpc/tracers/replayed-block.ts'
import { requireRules } from '#replica/rpc/view/block-rules.ts'
import { CallResults } from '#replica/rpc/view/call-results.ts'
import {
  type BlockState,
  findNumber,
  ForwardRequired,
  missingState,
  prunedHistory,
  type RpcContext,
} from '#replica/rpc/view/rpc-context.ts'
import { guardPrecompiles } from '#replica/rpc/view/unconfirmed-precompiles.ts'
import { evmPace, sharedGasOf } from './call-context.ts'
import { withSourceAt } from './parity-pending.ts'
import { requireBlock } from '#replica/rpc/tracers/parity-sources.ts'

/** The results of a run. They are encoded only once the run is final, because a discarded one would leave its spool. */
interface Run {
  readonly output: CallResults
  readonly json: Json
}

export const ethCallMany: Handler = (params, context) => {
  const request = callManyParams(params)
  try {
    const inside = stateInsideBlock(request, context)
    const { output, json } = inside ? resultsAt(inside, request, context) : callAfterBlock(request, context)
    return output.encode(json)
  } catch (error) {
    throw error instanceof ForwardRequired ? withOwnFallback(error, context) : error
  }
}

/**
 * Returns the state after the transactions that precede `transactionIndex`. Returns undefined if the calls
 * run after the whole block, because the index is absent or equals the transaction count, or if the block is
 * unknown. As in reth, a higher index gives the state after all transactions, but before withdrawals and
 * rewards.
 */
function stateInsideBlock(
  { where, transactionIndex }: CallManyRequest,
  context: RpcContext,
): BlockState | undefined {
  if (transactionIndex === undefined) return undefined
  const number = findNumber(context, where)
  if (number === undefined) return undefined

  requireRules(context, number)
  const count = context.storeView.blockSummary(number)?.transactionCount
  if (count === undefined) throw prunedHistory(context)
  if (transactionIndex === count) return undefined

  const replay = replayOf(context, number, { index: transactionIndex, pace: evmPace(context) })
  const before = stateBeforeTransaction(replay, Math.min(transactionIndex, count))
  if ('reason' in before) throw missingState(context)
  return { view: before.view, header: replay.block.header, rules: replay.rules }
}

/**
 * Runs the bundles on the state after a whole block, which `withSourceAt` takes from the store or the node.
 */
function callAfterBlock(request: CallManyRequest, context: RpcContext): Run {
  const { bundles, where, rawOverrides: stateOverrides } = request
  const calls = bundles.flatMap(({ raw }) =>
    raw.calls.map((call) => ({ call, stateOverrides, blockOverrides: raw.block })),
  )

  return withSourceAt(context, where, (source) => {
    let run: Run | undefined
    source.withState(requireBlock(source, where), calls, (state) => {
      run = resultsAt(state, request, context)
    })
    return run as Run
  })
}

/** Runs the bundles on a state, and returns the result of each call. */
function resultsAt(state: BlockState, { bundles, overrides }: CallManyRequest, context: RpcContext): Run {
  const output = new CallResults(context)
  const { dialect } = context.settings
  const outcome = callMany(bundles, overrides, {
    ...state,
    view: guardPrecompiles(context, state, [overrides]),
    gasMax: context.gasMax,
    sharedGas: sharedGasOf(context),
    dialect,
    pace: evmPace(context),
    chargeOutput: (bytes) => output.charge(bytes),
  })

  switch (outcome.kind) {
    case 'executed':
      return {
        output,
        json: outcome.results.map((results) => results.map((one) => resultJson(one, dialect))),
      }
    case 'rejected': {
      const { code, bundle, call, message } = outcome
      throw new RpcFailure({
        code,
        message: `call_many error in bundle ${bundle} and transaction ${call}: ${message}`,
      })
    }
    case 'missing':
      throw missingState(context)
  }
}

function resultJson(result: BundleCallResult, dialect: Dialect): Json {
  if (result.kind === 'halted') return { error: result.reason }
  return result.kind === 'returned'
    ? { value: toHex(result.output) }
    : { error: rethRevertMessage(result.output, inDialect(dialect, 'gethPanics') ? 'geth' : 'reth') }
}

/**
 * Replaces the fallback error of a call that is forwarded because its state is unavailable. The caller gets
 * that error if no node has eth_callMany, so it names the blocks whose state this replica has.
 */
function withOwnFallback(forward: ForwardRequired, { storeView, head }: RpcContext): ForwardRequired {
  const { reason } = forward.fallback
  if (reason !== 'pending' && reason !== 'old_block' && reason !== 'old_state') return forward

  const range = `${storeView.historyFrom} to ${head.head.number}`
  const message = `state is not available: this replica has that of blocks ${range}, and no node serves eth_callMany at the requested one`
  return new ForwardRequired({ reason, error: { code: CODE.server, message } }, forward.need)
}
