/** Handlers for eth_call and eth_estimateGas. */
import type { Header } from '#ethereum/chain/header/header.ts'
import type { CallContext, CallInput, CallRunner } from '#ethereum/evm/call/call.ts'
import { estimateGas } from '#ethereum/evm/call/estimate-gas.ts'
import type { PortableRequest } from '#ethereum/evm/portable/request.ts'
import { toHex } from '#base/lib/bytes.ts'
import type { Steps } from '#base/lib/steps.ts'
import { callObject, checkBlobFeeCap } from '#ethereum/rpc/decode/call-object.ts'
import type { BlockOverrides, StateOverrides } from '#ethereum/chain/call-input.ts'
import { blockOverrides, stateOverrides } from '#ethereum/rpc/decode/overrides.ts'
import {
  type BlockSelector,
  blockSelector,
  LATEST,
  optional,
  readParams,
  required,
} from '#ethereum/rpc/decode/params.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { failed } from '#ethereum/rpc/server/errors.ts'
import type { Handlers } from '#replica/rpc/call/handler.ts'
import { rulesIfTrusted } from '#replica/rpc/view/block-rules.ts'
import { type RpcContext, viewAndHeaderAt } from '#replica/rpc/view/rpc-context.ts'
import { portableCall, portableEstimate } from './portable-call.ts'
import { callContext, callFailure, callMergeRule, stateForCall } from './call-context.ts'

const CALL = [
  required(callObject),
  optional<BlockSelector>(blockSelector, LATEST),
  optional<StateOverrides>(stateOverrides, new Map()),
  optional<BlockOverrides>(blockOverrides, {}),
] as const

/**
 * The gas of an `eth_call` if there is no gas cap. geth gives it 2^64 - 1, and the calls of other methods
 * half of that.
 */
export const UNCAPPED_GAS = 2n ** 64n - 1n

export function callMethods(runner: CallRunner) {
  return {
    *eth_call(params, context) {
      const [call, where, state, block] = readParams(params, ...CALL)
      checkBlobFeeCap(call)

      const { view, header } = stateForCall(context, viewAndHeaderAt(context, where), params)
      const rules = rulesIfTrusted(context, header)
      if (rules === undefined)
        return yield* portableCall(
          requestOf(params, call, state),
          { view, header, overrides: (params as readonly unknown[])[3] },
          context,
        )

      const at = callContext(
        context,
        { view, header, rules },
        { state, block, isMerged: callMergeRule(block) },
      )
      const outcome = yield* runner.callInSteps(
        call,
        context.settings.callGasMax === 0 ? { ...at, gasMax: UNCAPPED_GAS } : at,
      )
      if (outcome.kind === 'returned') return toHex(outcome.output)
      throw callFailure(outcome, context)
    },
    *eth_estimateGas(params, context) {
      const [call, where, state, block] = readParams(params, ...CALL)
      checkBlobFeeCap(call)

      const { view, header } = stateForCall(context, viewAndHeaderAt(context, where), params)
      const rules = rulesIfTrusted(context, header)
      if (rules === undefined) {
        const at = { view, header, overrides: (params as readonly unknown[])[3] }
        return yield* portableEstimate(requestOf(params, call, state), at, context)
      }

      // As in geth's estimate, a block counts as post-merge if its difficulty is zero or is overridden with
      // zero.
      const isMerged = ({ difficulty }: Header): boolean =>
        (difficulty === 0n ? 0n : (block.difficulty ?? difficulty)) === 0n
      const at = callContext(context, { view, header, rules }, { state, block, isMerged })
      return quantityText(yield* estimatedGas(runner, { call, at: withDefaultPrecompiles(at) }, context))
    },
  } satisfies Handlers
}

function requestOf(params: unknown, call: CallInput, state: StateOverrides): PortableRequest {
  const [json, , overridesJson] = params as readonly [object, unknown, unknown]
  return { json, call, overridesJson, state }
}

/** Drops precompile overrides: geth validates them here too, but estimates without them. */
function withDefaultPrecompiles(at: CallContext): CallContext {
  return at.environment ? { ...at, environment: { ...at.environment, precompiles: [] } } : at
}

/**
 * Estimates the gas limit of a call.
 *
 * @throws RpcFailure with geth's message; ForwardRequired if the state is not local
 */
export function* estimatedGas(
  runner: CallRunner,
  { call, at }: { readonly call: CallInput; readonly at: CallContext },
  context: RpcContext,
): Steps<bigint> {
  function* callInSteps(input: CallInput, where: CallContext) {
    const outcome = yield* runner.callInSteps(input, where)
    // Stop if this run was a trial that needed a page from disk, because the estimate's further runs would
    // only miss the same pages.
    context.storeView.pageCache.endIfMissed()
    return outcome
  }

  const estimate = yield* estimateGas({ ...runner, callInSteps }, call, at)
  switch (estimate.kind) {
    case 'estimated':
      return estimate.gas
    case 'exceeds':
      throw failed('server', `gas required exceeds allowance (${estimate.allowance})`)
    case 'noFunds':
      throw failed('server', estimate.reason)
    case 'failed': {
      const { outcome, gas } = estimate
      if (outcome.kind === 'rejected' && outcome.suppliedGas !== undefined)
        throw failed('server', `failed with ${gas} gas: ${outcome.reason}`)
      throw callFailure(outcome, context)
    }
  }
}
