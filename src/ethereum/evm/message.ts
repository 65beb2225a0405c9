/**
 * Converts call arguments to a message, following `TransactionArgs.CallDefaults` and `ToMessage` in geth's
 * internal/ethapi. Omitted fields get geth's defaults, and legacy and EIP-1559 fees are unified. A message
 * without a gas price runs with a base fee of zero.
 */
import type { AccessListItem, Authorization } from '#ethereum/chain/transaction/transaction.ts'
import { type EvmEnvironment, type EvmTransaction, SPEC } from '#ethereum/revm/evm-values.ts'
import type { CallInput } from '#ethereum/chain/call-input.ts'

/** geth's core.Message. */
export interface Message {
  readonly from: Uint8Array
  readonly to: Uint8Array | undefined
  readonly nonce: bigint
  readonly gas: bigint
  /** The effective gas price, in wei per gas. */
  readonly gasPrice: bigint
  readonly feeCap: bigint
  readonly tipCap: bigint
  readonly value: bigint
  readonly data: Uint8Array
  readonly accessList: readonly AccessListItem[] | undefined
  readonly blobHashes: readonly Uint8Array[] | undefined
  readonly blobFeeCap: bigint | undefined
  readonly authorizations: readonly Authorization[] | undefined
}

/**
 * The causes that `eth_simulateV1` distinguishes by error code. Only `intrinsicGas` can be fixed by supplying
 * more gas.
 */
export type RejectionCause =
  | 'nonceTooLow'
  | 'nonceTooHigh'
  | 'feeCapTooLow'
  | 'tipAboveFeeCap'
  | 'insufficientFunds'
  | 'intrinsicGas'
  | 'floorGas'
  | 'initCodeSize'
  | 'invalidParams'
  | 'other'

/** A message that failed validation and cannot run. `reason` is geth's error message. */
export interface CallRejection {
  readonly kind: 'rejected'
  readonly cause: RejectionCause
  readonly reason: string
  /**
   * The gas limit of the attempt, if the call got that far. With it, eth_call reports
   * `err: <reason> (supplied gas <gas>)`; otherwise only the reason.
   */
  readonly suppliedGas?: bigint
}

export function rejectCall(reason: string, cause: RejectionCause = 'other'): CallRejection {
  return { kind: 'rejected', cause, reason }
}

export const DYNAMIC_FEES_BEFORE_LONDON =
  'maxFeePerGas and maxPriorityFeePerGas are not valid before London is active'

const ZERO_ADDRESS = new Uint8Array(20)
const NO_BYTES = new Uint8Array(0)

/**
 * Rejects a call whose fields conflict with each other, the chain id or the fork. geth checks this first, in
 * `CallDefaults`.
 *
 * @returns undefined if there is no conflict
 */
export function checkCallArgs(
  request: CallInput,
  { chainId, legacyFees }: EvmEnvironment,
): CallRejection | undefined {
  const { to, gasPrice, maxFeePerGas, maxPriorityFeePerGas, blobVersionedHashes, authorizationList } = request
  const isDynamic = (maxFeePerGas ?? maxPriorityFeePerGas) !== undefined

  if (gasPrice !== undefined && isDynamic)
    return rejectCall('both gasPrice and (maxFeePerGas or maxPriorityFeePerGas) specified')
  if (to === undefined && blobVersionedHashes) return rejectCall('blob transaction of type create')
  if (to === undefined && authorizationList) {
    return rejectCall('EIP-7702 transaction cannot be used to create contract')
  }

  if (request.chainId !== undefined && request.chainId !== chainId) {
    return rejectCall(`chainId does not match node's (have=${request.chainId}, want=${chainId})`)
  }
  return isDynamic && legacyFees === true ? rejectCall(DYNAMIC_FEES_BEFORE_LONDON) : undefined
}

/**
 * Builds the message for a call, or rejects conflicting arguments.
 *
 * @param gas the message's gas limit
 */
export function messageFrom(
  request: CallInput,
  environment: EvmEnvironment,
  gas: bigint,
): Message | CallRejection {
  const { to, value = 0n, nonce = 0n, accessList, blobVersionedHashes, authorizationList } = request
  const conflict = checkCallArgs(request, environment)
  if (conflict !== undefined) return conflict

  const { gasPrice, feeCap, tipCap } = feesOf(request, environment)
  return {
    from: request.from ?? ZERO_ADDRESS,
    to,
    nonce,
    gas,
    gasPrice,
    feeCap,
    tipCap,
    value,
    data: request.input ?? NO_BYTES,
    accessList,
    blobHashes: blobVersionedHashes,
    blobFeeCap: request.maxFeePerBlobGas ?? (blobVersionedHashes && 0n),
    authorizations: authorizationList,
  }
}

/** Returns the effective gas price, the fee cap and the tip cap. A legacy price counts as all three. */
function feesOf(
  { gasPrice, maxFeePerGas: feeCap = 0n, maxPriorityFeePerGas: tipCap = 0n }: CallInput,
  { legacyFees, baseFee }: EvmEnvironment,
): { gasPrice: bigint; feeCap: bigint; tipCap: bigint } {
  if (legacyFees === true || gasPrice !== undefined) {
    const price = gasPrice ?? 0n
    return { gasPrice: price, feeCap: price, tipCap: price }
  }

  if (feeCap === 0n && tipCap === 0n) return { gasPrice: 0n, feeCap, tipCap }
  const price = baseFee + tipCap
  return { gasPrice: price < feeCap ? price : feeCap, feeCap, tipCap }
}

/**
 * Converts a message to an EVM transaction of a type that supports all of its fields. Its nonce is 0, because
 * the EVM runs a call with the sender's own.
 */
export function transactionFrom(message: Message, { spec, chainId }: EvmEnvironment): EvmTransaction {
  const { accessList, blobHashes, authorizations, to } = message
  const type = transactionTypeOf(message, spec)
  return {
    type,
    from: message.from,
    to,
    gas: message.gas,
    gasPrice: type >= 2 ? message.feeCap : message.gasPrice,
    priorityFee: type >= 2 ? message.tipCap : undefined,
    value: message.value,
    nonce: 0n,
    chainId,
    data: message.data,
    accessList,
    blobHashes,
    maxFeePerBlobGas: blobHashes && message.blobFeeCap,
    authorizationList: authorizations,
  }
}

function transactionTypeOf(message: Message, spec: EvmEnvironment['spec']): EvmTransaction['type'] {
  if (message.authorizations) return 4
  if (message.blobHashes) return 3
  if (spec >= SPEC.london) return 2
  return message.accessList ? 1 : 0
}
