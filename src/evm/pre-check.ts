/**
 * The checks that geth makes before it runs a message (`stateTransition.preCheck`, `buyGas` and the intrinsic
 * gas of core/state_transition.go), in the same order. As in eth_call, the sender's code and the cap of
 * EIP-7825 are not checked. revm repeats many of the checks; they are made here to get geth's error messages.
 */
import { checksumText } from '#chain/codec/checksum.ts'
import { GAS_PER_BLOB } from '#chain/block/verify-block.ts'
import { ACCOUNT_BYTES, Lookup } from '#chain/state-view.ts'
import { type EvmEnvironment, type MissingKey, SPEC } from '#wasm/evm-values.ts'
import { bigintFrom, shortLived, toHex } from '#lib/bytes.ts'
import { initCodeBytesMax } from './code-size.ts'
import { floorDataGas, intrinsicGas } from './intrinsic-gas.ts'
import { type Message, refused, type Refusal } from './message.ts'

export interface Missing {
  readonly kind: 'missing'
  readonly keys: readonly MissingKey[]
}

/** EIP-7594: blobs of one transaction from Osaka on. */
const BLOBS_MAX = 6
const BLOB_HASH_VERSION = 1
const NONCE_MAX = (1n << 64n) - 1n
const WORD_MAX = (1n << 256n) - 1n
/** The core counts wei per gas in 128 bits; no balance pays more. */
const PRICE_MAX = (1n << 128n) - 1n

/** An account's record is all that the checks read. */
export interface Accounts {
  account(address: Uint8Array, out: Uint8Array): number
}

/**
 * Undefined where the message may run.
 * @param rigour `validated` as in a block (eth_simulateV1 with `validation`): the nonce counts, and so does a price of zero
 */
export function preCheck(
  message: Message,
  environment: EvmEnvironment,
  view: Accounts,
  rigour: 'called' | 'validated' = 'called',
): Refusal | Missing | undefined {
  const isFree = rigour === 'called'
  return (
    (isFree ? undefined : checkNonce(message, view)) ??
    checkFees(message, environment, isFree) ??
    checkParts(message, environment, isFree) ??
    checkFunds(message, view) ??
    checkGas(message, environment) ??
    checkPrice(message)
  )
}

function checkNonce({ from, nonce }: Message, view: Accounts): Refusal | Missing | undefined {
  const state = nonceOf(from, view)
  if (typeof state !== 'bigint') return state
  const who = `address ${checksumText(from)}`
  if (nonce > state) return refused(`nonce too high: ${who}, tx: ${nonce} state: ${state}`, 'nonceTooHigh')
  if (nonce < state) return refused(`nonce too low: ${who}, tx: ${nonce} state: ${state}`, 'nonceTooLow')
  return state === NONCE_MAX ? refused(`nonce has max value: ${who}, nonce: ${state}`) : undefined
}

/** @param isFree a message may name no price */
function checkFees(
  { from, feeCap, tipCap }: Message,
  { spec, baseFee }: EvmEnvironment,
  isFree: boolean,
): Refusal | undefined {
  if (spec < SPEC.london || (isFree && feeCap === 0n && tipCap === 0n)) return undefined
  if (feeCap < tipCap) {
    return refused(
      `max priority fee per gas higher than max fee per gas: address ${checksumText(from)}, maxPriorityFeePerGas: ${tipCap}, maxFeePerGas: ${feeCap}`,
      'tipAboveFeeCap',
    )
  }
  if (feeCap >= baseFee) return undefined
  return refused(
    `max fee per gas less than block base fee: address ${checksumText(from)}, maxFeePerGas: ${feeCap}, baseFee: ${baseFee}`,
    'feeCapTooLow',
  )
}

