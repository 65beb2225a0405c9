/**
 * Estimates gas under the guard. It makes geth's search without fees, and the last run that has succeeded is then judged
 * as a portable call with that gas limit. geth and reth both end their search within 1.5 % of the least limit, so the
 * result is within 1.6 % of the node's.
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

/** `estimate` is the gas limit. It is undefined if the call reverts even with the most gas. */
export type EstimatedRun = GuardedRun & { readonly estimate: bigint | undefined }

interface Tried {
  readonly gas: bigint
  readonly outcome: CallOutcome
}

/**
 * Estimates the gas of a call, or names the condition that it fails.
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

  const isFound = found.kind === 'estimated'
  const deciding = tried.findLast(({ outcome }) => !isFound || outcome.kind === 'returned') as Tried
  const highest = tried.find(({ gas }) => gas === bound)
  if (highest !== undefined && dependsOnBound(highest, request)) return REFUSALS.gas

  const run = judgeWithLimit({ ...prepared, request: withGas(request, deciding.gas) }, block, deciding)
  if (run.kind !== 'ran') return run
  // The limit depends on whether a system account is warm, as if the call had read its gas.
  if (run.usage.inspectsSystem) return REFUSALS.gas

  return { ...run, estimate: isFound ? found.gas : undefined }
}

/** Returns a limit that every node allows. A call that needs more is forwarded. */
function upperBound({ call }: PortableRequest, block: GuardedBlock, context: GuardContext): bigint {
  const given = call.gas !== undefined && call.gas >= TRANSACTION_GAS ? call.gas : block.header.gasLimit
  const limits = [given, block.header.gasLimit, gasCapOf(block, context), TRANSACTION_GAS_MAX]
  return limits.reduce((least, limit) => (limit < least ? limit : least))
}

/** Returns true if the node, whose search may start with another limit, could come to another result. */
function dependsOnBound({ gas, outcome }: Tried, { call }: PortableRequest): boolean {
  if (outcome.kind !== 'returned' && outcome.kind !== 'reverted') return false

  const seesGas = outcome.usage?.readsGas === true || outcome.usage?.halts === true
  const isNearLimit = 4n * outcome.gasSpent > gas
  if (outcome.kind === 'reverted') return seesGas || isNearLimit

  // A run that uses up whatever it gets moves the start of the search, unless the caller has fixed the limit.
  return seesGas && isNearLimit && gas !== call.gas
}

function judgeWithLimit(prepared: PreparedCall, block: GuardedBlock, { gas, outcome }: Tried) {
  // The node lowers its limit to what the sender can pay, which need only cover the run that reverts.
  const paidGas = outcome.kind === 'reverted' ? outcome.gasSpent : gas
  return judge({ prepared, block, gas }, outcome, { paidGas, isLimited: true })
}

function withGas(request: PortableRequest, gas: bigint): PortableRequest {
  return { ...request, call: { ...request.call, gas } }
}
