/** The parts of trace_* that are specific to geth's format: the errors of frames and of calls, and `stateDiff`. */
import type { CallOutcome } from '#ethereum/evm/call/call.ts'
import { tracedHaltText } from '#ethereum/evm/error-text/halt-text.ts'
import { checkCallArgs, type RejectionCause } from '#ethereum/evm/message.ts'
import { equalBytes, type Hex, toHex } from '#base/lib/bytes.ts'
import { isCreation } from './call-frames.ts'
import type { CallObject } from '#ethereum/rpc/decode/call-object.ts'
import { type Json, quantityText } from '#ethereum/rpc/encode/encode.ts'
import { type CODE, failed, RpcFailure } from '#ethereum/rpc/server/errors.ts'
import { type EvmEnvironment, SPEC } from '#ethereum/revm/evm-values.ts'
import type { EnteredFrame, ExitedFrame, TouchedAccount } from '#ethereum/revm/run-watcher.ts'

/** The label of a halt, by geth's message for it. The first match applies. */
const LABELS: readonly (readonly [RegExp, string])[] = [
  [/write protection$/, 'Mutable Call In Static Context'],
  [/^(out of gas|contract creation code storage|max code size|gas uint64)/, 'Out of gas'],
  [/^invalid opcode/, 'Bad instruction'],
  [/^invalid jump/, 'Bad jump destination'],
  [/^stack underflow/, 'Stack underflow'],
  [/^stack limit/, 'Out of stack'],
  [/^return data out/, 'Out of bounds'],
  [/^contract address collision/, 'Contract address collision'],
  [/^invalid code:/, 'Invalid code'],
  [/^nonce uint64/, 'Nonce overflow'],
  [/^insufficient balance/, 'Insufficient balance for transfer'],
  [/^max call depth/, 'Max call depth exceeded'],
]

/** Returns the `error` of a frame that has halted. */
export function gethHaltLabel({ opcode }: EnteredFrame, exited: ExitedFrame, spec: number): string {
  const message = tracedHaltText(exited, isCreation(opcode), spec)
  const label = LABELS.find(([pattern]) => pattern.test(message))?.[1]
  return label ?? (exited.reason.startsWith('PrecompileError') ? 'Built-in failed' : message)
}

/**
 * Returns an account's entry in `stateDiff`, or undefined if it has not changed. All fields of a new account
 * are marked `+`. Those of a deleted account are marked `-`, and its slots are omitted. So are slots that only a
 * SELFDESTRUCT has cleared (EIP-8246).
 */
export function gethAccountDiff(account: TouchedAccount): Json | undefined {
  const { before, after, isAbsentBefore, isAbsentAfter, slots } = account
  if (isAbsentBefore && isAbsentAfter) return undefined

  const change = (from: Hex, to: Hex): Json => {
    if (isAbsentBefore) return { '+': to }
    if (isAbsentAfter) return { '-': from }
    return from === to ? '=' : { '*': { from, to } }
  }

  const keepsCode = !isAbsentBefore && !isAbsentAfter && equalBytes(before.codeHash, after.codeHash)
  const fields = {
    balance: change(quantityText(before.balance), quantityText(after.balance)),
    nonce: change(quantityText(before.nonce), quantityText(after.nonce)),
    code: keepsCode ? '=' : change(toHex(before.code), toHex(after.code)),
  }
  const storage = slots
    .filter((slot) => !isAbsentAfter && slot.isWritten && !equalBytes(slot.before, slot.after))
    .map((slot) => [toHex(slot.key), change(toHex(slot.before), toHex(slot.after))] as const)

  const isSame = storage.length === 0 && Object.values(fields).every((field) => field === '=')
  return isSame ? undefined : { ...fields, storage: Object.fromEntries(storage) }
}

const REJECTION_CODES: Readonly<Partial<Record<RejectionCause, keyof typeof CODE>>> = {
  feeCapTooLow: 'feeCapTooLow',
  intrinsicGas: 'intrinsicGas',
  floorGas: 'intrinsicGas',
  insufficientFunds: 'insufficientFunds',
  initCodeSize: 'initCodeSize',
}

/**
 * Validates a call, and returns the outcome of `run`.
 *
 * @param index the call's position in `trace_callMany`, which its error then names
 * @throws RpcFailure if the call is invalid or cannot start
 */
export function runGethCall(
  { call, index }: { readonly call: CallObject; readonly index: number | undefined },
  environment: EvmEnvironment,
  run: () => CallOutcome,
): CallOutcome {
  const failure = (code: keyof typeof CODE, message: string): RpcFailure =>
    index === undefined ? failed(code, message) : failed(code, `call ${index}: ${message}`, { index })

  const contradiction = contradictionIn(call)
  if (contradiction !== undefined) throw failure('invalidParams', contradiction)
  const conflict = checkCallArgs(call, { ...environment, legacyFees: false })
  if (conflict !== undefined) throw failure('invalidParams', `invalid call: ${conflict.reason}`)
  if (environment.spec < SPEC.london && (call.maxFeePerGas ?? call.maxPriorityFeePerGas) !== undefined)
    throw failure(
      'rejected',
      'transaction type not supported: maxFeePerGas or maxPriorityFeePerGas before London',
    )

  const outcome = run()
  if (outcome.kind === 'rejected') throw failure(REJECTION_CODES[outcome.cause] ?? 'rejected', outcome.reason)
  return outcome
}

/**
 * Returns the reason why no transaction could have the fields of a call, or undefined if they are consistent.
 */
function contradictionIn(call: CallObject): string | undefined {
  const {
    maxFeePerGas: feeCap,
    maxPriorityFeePerGas: tip,
    blobVersionedHashes: blobs,
    authorizationList,
  } = call
  const hasBlobFields = (blobs ?? call.maxFeePerBlobGas) !== undefined
  if (authorizationList && hasBlobFields) return 'authorizationList conflicts with blob fields'
  if (call.gasPrice !== undefined && (feeCap ?? tip) !== undefined)
    return 'both gasPrice and (maxFeePerGas or maxPriorityFeePerGas) specified'

  if (call.data && call.input && !equalBytes(call.data, call.input)) return 'data and input disagree'
  if ((tip ?? 0n) > (feeCap ?? 0n))
    return `max priority fee per gas higher than max fee per gas: maxPriorityFeePerGas ${tip}, maxFeePerGas ${feeCap ?? 0n}`

  if (hasBlobFields && !blobs?.length) return 'blob transaction missing blob hashes'
  const wrong = blobs?.findIndex(([version]) => version !== 1) ?? -1
  if (wrong >= 0) return `blob ${wrong} has invalid hash version`
  return authorizationList?.length === 0 ? 'EIP-7702 transaction with empty auth list' : undefined
}

/** Runs a function that applies overrides, and converts its failure into the error of geth's trace_*. */
export function withGethOverrideErrors<T>(apply: () => T): T {
  try {
    return apply()
  } catch (error) {
    if (!(error instanceof RpcFailure)) throw error
    const kind = error.message.startsWith('block override') ? 'block' : 'state'
    throw failed('invalidParams', `invalid ${kind} overrides: ${error.message}`)
  }
}