function checkParts(message: Message, { spec, blob }: EvmEnvironment, isFree: boolean): Refusal | undefined {
  const { from, to, data, accessList, blobHashes, blobFeeCap = 0n, authorizations } = message
  const unsupported = (what: string): Refusal =>
    refused(`transaction type not supported: ${what} tx (sender ${checksumText(from)})`)
  if (accessList && spec < SPEC.berlin) return unsupported('access list')
  if (blobHashes) {
    if (spec < SPEC.cancun) return unsupported('blob')
    if (blobHashes.length === 0) return refused('blob transaction missing blob hashes')
    if (spec >= SPEC.osaka && blobHashes.length > BLOBS_MAX)
      return refused('blob transaction has too many blobs')
    const wrong = blobHashes.findIndex((hash) => hash[0] !== BLOB_HASH_VERSION)
    if (wrong >= 0) return refused(`blob ${wrong} has invalid hash version`)
    const price = blob?.gasPrice ?? 0n
    if (!(isFree && blobFeeCap === 0n) && blobFeeCap < price) {
      return refused(
        `max fee per blob gas less than block blob gas fee: address ${checksumText(from)} blobGasFeeCap: ${blobFeeCap}, blobBaseFee: ${price}`,
      )
    }
  }
  if (authorizations && spec < SPEC.prague) return unsupported('setcode')
  if (authorizations?.length === 0) {
    return refused(`EIP-7702 transaction with empty auth list (sender ${checksumText(from)})`)
  }
  const limit = initCodeBytesMax(spec)
  if (to === undefined && spec >= SPEC.shanghai && data.length > limit) {
    return refused(`max initcode size exceeded: code size ${data.length} limit ${limit}`, 'initCodeSize')
  }
  return undefined
}

function checkFunds(message: Message, view: Accounts): Refusal | Missing | undefined {
  const { from, gas, feeCap, value, blobHashes = [], blobFeeCap = 0n } = message
  if (feeCap === 0n && value === 0n && blobHashes.length === 0) return undefined
  const want = gas * feeCap + value + BigInt(blobHashes.length) * GAS_PER_BLOB * blobFeeCap
  if (want === 0n) return undefined
  const short = (why: string): Refusal =>
    refused(
      `insufficient funds for gas * price + value: address ${checksumText(from)} ${why}`,
      'insufficientFunds',
    )
  if (want > WORD_MAX) return short('required balance exceeds 256 bits')
  const have = balanceOf(from, view)
  if (typeof have !== 'bigint') return have
  if (have < want) return short(`have ${have} want ${want}`)
  return undefined
}

function checkPrice({ feeCap, blobFeeCap = 0n }: Message): Refusal | undefined {
  if (feeCap <= PRICE_MAX && blobFeeCap <= PRICE_MAX) return undefined
  return refused('a price above 2^128-1 wei per gas is not supported')
}

/** Wei of an account; 0 where there is none. */
export function balanceOf(address: Uint8Array, view: Accounts): bigint | Missing {
  return fieldOf(address, view, { from: 8, to: 40 })
}

export function nonceOf(address: Uint8Array, view: Accounts): bigint | Missing {
  return fieldOf(address, view, { from: 0, to: 8 })
}

/**
 * The nonce for the core, which does not check it. A new contract gets its address from the account's own nonce. But
 * from Amsterdam on, revm 43 takes the transaction's to see whether that address is new and costs state gas (EIP-8037).
 */
export function creatorsNonce(
  { from, to }: Message,
  { spec }: EvmEnvironment,
  view: Accounts,
): bigint | Missing {
  if (to !== undefined || spec < SPEC.amsterdam) return 0n
  const nonce = nonceOf(from, view)
  // revm refuses a transaction with the last nonce. geth runs it, and its creation fails.
  return nonce === NONCE_MAX ? 0n : nonce
}

function fieldOf(
  address: Uint8Array,
  view: Accounts,
  bytes: { readonly from: number; readonly to: number },
): bigint | Missing {
  const account = shortLived(ACCOUNT_BYTES)
  const found = view.account(address, account)
  if (found === Lookup.missing)
    return { kind: 'missing', keys: [{ kind: 'account', address: toHex(address) }] }
  return found === Lookup.absent ? 0n : bigintFrom(account.subarray(bytes.from, bytes.to))
}

function checkGas(message: Message, { spec, executionGasMax }: EvmEnvironment): Refusal | undefined {
  const least = intrinsicGas(message, spec)
  if (message.gas < least)
    return refused(`intrinsic gas too low: have ${message.gas}, want ${least}`, 'intrinsicGas')
  if (spec < SPEC.prague) return undefined
  const floor = floorDataGas(message, spec)
  const short = (why: string): Refusal => refused(`insufficient gas for floor data gas cost: ${why}`)
  if (message.gas < floor) return short(`have ${message.gas}, want ${floor}`)
  if (executionGasMax !== undefined && (least > executionGasMax || floor > executionGasMax))
    return short(`intrinsic cost ${least}, floor: ${floor}`)
  return undefined
}
