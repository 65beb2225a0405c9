/** eth_createAccessList: computes the EIP-2930 access list of a call, as geth does. */
import { findAccessList } from '#ethereum/evm/call/access-list.ts'
import type { CallContext, CallInput, CallOutcome, CallRunner } from '#ethereum/evm/call/call.ts'
import { overrideState } from '#ethereum/evm/call/overrides.ts'
import { fillFees } from '#ethereum/evm/fill-fees.ts'
import { nonceOf } from '#ethereum/evm/pre-check.ts'
import { unsignedTransaction } from '#ethereum/evm/unsigned-transaction.ts'
import { toHex } from '#base/lib/bytes.ts'
import { callObject, checkBlobFeeCap } from '#ethereum/rpc/decode/call-object.ts'
import type { StateOverrides } from '#ethereum/chain/call-input.ts'
import { stateOverrides } from '#ethereum/rpc/decode/overrides.ts'
import {
  type BlockSelector,
  blockSelector,
  LATEST,
  optional,
  readParams,
  required,
} from '#ethereum/rpc/decode/params.ts'
import { accessListJson, quantityText } from '#ethereum/rpc/encode/encode.ts'
import { failed } from '#ethereum/rpc/server/errors.ts'
import type { Handler } from '#replica/rpc/call/handler.ts'
import { type RpcContext, missingState, stateAt } from '#replica/rpc/view/rpc-context.ts'
import { callFailure, evmPace, stateForCall } from './call-context.ts'
import { guardPrecompiles } from '#replica/rpc/view/unconfirmed-precompiles.ts'

const ZERO_ADDRESS = new Uint8Array(20)

/** Creates the handler of eth_createAccessList. */
export function createAccessList(runner: CallRunner, suggestedTip: (context: RpcContext) => bigint): Handler {
  return function* (params, context) {
    const [call, where, state] = readParams(
      params,
      required(callObject),
      optional<BlockSelector>(blockSelector, LATEST),
      optional<StateOverrides>(stateOverrides, new Map()),
    )
    checkBlobFeeCap(call)

    const blockState = stateForCall(context, stateAt(context, where), params)
    const { header, rules } = blockState
    // geth rejects moving precompiles here, and runs them regardless of overrides.
    const overridden = overrideState(guardPrecompiles(context, blockState, [state]), state, undefined)
    if ('kind' in overridden) throw callFailure(overridden, context)
    const { view } = overridden

    // Fill in the missing fees only if the call sets one, so that a call without fees needs no funds for gas.
    const priced = hasFeeField(call)
      ? fillFees(call, { header, rules, suggestedTip: () => suggestedTip(context) })
      : call
    if ('kind' in priced) throw failed('server', priced.reason)

    const nonce = call.nonce ?? nonceOf(call.from ?? ZERO_ADDRESS, view)
    if (typeof nonce !== 'bigint') throw missingState(context)
    const input = { ...priced, nonce }
    const { gasMax, isSliceOver } = context
    const at = { view, header, rules, gasMax, pace: evmPace(context), isSliceOver }
    const { accessList, outcome } = yield* findAccessList(runner, input, at)

    if (outcome.kind === 'missing') throw missingState(context)
    if (outcome.kind === 'rejected')
      throw failed('server', rejectionMessage(outcome, { ...input, accessList }, at))

    return {
      accessList: accessListJson(accessList),
      ...(outcome.kind === 'reverted' && { error: 'execution reverted' }),
      ...(outcome.kind === 'halted' && { error: outcome.reason }),
      gasUsed: quantityText(outcome.gasUsed),
    }
  }
}

function hasFeeField({ gasPrice, maxFeePerGas, maxPriorityFeePerGas, maxFeePerBlobGas }: CallInput): boolean {
  return [gasPrice, maxFeePerGas, maxPriorityFeePerGas, maxFeePerBlobGas].some((fee) => fee !== undefined)
}

/** Formats geth's error message, which includes the hash of the transaction that the call would become. */
function rejectionMessage(
  { reason, suppliedGas: gas }: Extract<CallOutcome, { kind: 'rejected' }>,
  call: CallInput & { readonly nonce: bigint },
  { header, rules: { chainId } }: CallContext,
): string {
  if (gas === undefined) return reason
  const legacyFees = header.baseFeePerGas === undefined
  const { hash } = unsignedTransaction(call, { nonce: call.nonce, gas, chainId, legacyFees })
  return `failed to apply transaction: ${toHex(hash)} err: ${reason}`
}
