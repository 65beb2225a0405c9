/**
 * Executes the bundles of `eth_callMany` as reth does. A bundle is a list of calls with its own block
 * overrides. Each call sees the state that all previous ones left, but only the block overrides of its own
 * bundle. The exception is overridden block hashes, which last until the end of the request.
 *
 * Unlike `eth_call`, a call pays no fees and needs no funds to start, its nonce is ignored, and an override
 * leaves precompiles and the fork's rules as they are.
 */
import type { Bundle, CallInput, StateOverrides } from '#ethereum/chain/call-input.ts'
import { checksumAddress } from '#ethereum/chain/codec/checksum.ts'
import { StagedState } from '#ethereum/chain/delta/staged-state.ts'
import type { Dialect } from '#ethereum/chain/dialect.ts'
import { withBlockHashes } from '#ethereum/chain/state-view.ts'
import { environmentOf } from '#ethereum/evm/environment.ts'
import {
  type RethError,
  rethErrors,
  rethHaltText,
  rethRejection,
} from '#ethereum/evm/error-text/reth-text.ts'
import { balanceOf, type MissingOutcome, nonceOf } from '#ethereum/evm/pre-check.ts'
import { changesOfTouched } from '#ethereum/evm/trace/touched-changes.ts'
import { equalBytes, fromHex } from '#base/lib/bytes.ts'
import { callEvm } from '#ethereum/revm/evm.ts'
import type { EvmEnvironment, EvmOutcome, EvmTransaction } from '#ethereum/revm/evm-values.ts'
import type { TouchedAccount } from '#ethereum/revm/run-watcher.ts'
import type { CallContext } from './call.ts'
import { overrideEnvironment, readOverrides } from './overrides.ts'
import type { SharedGas } from './shared-gas.ts'

export type BundleCallResult =
  | { readonly kind: 'returned' | 'reverted'; readonly output: Uint8Array }
  | { readonly kind: 'halted'; readonly reason: string }

export type CallManyOutcome =
  /** One list for each bundle that has calls. */
  | { readonly kind: 'executed'; readonly results: readonly (readonly BundleCallResult[])[] }
  /** A call could not start, which fails the whole request. */
  | (RethError & { readonly bundle: number; readonly call: number })
  | MissingOutcome

interface Context extends Pick<CallContext, 'view' | 'header' | 'rules' | 'gasMax' | 'pace'> {
  readonly dialect?: Dialect
  /** Without it, each call may use `gasMax`. */
  readonly sharedGas?: SharedGas | undefined
}

const ZERO_ADDRESS = new Uint8Array(20)
/** The length of a delegation indicator: the prefix, the version and an address (EIP-7702). */
const DELEGATION_BYTES = 23

/**
 * Executes bundles of calls in order, and discards their changes at the end.
 *
 * @param context.chargeOutput is called with the size of each call's output
 * @throws Fault wasm/trap, and anything that `view`, `chargeOutput` or `pace` throws
 */
export function callMany(
  bundles: readonly Bundle[],
  overrides: StateOverrides,
  context: Context & { readonly chargeOutput: (bytes: number) => void },
): CallManyOutcome {
  const first = bundles.findIndex(({ calls }) => calls.length > 0)
  if (first < 0) return { kind: 'executed', results: [] }

  const hashes = new Map<number, Uint8Array>()
  const view = new StagedState(withBlockHashes(context.view, hashes))
  const refusal = applyOverrides(view, overrides)
  if (refusal !== undefined)
    return refusal.kind === 'missing' ? refusal : { ...refusal, bundle: first, call: 0 }

  const baseEnvironment = environmentOf(context.header, context.rules, 'call')
  const results: BundleCallResult[][] = []
  for (const [bundle, { calls, block, blockHashes }] of bundles.entries()) {
    if (calls.length === 0) continue
    for (const [number, hash] of blockHashes) hashes.set(number, hash)
    const environment = overrideEnvironment(baseEnvironment, block)

    const ofBundle: BundleCallResult[] = []
    for (const [call, input] of calls.entries()) {
      context.pace()
      const result = execute(input, environment, { ...context, view })
      if (result.kind === 'missing') return result
      if (result.kind === 'rejected') return { ...result, bundle, call }

      if (result.kind !== 'halted') context.chargeOutput(result.output.length)
      ofBundle.push(result)
    }
    results.push(ofBundle)
  }

  return { kind: 'executed', results }
}

/** Validates the state overrides as reth does and applies them to `view`. Returns undefined on success. */
function applyOverrides(
  view: StagedState,
  overrides: StateOverrides,
): RethError | MissingOutcome | undefined {
  for (const [address, { code, state, stateDiff }] of overrides) {
    const isDelegation = code?.[0] === 0xef && code[1] === 0x01
    if (isDelegation) {
      if (code.length !== DELEGATION_BYTES) return rethErrors.delegationLength
      if (code[2] !== 0) return rethErrors.delegationVersion
    }
    if (state && stateDiff) return rethErrors.bothStates(checksumAddress(fromHex(address)))
  }

  // Drop `movePrecompileTo`, because this method leaves precompiles where they are.
  const unmoved = [...overrides].map(
    ([address, { movePrecompileTo: _, ...rest }]) => [address, rest] as const,
  )
  const read = readOverrides(view, new Map(unmoved), undefined)
  if ('kind' in read) return read.kind === 'missing' ? read : rethRejection(read.reason)
  view.apply(read.changes)
  return undefined
}

