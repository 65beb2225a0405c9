/** Fills in a transaction's missing fee fields, following `setFeeDefaults` in geth's internal/ethapi. */
import { blobBaseFee } from '#ethereum/chain/block/fees.ts'
import { isActive, type Rules } from '#ethereum/chain/fork/rules.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { CallInput } from '#ethereum/chain/call-input.ts'
import { DYNAMIC_FEES_BEFORE_LONDON, rejectCall, type CallRejection } from './message.ts'

export interface FeeContext {
  readonly header: Header
  /**
   * The rules of the block that `header` belongs to. If they are undefined, London counts as active if the
   * header has a base fee, and no blob fee is filled in.
   */
  readonly rules: Rules | undefined
  /** Returns the tip in wei per gas. Called only if the transaction does not specify one. */
  readonly suggestedTip: () => bigint
  /** Set if the default fee cap covers only the current base fee. */
  readonly hasNoHeadroom?: boolean
}

/**
 * Fills in missing fee fields with geth's defaults. The default fee caps allow the base fee and the blob base
 * fee to double.
 *
 * @returns the completed call, or a rejection with geth's message if the fees are invalid
 */
export function fillFees(call: CallInput, context: FeeContext): CallInput | CallRejection {
  const { gasPrice, maxFeePerGas, maxPriorityFeePerGas, authorizationList } = call
  if (call.maxFeePerBlobGas === 0n) return rejectCall('maxFeePerBlobGas, if specified, must be non-zero')

  const isDynamic = (maxFeePerGas ?? maxPriorityFeePerGas) !== undefined
  if (gasPrice !== undefined && isDynamic)
    return rejectCall('both gasPrice and (maxFeePerGas or maxPriorityFeePerGas) specified')
  if (gasPrice !== undefined && authorizationList !== undefined)
    return rejectCall('both gasPrice and authorizationList specified')
  if (gasPrice !== undefined && call.blobVersionedHashes !== undefined)
    return rejectCall('both gasPrice and blobVersionedHashes specified')

  const { rules, header } = context
  const isLondon = rules === undefined ? header.baseFeePerGas !== undefined : isActive(rules, 'london')
  const priced = withBlobFee(call, context)

  // If the caller has set a gas price or both dynamic fees, only validate them.
  if (gasPrice !== undefined)
    return gasPrice === 0n && isLondon ? rejectCall('gasPrice must be non-zero after london fork') : priced
  if (maxFeePerGas !== undefined && maxPriorityFeePerGas !== undefined)
    return maxFeePerGas === 0n ? rejectCall('maxFeePerGas must be non-zero') : checked(priced)

  // Otherwise fill in the kind of fees that the fork uses.
  if (isLondon) return checked(withDynamicFees(priced, context))
  if (isDynamic) return rejectCall(DYNAMIC_FEES_BEFORE_LONDON)
  return { ...priced, gasPrice: context.suggestedTip() }
}

function withBlobFee(call: CallInput, { header, rules }: FeeContext): CallInput {
  if (call.blobVersionedHashes === undefined || call.maxFeePerBlobGas !== undefined || !rules?.blob)
    return call
  return { ...call, maxFeePerBlobGas: 2n * blobBaseFee(header.excessBlobGas ?? 0n, rules.blob) }
}

function withDynamicFees(call: CallInput, { header, suggestedTip, hasNoHeadroom }: FeeContext): CallInput {
  const { maxPriorityFeePerGas = suggestedTip() } = call
  const baseFeeMax = (hasNoHeadroom ? 1n : 2n) * (header.baseFeePerGas ?? 0n)
  const { maxFeePerGas = maxPriorityFeePerGas + baseFeeMax } = call
  return { ...call, maxFeePerGas, maxPriorityFeePerGas }
}

/** Returns the call, or a rejection if its tip exceeds its fee cap. */
function checked(call: CallInput): CallInput | CallRejection {
  const { maxFeePerGas = 0n, maxPriorityFeePerGas = 0n } = call
  if (maxFeePerGas >= maxPriorityFeePerGas) return call

  return rejectCall(
    `maxFeePerGas (0x${maxFeePerGas.toString(16)}) < maxPriorityFeePerGas (0x${maxPriorityFeePerGas.toString(16)})`,
  )
}
