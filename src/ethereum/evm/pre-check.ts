/**
 * Validates a message before execution, with the same checks in the same order as geth
 * (`stateTransition.preCheck`, `buyGas` and intrinsic gas in core/state_transition.go). As in `eth_call`, the
 * sender's code and the EIP-7825 gas cap are not checked. revm repeats many of these checks; they run here to
 * produce geth's error messages.
 */
import { checksumAddress } from '#ethereum/chain/codec/checksum.ts'
import { GAS_PER_BLOB } from '#ethereum/chain/block/verify-block.ts'
import { ACCOUNT_BYTES, Lookup } from '#ethereum/chain/state-view.ts'
import { type EvmEnvironment, type MissingKey, SPEC } from '#ethereum/revm/evm-values.ts'
import { bigintFrom, shortLived, toHex } from '#base/lib/bytes.ts'
import { initCodeBytesMax } from './code-size.ts'
import { countNonZero, floorDataGas, intrinsicGas } from './intrinsic-gas.ts'
import { type Message, rejectCall, type CallRejection } from './message.ts'

/** The outcome of a run that needs state which is not available locally. */
export interface MissingOutcome {
  readonly kind: 'missing'
  readonly keys: readonly MissingKey[]
}

/** Maximum blobs per transaction from Osaka on (EIP-7594). */
const BLOBS_MAX = 6
const BLOB_HASH_VERSION = 1
const NONCE_MAX = (1n << 64n) - 1n
const WORD_MAX = (1n << 256n) - 1n
/** The highest gas price, because revm holds prices in 128 bits. No real balance could pay more. */
const PRICE_MAX = (1n << 128n) - 1n

/** The only state access that the checks need. */
export interface Accounts {
  account(address: Uint8Array, out: Uint8Array): number
}

/**
 * Validates a message, and returns undefined if it may run.
 *
 * @param mode `called` applies the rules of `eth_call`. `validated` applies block rules, for `eth_simulateV1` with
 *   `validation`: the nonce is checked, and a zero gas price is not exempt from the base fee. `free` is for a call
 *   that pays no fees: it needs no funds to start, and a legacy gas price may be below the base fee
 */
export function preCheck(
  message: Message,
  environment: EvmEnvironment,
  view: Accounts,
  mode: 'called' | 'validated' | 'free' = 'called',
): CallRejection | MissingOutcome | undefined {
  const allowsZeroPrice = mode !== 'validated'
  const isLegacyPrice = message.feeCap === message.tipCap
  const skipsFeeCaps = mode === 'free' && isLegacyPrice

  // Each check returns undefined if it passes, so the first failure is the result.
  return (
    (mode === 'validated' ? checkNonce(message, view) : undefined) ??
    (skipsFeeCaps ? undefined : checkFees(message, environment, allowsZeroPrice)) ??
    checkParts(message, environment, allowsZeroPrice) ??
    (mode === 'free' ? undefined : checkFunds(message, view)) ??
    checkGas(message, environment) ??
    checkPrice(message)
  )
}

function checkNonce({ from, nonce }: Message, view: Accounts): CallRejection | MissingOutcome | undefined {
  const state = nonceOf(from, view)
  if (typeof state !== 'bigint') return state

  const who = `address ${checksumAddress(from)}`
  if (nonce > state) return rejectCall(`nonce too high: ${who}, tx: ${nonce} state: ${state}`, 'nonceTooHigh')
  if (nonce < state) return rejectCall(`nonce too low: ${who}, tx: ${nonce} state: ${state}`, 'nonceTooLow')
  return checkNonceLimit(from, state)
}

/** Rejects a sender whose account's nonce cannot be incremented (EIP-2681). */
export function checkNonceLimit(from: Uint8Array, nonce: bigint): CallRejection | undefined {
  if (nonce < NONCE_MAX) return undefined
  return rejectCall(`nonce has max value: address ${checksumAddress(from)}, nonce: ${nonce}`)
}

/**
 * Checks the fee caps.
 *
 * @param allowsZeroPrice whether a message without a gas price is allowed
 */
function checkFees(
  { from, feeCap, tipCap }: Message,
  { spec, baseFee }: EvmEnvironment,
  allowsZeroPrice: boolean,
): CallRejection | undefined {
  if (spec < SPEC.london || (allowsZeroPrice && feeCap === 0n && tipCap === 0n)) return undefined

  if (feeCap < tipCap) {
    return rejectCall(
      `max priority fee per gas higher than max fee per gas: address ${checksumAddress(from)}, maxPriorityFeePerGas: ${tipCap}, maxFeePerGas: ${feeCap}`,
      'tipAboveFeeCap',
    )
  }

  if (feeCap >= baseFee) return undefined
  return rejectCall(
    `max fee per gas less than block base fee: address ${checksumAddress(from)}, maxFeePerGas: ${feeCap}, baseFee: ${baseFee}`,
    'feeCapTooLow',
  )
}

