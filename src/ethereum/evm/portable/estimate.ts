/**
 * Estimates gas for portable calls (docs/internals/portable-calls.md). It runs geth's search without fees and
 * under the *guard*, which refuses a run that uses anything the block's profile has not confirmed. The
 * estimate is served only if the last successful run could itself be served as a portable call with that gas
 * limit. geth and reth both end their search within 1.5 % of the lowest sufficient limit, so the result is
 * within 1.6 % of the node's.
 */
import type { Steps } from '#base/lib/steps.ts'
import type { CallOutcome } from '#ethereum/evm/call/call.ts'
import { isPlainTransfer, searchGas, TRANSACTION_GAS_MAX } from '#ethereum/evm/call/estimate-gas.ts'
import { TRANSACTION_GAS } from '#ethereum/evm/intrinsic-gas.ts'
import type { MissingOutcome } from '#ethereum/evm/pre-check.ts'
import {
  execute,
  gasCapOf,
  type GuardContext,
  type GuardedRun,
  judge,
  type Refusal,
  REFUSALS,
} from './guard.ts'
import type { GuardedBlock } from './guarded-block.ts'
import { type PortableRequest, type PreparedCall, prepareCall } from './request.ts'

/**
 * The run that decided an estimate. `estimate` is the gas limit, or undefined if the call reverts even with
 * the most gas.
 */
export type EstimatedRun = GuardedRun & { readonly estimate: bigint | undefined }

interface Tried {
  readonly gas: bigint
  readonly outcome: CallOutcome
}

/**
 * Estimates the gas of a call, or returns the reason why it is not portable.
 *
 * @param context.afterRun is called after each run of the search, and may throw to end it
 * @throws Fault wasm/trap, and anything that `view` or `pace` throws
 */
export function* estimateGuarded(
  request: PortableRequest,
  block: GuardedBlock,
  context: GuardContext & { readonly afterRun?: () => void },
): Steps<EstimatedRun | Refusal | MissingOutcome> {
  if (!block.profile.hasEstimates) return REFUSALS.gas

  const prepared = prepareCall(request, block, context.view)
  if (prepared === undefined) return REFUSALS.request
  if ('kind' in prepared) return prepared

  const tried: Tried[] = []
  function* attempt(gas: bigint): Steps<CallOutcome> {
    const outcome = yield* execute({ prepared: prepared as PreparedCall, block, gas }, context)
    context.afterRun?.()
    tried.push({ gas, outcome })
    return outcome
  }

  const bound = upperBound(request, block, context)
  const isTransfer = isPlainTransfer(prepared.call, prepared.overridden.view)
  const found = yield* searchGas(attempt, { bound, isTransfer, isSliceOver: context.isSliceOver })

  // The deciding run is the last that succeeded, or the last of all if the search found no limit.
  const isFound = found.kind === 'estimated'
  const deciding = tried.findLast(({ outcome }) => !isFound || outcome.kind === 'returned') as Tried
  const highest = tried.find(({ gas }) => gas === bound)
  if (highest !== undefined && dependsOnBound(highest, request)) return REFUSALS.gas

  const run = judgeWithLimit({ ...prepared, request: withGas(request, deciding.gas) }, block, deciding)
  if (run.kind !== 'ran') return run
  // Refuse a run that accesses a system account without calling it. Its gas, and so the estimate, depends on
  // whether that account is warm, which differs between chains.
  if (run.usage.inspectsSystem) return REFUSALS.gas

  return { ...run, estimate: isFound ? found.gas : undefined }
}

/**
 * Returns a gas limit that every node allows: the lowest of the caller's limit, the block's, the gas cap for
 * calls, and the maximum for one transaction. A call that needs more is forwarded.
 */
function upperBound({ call }: PortableRequest, block: GuardedBlock, context: GuardContext): bigint {
  const given = call.gas !== undefined && call.gas >= TRANSACTION_GAS ? call.gas : block.header.gasLimit
  const limits = [given, block.header.gasLimit, gasCapOf(block, context), TRANSACTION_GAS_MAX]
  return limits.reduce((least, limit) => (limit < least ? limit : least))
}

/**
 * Returns true if the node, whose search may start with another limit, could come to another result. It
 * judges by the run with the highest limit.
 *
 * A run *sees* its gas if it reads GAS or a subcall halts, and is *near* the limit if it spends more than a
 * quarter of it. A revert depends on the limit in either case, because more gas might avoid it. A success
 * does only if both hold.
 */
function dependsOnBound({ gas, outcome }: Tried, { call }: PortableRequest): boolean {
  if (outcome.kind !== 'returned' && outcome.kind !== 'reverted') return false

  const seesGas = outcome.usage?.readsGas === true || outcome.usage?.halts === true
  const isNearLimit = 4n * outcome.gasSpent > gas
  if (outcome.kind === 'reverted') return seesGas || isNearLimit

  // A run that consumes whatever gas it gets makes the search's lower bound depend on its first limit. That
  // is harmless only if the caller has set this limit, because the node then starts with it too.
  return seesGas && isNearLimit && gas !== call.gas
}

/** Decides whether a run of the search could be served as a portable call with its gas limit. */
function judgeWithLimit(prepared: PreparedCall, block: GuardedBlock, { gas, outcome }: Tried) {
  // For a revert, the sender need only afford the gas that was spent, because the node lowers its limit to
  // what the sender can pay.
  const paidGas = outcome.kind === 'reverted' ? outcome.gasSpent : gas
  return judge({ prepared, block, gas }, outcome, { paidGas, isLimited: true })
}

function withGas(request: PortableRequest, gas: bigint): PortableRequest {
  return { ...request, call: { ...request.call, gas } }
}