/** Executes one call, and applies its state changes to `view`. */
function execute(
  input: Bundle['calls'][number],
  block: EvmEnvironment,
  { view, gasMax, pace, dialect, sharedGas }: Context & { readonly view: StagedState },
): BundleCallResult | RethError | MissingOutcome {
  const transaction = transactionOf(input, block, { view, gasMax })
  if ('kind' in transaction) return transaction

  const evm = callEvm()
  evm.bind(view, transaction.gasPrice === 0n ? { ...block, baseFee: 0n } : block, pace)
  const touched: TouchedAccount[] = []
  const gas = sharedGas?.admit(transaction.gas) ?? transaction.gas
  const outcome = evm.call(
    { ...transaction, gas },
    {
      touched: { hasCodes: true, account: (account) => void touched.push(account) },
      hasRevmHalts: true,
      isFree: block.chain === undefined, // the fees of other chains cannot be turned off
    },
  )
  if (outcome.kind === 'missing') return outcome
  if (sharedGas?.isCapped && lacksGas(outcome)) return rethErrors.gasCapExceeded(sharedGas.message)
  if (outcome.kind === 'invalid') return rethRejection(outcome.reason)

  sharedGas?.charge(outcome.gasUsed)
  view.apply(changesOfTouched(touched))
  if (outcome.kind === 'halt') return { kind: 'halted', reason: rethHaltText(outcome, dialect) }
  return { kind: outcome.kind === 'success' ? 'returned' : 'reverted', output: outcome.output }
}

/** Returns true if a call could not pay its intrinsic gas, or has run out of gas. */
function lacksGas(outcome: EvmOutcome): boolean {
  if (outcome.kind === 'invalid') return rethRejection(outcome.reason) === rethErrors.gasTooLow
  return outcome.kind === 'halt' && outcome.reason.startsWith('OutOfGas')
}

/**
 * Converts a call to the EVM's input format. Makes the checks that reth makes before revm's, in the same
 * order.
 */
function transactionOf(
  call: Bundle['calls'][number],
  block: EvmEnvironment,
  { view, gasMax }: Pick<Context, 'view' | 'gasMax'>,
): EvmTransaction | RethError | MissingOutcome {
  const { from = ZERO_ADDRESS, to, value = 0n, accessList, blobVersionedHashes, authorizationList } = call
  const nonce = nonceOf(from, view)
  if (typeof nonce !== 'bigint') return nonce

  if (blobVersionedHashes?.length === 0) return rethErrors.noBlobHashes
  const gasPrice = gasPriceOf(call, block)
  if (typeof gasPrice !== 'bigint') return gasPrice
  const data = call.input ?? new Uint8Array(0)
  if (call.data !== undefined && !equalBytes(call.data, data)) return rethErrors.bothInputs

  // Without an explicit gas limit, use no more gas than the sender can afford and the block can hold.
  let gas = least(call.gas ?? gasMax, gasMax)
  if (call.gas === undefined && gasPrice > 0n) {
    const balance = balanceOf(from, view)
    if (typeof balance !== 'bigint') return balance
    if (balance < value) return rethErrors.noFunds(balance, value)
    gas = least(gas, least((balance - value) / gasPrice, block.gasLimit))
  }

  if ((call.chainId ?? block.chainId) !== block.chainId) return rethErrors.chainId

  return {
    type: transactionTypeOf(call),
    from,
    to,
    gas,
    gasPrice,
    priorityFee: call.maxPriorityFeePerGas,
    value,
    nonce,
    chainId: block.chainId,
    data,
    accessList,
    blobHashes: blobVersionedHashes,
    maxFeePerBlobGas: blobVersionedHashes && (call.maxFeePerBlobGas ?? block.blob?.gasPrice ?? 0n),
    authorizationList,
  }
}

/** Returns the transaction type that the call's fields require. */
function transactionTypeOf(call: CallInput): EvmTransaction['type'] {
  if (call.authorizationList) return 4
  if (call.blobVersionedHashes) return 3
  if ((call.maxFeePerGas ?? call.maxPriorityFeePerGas) !== undefined) return 2
  return call.accessList ? 1 : 0
}

/** Returns the effective gas price. A legacy price may be below the base fee, and a tip needs no fee cap. */
function gasPriceOf(call: CallInput, { baseFee }: EvmEnvironment): bigint | RethError {
  const { gasPrice, maxFeePerGas: cap, maxPriorityFeePerGas: tip = 0n, maxFeePerBlobGas } = call
  const hasDynamicFees = (cap ?? call.maxPriorityFeePerGas ?? maxFeePerBlobGas) !== undefined
  if (!hasDynamicFees) return gasPrice ?? 0n

  if (gasPrice !== undefined) return rethErrors.bothFees
  if (cap !== undefined && cap < baseFee && cap + tip > 0n) return rethErrors.feeCapTooLow
  if (cap !== undefined && cap < tip) return rethErrors.tipAboveFeeCap
  if (maxFeePerBlobGas !== undefined && !call.blobVersionedHashes) return rethErrors.noBlobHashes
  return least(cap ?? 2n ** 128n - 1n, baseFee + tip)
}

function least(a: bigint, b: bigint): bigint {
  return a < b ? a : b
}