/** Checks the message's access list, blobs, authorizations and init code against the fork's rules. */
function checkParts(
  message: Message,
  { spec, blob }: EvmEnvironment,
  allowsZeroPrice: boolean,
): CallRejection | undefined {
  const { from, to, data, accessList, blobHashes, blobFeeCap = 0n, authorizations } = message
  const unsupported = (what: string): CallRejection =>
    rejectCall(`transaction type not supported: ${what} tx (sender ${checksumAddress(from)})`)

  if (accessList && spec < SPEC.berlin) return unsupported('access list')
  if (message.blobFeeCap !== undefined && spec < SPEC.cancun) return unsupported('blob')

  if (blobHashes) {
    if (blobHashes.length === 0) return rejectCall('blob transaction missing blob hashes')
    if (spec >= SPEC.osaka && blobHashes.length > BLOBS_MAX)
      return rejectCall('blob transaction has too many blobs')
    const wrong = blobHashes.findIndex((hash) => hash[0] !== BLOB_HASH_VERSION)
    if (wrong >= 0) return rejectCall(`blob ${wrong} has invalid hash version`)

    const price = blob?.gasPrice ?? 0n
    const isExempt = allowsZeroPrice && blobFeeCap === 0n
    if (!isExempt && blobFeeCap < price) {
      return rejectCall(
        `max fee per blob gas less than block blob gas fee: address ${checksumAddress(from)} blobGasFeeCap: ${blobFeeCap}, blobBaseFee: ${price}`,
      )
    }
  }

  if (authorizations && spec < SPEC.prague) return unsupported('setcode')
  if (authorizations?.length === 0) {
    return rejectCall(`EIP-7702 transaction with empty auth list (sender ${checksumAddress(from)})`)
  }

  const limit = initCodeBytesMax(spec)
  if (to === undefined && spec >= SPEC.shanghai && data.length > limit) {
    return rejectCall(`max initcode size exceeded: code size ${data.length} limit ${limit}`, 'initCodeSize')
  }
  return undefined
}

/** Checks that the sender can pay for the value, and for all gas and blobs at their fee caps. */
function checkFunds(message: Message, view: Accounts): CallRejection | MissingOutcome | undefined {
  const { from, gas, feeCap, value, blobHashes = [], blobFeeCap = 0n } = message
  if (feeCap === 0n && value === 0n && blobHashes.length === 0) return undefined

  const want = gas * feeCap + value + BigInt(blobHashes.length) * GAS_PER_BLOB * blobFeeCap
  if (want === 0n) return undefined

  const short = (reason: string): CallRejection =>
    rejectCall(
      `insufficient funds for gas * price + value: address ${checksumAddress(from)} ${reason}`,
      'insufficientFunds',
    )
  if (want > WORD_MAX) return short('required balance exceeds 256 bits')

  const have = balanceOf(from, view)
  if (typeof have !== 'bigint') return have
  if (have < want) return short(`have ${have} want ${want}`)
  return undefined
}

function checkPrice({ feeCap, blobHashes, blobFeeCap = 0n }: Message): CallRejection | undefined {
  if (feeCap <= PRICE_MAX && (blobHashes === undefined || blobFeeCap <= PRICE_MAX)) return undefined
  return rejectCall('a price above 2^128-1 wei per gas is not supported')
}

/** Reads an account's balance in wei, which is 0 if the account does not exist. */
export function balanceOf(address: Uint8Array, view: Accounts): bigint | MissingOutcome {
  return fieldOf(address, view, { from: 8, to: 40 })
}

/**
 * Reads an account's nonce, which is 0 if the account does not exist.
 *
 * @returns the missing key instead if the account is not available locally
 */
export function nonceOf(address: Uint8Array, view: Accounts): bigint | MissingOutcome {
  return fieldOf(address, view, { from: 0, to: 8 })
}

/** Reads the number in this byte range of an account's record. */
function fieldOf(
  address: Uint8Array,
  view: Accounts,
  bytes: { readonly from: number; readonly to: number },
): bigint | MissingOutcome {
  const account = shortLived(ACCOUNT_BYTES)
  const found = view.account(address, account)
  if (found === Lookup.missing)
    return { kind: 'missing', keys: [{ kind: 'account', address: toHex(address) }] }
  return found === Lookup.absent ? 0n : bigintFrom(account.subarray(bytes.from, bytes.to))
}

function checkGas(message: Message, environment: EvmEnvironment): CallRejection | undefined {
  // Assume first that no byte of the calldata is zero, which is the most expensive case. Most calls have enough
  // gas even then, so their calldata need not be scanned.
  const { data } = message
  if (checkGasFor(data.length, message, environment) === undefined) return undefined
  return checkGasFor(countNonZero(data), message, environment)
}

/** Checks the gas limit against the intrinsic gas and the calldata floor, for this many non-zero bytes. */
function checkGasFor(
  nonZeroBytes: number,
  message: Message,
  { spec, executionGasMax }: EvmEnvironment,
): CallRejection | undefined {
  const least = intrinsicGas(message, spec, nonZeroBytes)
  if (message.gas < least)
    return rejectCall(`intrinsic gas too low: have ${message.gas}, want ${least}`, 'intrinsicGas')

  if (spec < SPEC.prague) return undefined
  const floor = floorDataGas(message, spec, nonZeroBytes)

  const short = (reason: string): CallRejection =>
    rejectCall(`insufficient gas for floor data gas cost: ${reason}`, 'floorGas')
  if (message.gas < floor) return short(`have ${message.gas}, want ${floor}`)

  // Under EIP-8037, only `executionGasMax` of the gas limit is for execution, so both costs must also fit in
  // that.
  if (executionGasMax !== undefined && (least > executionGasMax || floor > executionGasMax))
    return short(`intrinsic cost ${least}, floor: ${floor}`)
  return undefined
}
