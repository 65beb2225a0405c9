/** Implements `eth_estimateGas`, following geth's eth/gasestimator. */
import { ACCOUNT_BYTES, EMPTY_CODE_HASH, Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { GAS_PER_BLOB } from '#ethereum/chain/block/verify-block.ts'
import { isActive, type Rules } from '#ethereum/chain/fork/rules.ts'
import { toHex } from '#base/lib/bytes.ts'
import type { Steps } from '#base/lib/steps.ts'
import { type EvmEnvironment, SPEC } from '#ethereum/revm/evm-values.ts'
import {
  type CallContext,
  callEnvironment,
  type CallInput,
  type CallOutcome,
  type CallRunner,
} from './call.ts'
import { TRANSACTION_GAS } from '#ethereum/evm/intrinsic-gas.ts'
import { checkCallArgs } from '#ethereum/evm/message.ts'
import { balanceOf, type MissingOutcome } from '#ethereum/evm/pre-check.ts'

const CALL_STIPEND = 2_300n
/** The transaction gas cap from Osaka on (EIP-7825). */
export const TRANSACTION_GAS_MAX = 16_777_216n
/** The search stops when the gap between the bounds is less than this fraction of the upper bound. */
const ERROR_RATIO = 0.015

type Returned = Extract<CallOutcome, { kind: 'returned' }>
type Failed = {
  readonly kind: 'failed'
  readonly outcome: Exclude<CallOutcome, Returned>
  readonly gas: bigint
}

export type Estimate =
  | { readonly kind: 'estimated'; readonly gas: bigint }
  /**
   * The call runs out of gas even with `allowance`, the highest limit allowed. geth reports `gas required
   * exceeds allowance (N)`.
   */
  | { readonly kind: 'exceeds'; readonly allowance: bigint }
  /** The sender cannot pay for the value or the blobs. `reason` is geth's message. */
  | { readonly kind: 'noFunds'; readonly reason: string }
  /** The call failed with the limit `gas`. geth reports a rejection as `failed with <gas> gas: <reason>`. */
  | Failed

/**
 * Estimates the gas limit that a call needs.
 *
 * Runs the call at the highest allowed limit, then at a limit derived from the gas that run spent, then
 * binary-searches until the bounds are within 1.5 %.
 *
 * @returns `estimated` with the limit in gas; `exceeds` if the allowance is too low; `noFunds` if the sender
 *   cannot pay; `failed` with the revert, halt, rejection or missing state
 */
export function* estimateGas(caller: CallRunner, input: CallInput, context: CallContext): Steps<Estimate> {
  const environment = asMined(callEnvironment(context))
  const conflict = checkCallArgs(input, environment)
  if (conflict !== undefined) return { kind: 'failed', outcome: conflict, gas: 0n }

  const bound = upperBound(input, context, environment)
  if (typeof bound !== 'bigint')
    return bound.kind === 'missing' ? { kind: 'failed', outcome: bound, gas: 0n } : bound

  const attempt = (gas: bigint): Steps<CallOutcome> =>
    caller.callInSteps({ ...input, gas }, { ...context, environment, gasMax: gas })

  const isTransfer = isPlainTransfer(input, context.view)
  return yield* searchGas(attempt, { bound, isTransfer, isSliceOver: context.isSliceOver })
}

/**
 * The options of a gas search. `bound` is the highest limit to try, and `isTransfer` is true for a call
 * without input to an account without code.
 */
interface SearchOptions extends Pick<CallContext, 'isSliceOver'> {
  readonly bound: bigint
  readonly isTransfer: boolean
}

/** Searches for a gas limit as {@link estimateGas} does. `attempt` runs the call with one limit. */
export function* searchGas(
  attempt: (gas: bigint) => Steps<CallOutcome>,
  options: SearchOptions,
): Steps<Estimate> {
  const { bound, isTransfer } = options
  if (isTransfer) {
    const transfer = yield* attempt(TRANSACTION_GAS)
    if (transfer.kind === 'returned') return { kind: 'estimated', gas: transfer.gasUsed }
    if (transfer.kind === 'missing') return { kind: 'failed', outcome: transfer, gas: TRANSACTION_GAS }
  }

  const first = yield* attempt(bound)
  if (first.kind !== 'returned') {
    const outOfGas =
      (first.kind === 'halted' && first.reason.startsWith('out of gas')) ||
      (first.kind === 'rejected' && first.cause === 'intrinsicGas')
    return outOfGas ? { kind: 'exceeds', allowance: bound } : { kind: 'failed', outcome: first, gas: bound }
  }
  return yield* bisect(attempt, first, options)
}

/** Binary-searches for the lowest limit at which the call succeeds. `first` is the successful run at `bound`. */
function* bisect(
  attempt: (gas: bigint) => Steps<CallOutcome>,
  first: Returned,
  { bound, isSliceOver }: SearchOptions,
): Steps<Estimate> {
  // Start just below the gas that the first run used, because less cannot be enough unless the code checks
  // its remaining gas.
  let low = first.gasUsed - 1n
  let high = bound

  /** Runs the call with this limit, and moves one of the bounds. Returns a failure that more gas cannot fix. */
  function* tryAt(gas: bigint): Steps<Failed | undefined> {
    // Yield to other requests if this one has used up its time slice. The EVM checks that too, but a short
    // run ends before it does.
    if (isSliceOver?.()) yield

    const outcome = yield* attempt(gas)
    if (outcome.kind === 'missing') return { kind: 'failed', outcome, gas }
    if (outcome.kind === 'rejected' && outcome.cause !== 'intrinsicGas')
      return { kind: 'failed', outcome, gas }

    if (outcome.kind === 'returned') high = gas
    else low = gas
    return undefined
  }

  // First try the peak usage, plus the call stipend and the 1/64 that a call withholds (EIP-150), which
  // usually suffices. Peak usage is the gas before refunds, but at least the EIP-7623 floor, which gasUsed
  // includes.
  const peak = first.gasSpent > first.gasUsed ? first.gasSpent : first.gasUsed
  const optimistic = ((peak + CALL_STIPEND) * 64n) / 63n
  if (optimistic < high) {
    const failed = yield* tryAt(optimistic)
    if (failed !== undefined) return failed
  }

  while (low + 1n < high && Number(high - low) / Number(high) >= ERROR_RATIO) {
    const middle = low + (high - low) / 2n
    // Most transactions need little more than they use, so bias the search towards the lower bound.
    const failed = yield* tryAt(middle > low * 2n ? low * 2n : middle)
    if (failed !== undefined) return failed
  }
  return { kind: 'estimated', gas: high }
}

/**
 * Returns the environment with the execution gas cap of a mined transaction. From Amsterdam on, that cap is
 * lower than what `eth_call` allows (EIP-8037).
 */
function asMined(environment: EvmEnvironment): EvmEnvironment {
  return environment.spec < SPEC.amsterdam
    ? environment
    : { ...environment, executionGasMax: TRANSACTION_GAS_MAX }
}

/** Returns the most gas that the block, the rules, the sender's balance and the configured cap allow. */
function upperBound(
  input: CallInput,
  context: CallContext,
  { legacyFees }: EvmEnvironment,
): bigint | MissingOutcome | Extract<Estimate, { kind: 'noFunds' }> {
  const { rules, view, gasMax, isTransactionCapped = hasTransactionGasCap(rules) } = context
  let high = input.gas !== undefined && input.gas >= TRANSACTION_GAS ? input.gas : blockGas(context)
  if (isTransactionCapped) high = smaller(high, rules.set.evmRules?.transactionGasMax ?? TRANSACTION_GAS_MAX)
  // If the call pays for gas, lower the bound to what the sender can afford.
  const feeCap = input.gasPrice ?? (legacyFees === true ? 0n : (input.maxFeePerGas ?? 0n))
  if (feeCap > 0n) {
    const balance = balanceOf(input.from ?? new Uint8Array(20), view)
    if (typeof balance !== 'bigint') return balance

    const { value = 0n, blobVersionedHashes: blobs = [], maxFeePerBlobGas = 0n } = input
    // As in geth, the balance must exceed the value, even if the value is zero.
    if (value >= balance) return { kind: 'noFunds', reason: 'insufficient funds for transfer' }

    // geth computes this in 256 bits. On overflow, the call itself is rejected later.
    const blobCost = BigInt.asUintN(256, BigInt(blobs.length) * GAS_PER_BLOB * maxFeePerBlobGas)
    if (blobs.length > 0 && blobCost >= balance - value)
      return { kind: 'noFunds', reason: 'insufficient funds for gas * price + value' }
    high = smaller(high, (balance - value - blobCost) / feeCap)
  }

  return smaller(high, gasMax)
}

/**
 * Returns whether the rules cap a transaction's gas limit (EIP-7825). From Amsterdam on, the cap applies only
 * to execution gas (EIP-8037), so it does not count here.
 */
export function hasTransactionGasCap(rules: Rules): boolean {
  if (rules.set.evmRules?.transactionGasMax !== undefined) return true
  return isActive(rules, 'osaka') && !isActive(rules, 'amsterdam')
}

function blockGas({ environment, header }: CallContext): bigint {
  return environment?.gasLimit ?? header.gasLimit
}

function smaller(a: bigint, b: bigint): bigint {
  return a < b ? a : b
}

/** Returns true for a call without input to an account without code. */
export function isPlainTransfer({ to, input = new Uint8Array(0) }: CallInput, view: StateView): boolean {
  if (to === undefined || input.length > 0) return false
  const account = new Uint8Array(ACCOUNT_BYTES)
  return view.account(to, account) !== Lookup.found || toHex(account, 40) === EMPTY_CODE_HASH
}
