/**
 * Helpers shared by the methods that run the EVM: they build the call environment with its overrides, enforce
 * the timeout, and map failures to geth's errors.
 */
import { inDialect } from '#ethereum/chain/dialect.ts'
import { SharedGas } from '#ethereum/evm/call/shared-gas.ts'
import { reportedSince } from '#ethereum/chain/fork/reported-rules.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { CallContext, CallOutcome } from '#ethereum/evm/call/call.ts'
import { hasTransactionGasCap } from '#ethereum/evm/call/estimate-gas.ts'
import { overrideEnvironment, overrideState } from '#ethereum/evm/call/overrides.ts'
import { environmentOf } from '#ethereum/evm/environment.ts'
import { toHex } from '#base/lib/bytes.ts'
import type { Pace } from '#base/lib/pace.ts'
import type { HeaderOverrides, StateOverrides } from '#ethereum/chain/call-input.ts'
import { revertMessage } from '#ethereum/rpc/encode/revert.ts'
import { CODE, failed, type RpcError, RpcFailure } from '#ethereum/rpc/server/errors.ts'
import {
  type RpcContext,
  type ForwardRequired,
  missingState,
  needsExecutionClient,
  type BlockState,
  DeadlineExceeded,
} from '#replica/rpc/view/rpc-context.ts'
import { stateOfCalls } from '#replica/rpc/trace-state/traced-state.ts'
import { requireRules } from '#replica/rpc/view/block-rules.ts'
import { guardPrecompiles } from '#replica/rpc/view/unconfirmed-precompiles.ts'

export interface CallOverrides {
  readonly state: StateOverrides
  readonly block: HeaderOverrides
  /** Whether a block counts as post-merge. */
  readonly isMerged: (header: Header) => boolean
}

/**
 * Returns the state for a method whose parameters are a call, a block and overrides. If the call may wait for
 * missing state (`context.supplied` is set), the returned view aborts it at a key that the store lacks, so
 * that the key is fetched and the call runs again.
 */
export function stateForCall<State extends Omit<BlockState, 'rules'>>(
  context: RpcContext,
  state: State,
  params: unknown,
): State {
  if (context.supplied === undefined) return state

  const [call, , stateOverrides, blockOverrides] = params as readonly unknown[]
  const view = stateOfCalls(context, state.header.number, [{ call, stateOverrides, blockOverrides }])
  return view === undefined ? state : { ...state, view }
}

/** Returns eth_call's rule: a block is post-merge if its difficulty is zero or `prevRandao` is overridden. */
export function callMergeRule({ prevRandao }: HeaderOverrides): CallOverrides['isMerged'] {
  return ({ difficulty }) => difficulty === 0n || prevRandao !== undefined
}

/** Builds the EVM context for a call at a block, applying any state and block overrides. */
export function callContext(
  context: RpcContext,
  blockState: BlockState,
  { state, block, isMerged }: CallOverrides,
): CallContext {
  const { header, rules: ownRules } = blockState
  const view = guardPrecompiles(context, blockState, [state])
  const { gasMax, isSliceOver } = context
  const at = { view, header, rules: ownRules, gasMax, pace: evmPace(context), isSliceOver }
  if (state.size === 0 && Object.keys(block).length === 0) return at

  for (const name of ['beaconRoot', 'withdrawals'] as const)
    if (block[name] !== undefined)
      throw failed('invalidParams', `block override "${name}" is not supported for this RPC method`)

  const number = block.number ?? header.number
  const timestamp = block.timestamp ?? header.timestamp
  // A config that was built from the node's `eth_config` lacks the forks before `reportedSince`, so only the node
  // can run a call at an earlier time.
  if (timestamp < (reportedSince(context.config) ?? 0))
    throw needsExecutionClient('the rules of earlier forks')
  // Require trusted rules at the head for a call that moves to a later block or time. If the head has none, a
  // fork may have happened that was noticed only because a block failed to execute. The config has no
  // activation time for such a fork, so the call might cross it.
  if (number > header.number || timestamp > header.timestamp) requireRules(context, context.head.head.number)

  const merged = isMerged(header)
  const rules = context.config.simulatedRules({ number, timestamp, merged })
  // geth decides whether the transaction gas cap applies by block number and timestamp alone.
  const isTransactionCapped = hasTransactionGasCap(
    context.config.simulatedRules({ number, timestamp, merged: true }),
  )

  const environment = overrideEnvironment(environmentOf(header, rules, 'call'), block)
  const overridden = overrideState(view, state, environment)
  if ('kind' in overridden) throw callFailure(overridden, context)

  const { view: overriddenView, precompiles } = overridden
  return {
    ...at,
    rules,
    environment: { ...environment, precompiles },
    view: overriddenView,
    isTransactionCapped,
  }
}

/**
 * Wraps `context.pace`, the checkpoint that a running call invokes regularly, so that a timeout fails with
 * geth's "execution aborted" error.
 */
export function evmPace({ pace, options }: RpcContext): Pace {
  return (next) => {
    try {
      pace(next)
    } catch (error) {
      if (!(error instanceof DeadlineExceeded)) throw error
      throw failed('server', `execution aborted (timeout = ${options.callTimeMaxMs / 1_000}s)`)
    }
  }
}

/**
 * Converts a failed call into the error to throw: geth's JSON-RPC error, or a forward if state is missing.
 */
export function callFailure(
  outcome: Exclude<CallOutcome, { kind: 'returned' }>,
  context: RpcContext,
): RpcFailure | ForwardRequired {
  switch (outcome.kind) {
    case 'reverted':
      return new RpcFailure(revertError(outcome.output))
    case 'halted':
      return failed('server', outcome.reason)
    case 'rejected': {
      const { cause, reason, suppliedGas } = outcome
      return failed(
        cause === 'invalidParams' ? cause : 'server',
        suppliedGas === undefined ? reason : `err: ${reason} (supplied gas ${suppliedGas})`,
      )
    }
    case 'missing':
      return missingState(context)
  }
}

/** Returns geth's error for a call that has reverted with this output. */
export function revertError(output: Uint8Array): RpcError {
  return { code: CODE.reverted, message: revertMessage(output), data: toHex(output) }
}

/** Returns the gas that a sequence of calls shares, unless each has its own cap in the node's dialect, or there is no cap. */
export function sharedGasOf({ settings, gasMax }: RpcContext): SharedGas | undefined {
  const isShared = inDialect(settings.dialect, 'sharedGasCap') && settings.callGasMax !== 0
  return isShared ? new SharedGas(gasMax) : undefined
}
