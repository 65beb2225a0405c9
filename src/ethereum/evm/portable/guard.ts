/**
 * Runs a portable call under a block's profile, and decides whether its result may be served. The profile
 * comes from the *probe*, a set of test programs that shows in which opcodes and prices the node agrees with
 * Drover's EVM. The *guard* is the list of conditions under which a run relies on nothing else
 * (docs/internals/portable-calls.md). Its part in the EVM (crates/evm/src/guard.rs) aborts a run that
 * violates one, and reports the run's *usage*: the features and accounts that it has depended on. This file
 * checks the remaining conditions.
 *
 * A run that passes may still need *facts*, which are further details that the node must confirm before the
 * result is served, such as the behaviour of a system account that it calls.
 */
import type { StateView } from '#ethereum/chain/state-view.ts'
import { equalBytes, type Hex, toHex } from '#base/lib/bytes.ts'
import type { Pace } from '#base/lib/pace.ts'
import type { Steps } from '#base/lib/steps.ts'
import { callEvm } from '#ethereum/revm/evm.ts'
import type { RunWatcher } from '#ethereum/revm/run-watcher.ts'
import type { Callee, Usage } from '#ethereum/revm/usage.ts'
import { type CallOutcome, runMessage } from '#ethereum/evm/call/call.ts'
import { messageFrom } from '#ethereum/evm/message.ts'
import { balanceOf, type MissingOutcome, preCheck } from '#ethereum/evm/pre-check.ts'
import type { GuardedBlock } from './guarded-block.ts'
import { variantOf } from './native-tokens.ts'
import { PROBED_GAS } from './probe.ts'
import { hasMarker, type PortableRequest, type PreparedCall, prepareCall } from './request.ts'

/**
 * The reason that is reported when a call is forwarded because it violates a condition, by the EVM's name for
 * that condition.
 */
export const REFUSALS = {
  opcode: { kind: 'refused', reason: 'call_opcode' },
  halt: { kind: 'refused', reason: 'call_halt' },
  value: { kind: 'refused', reason: 'call_value' },
  size: { kind: 'refused', reason: 'call_size' },
  no_code: { kind: 'refused', reason: 'call_no_code' },
  gas: { kind: 'refused', reason: 'call_gas' },
  request: { kind: 'refused', reason: 'call_request' },
} as const
export type Refusal = (typeof REFUSALS)[keyof typeof REFUSALS]

/** An upper bound, across all forks, of the minimum gas for a transaction and its input (EIP-7976). */
const FLOOR_GAS = { base: 21_000n, perByte: 64n }
/**
 * The largest call that is served. A share of served calls is repeated at the node to compare the results,
 * and a larger one would never fit the budget for that. `bytes` covers its input, overrides and output.
 */
export const SERVED_MAX = { gas: 100_000_000n, bytes: 2 * 1024 * 1024 }
/**
 * What the sender of a call with fees must hold, in percent of its gas fee and of its value. A chain may add
 * a fee that the probe misses, because only some senders or transactions pay it. Such a fee need not be
 * related to the gas price, and it decides the result if a wallet sends nearly all that it has.
 */
const FUNDS_PERCENT = { gasFee: 400n, value: 110n }

/** The state and the limits of a run. */
export interface GuardContext {
  readonly view: StateView
  /** The endpoint's gas cap, if it is lower than the node's. */
  readonly gasMax?: bigint | undefined
  readonly pace: Pace
  readonly isSliceOver?: (() => boolean) | undefined
  readonly watcher?: RunWatcher
}

/** A run that may be served once its facts are confirmed. */
export interface GuardedRun {
  readonly kind: 'ran'
  readonly block: GuardedBlock
  readonly prepared: PreparedCall
  readonly outcome: Extract<CallOutcome, { kind: 'returned' | 'reverted' }>
  readonly usage: Usage
  readonly gas: bigint
  readonly needs: Needs
}

export type GuardOutcome = GuardedRun | Refusal | MissingOutcome

/** What a run needs the node to confirm. Most runs need nothing. */
export interface Needs {
  /** The run's calls to system accounts, other than native tokens. */
  readonly callees: readonly Callee[]
  /** The run's calls to native tokens. */
  readonly tokenReads: readonly Callee[]
  /** The first of `callees`, if the call goes straight to it. Some nodes intercept only such a call. */
  readonly recipient: Callee | undefined
  /** The sender, if the caller has chosen it and it is a system account. */
  readonly sender: Hex | undefined
  readonly form: CallForm | undefined
}

/** The properties of a call, apart from its accounts and its code, that the probe does not cover. */
export interface CallForm {
  readonly fields: PreparedCall['fields']
  /** `high` is a limit above the one that the probe confirms, up to the node's cap. */
  readonly gas: 'default' | 'low' | 'high' | 'aboveCap'
  readonly needsExactGas: boolean
  readonly isCreation: boolean
  /**
   * True if the call specifies a sender and creates a contract, which some chains allow only for senders on
   * an allowlist.
   */
  readonly senderCreates: boolean
}

/**
 * Runs a call under the guard, or returns the reason why it is not portable.
 *
 * @throws Fault wasm/trap, and anything that `view` or `pace` throws
 */
export function* runGuarded(
  request: PortableRequest,
  block: GuardedBlock,
  context: GuardContext,
): Steps<GuardOutcome> {
  const prepared = prepareCall(request, block, context.view)
  if (prepared === undefined) return REFUSALS.request
  if ('kind' in prepared) return prepared

  return yield* runPrepared(prepared, block, context)
}

/** Like {@link runGuarded}, for a call that has been prepared. */
export function* runPrepared(
  prepared: PreparedCall,
  block: GuardedBlock,
  context: GuardContext,
): Steps<GuardOutcome> {
  const cap = gasCapOf(block, context)
  const { gas: given = cap } = prepared.request.call
  const gas = given < cap ? given : cap

  const attempt = { prepared, block, gas }
  return judge(attempt, yield* execute(attempt, context), { paidGas: gas, isLimited: gas < cap })
}

/** One run of a call, with this gas limit. */
export type Attempt = Pick<GuardedRun, 'prepared' | 'block' | 'gas'>

/** Returns the most gas that a call gets. */
export function gasCapOf({ gasCap }: GuardedBlock, { gasMax }: GuardContext): bigint {
  return gasMax !== undefined && gasMax < gasCap ? gasMax : gasCap
}

/** Runs a prepared call under the EVM's guard, which rejects a run with the name of its condition. */
export function* execute({ prepared, block, gas }: Attempt, context: GuardContext): Steps<CallOutcome> {
  const { guarded } = block
  const { view } = prepared.overridden
  const message = messageFrom(prepared.call, guarded, gas)
  if ('kind' in message) return message

  const rejection = preCheck(message, guarded, view)
  if (rejection !== undefined) return rejection

  return yield* runMessage(
    callEvm(),
    message,
    guarded,
    view === context.view ? context : { ...context, view },
  )
}

/**
 * Decides whether a finished run may be served, by checking the conditions that the EVM's guard does not.
 *
 * The run must have returned or reverted, within `SERVED_MAX`. It ran without fees, so if the call has any,
 * the run must not have read them, the node must charge no others, and the sender must be able to pay. It may
 * depend on its exact gas only if the probe has confirmed the gas that a call starts with. It counts as
 * depending on that if it reads GAS, a subcall halts, the caller has chosen the limit, or it spends more than
 * a quarter of the limit.
 *
 * @param limit.paidGas the gas for which the node makes the sender pay in advance
 * @param limit.isLimited true if the caller has chosen the gas limit, so that all of it may be needed
 */
export function judge(
  attempt: Attempt,
  outcome: CallOutcome,
  limit: { readonly paidGas: bigint; readonly isLimited: boolean },
): GuardOutcome {
  if (outcome.kind === 'missing') return outcome
  if (outcome.kind === 'rejected') return refusalOf(outcome.reason)
  // Forward a call that halts, because nodes differ in the error message.
  if (outcome.kind === 'halted' || outcome.usage === undefined) return REFUSALS.halt

  const { prepared, block, gas } = attempt
  const { usage, gasSpent, output } = outcome
  // `unconfirmed` lists the features in which the probe has not found the node to agree with Drover's EVM.
  const { unconfirmed } = block.profile
  const inputBytes = prepared.call.input?.length ?? 0

  const bytes = inputBytes + prepared.overridden.bytes + output.length
  if (gasSpent > SERVED_MAX.gas || bytes > SERVED_MAX.bytes) return REFUSALS.size

  // Check the value and the fees.
  if (usage.movesValue && unconfirmed.includes('value')) return REFUSALS.value
  const hasFees = prepared.feeCap > 0n
  if (hasFees && !block.profile.hasOnlyGasFee) return REFUSALS.value
  if (hasFees && (usage.readsFees || !canPay(prepared, limit.paidGas))) return REFUSALS.value

  // A call may start with less gas at the node than here. Arbitrum, for example, first deducts the L1 cost of
  // the input. The probe tests that separately for a given gas limit and for the default one.
  const isStartGasConfirmed = !unconfirmed.includes(gas < block.gasCap ? 'givenGas' : 'defaultGas')

  // A subcall that halts uses up all of its gas, so the run then depends on the start gas too.
  if (usage.halts && (!isStartGasConfirmed || unconfirmed.includes('halts'))) return REFUSALS.halt

  const observesGas = usage.readsGas || usage.halts
  const mayRunOutOfGas = limit.isLimited || 4n * gasSpent > gas
  const needsExactGas = observesGas || mayRunOutOfGas
  if (needsExactGas && !isStartGasConfirmed) return REFUSALS.gas

  // Refuse a gas limit near the minimum for the input (EIP-7623), unless the node has the same minimum.
  if (!block.profile.hasGasFloor && mayBeBelowFloor(gas, inputBytes)) return REFUSALS.gas

  // Refuse a run that could notice whether a system account is warm, because chains differ in which ones
  // start warm. If it may be cold only at the node, any frame with little gas could halt there.
  if (usage.inspectsSystem && (observesGas || mayHaveColdAccounts(block))) return REFUSALS.gas

  // Refuse other bytecode at a native token's address, because a chain may ignore it.
  const needs = needsOf(attempt, usage, needsExactGas)
  for (const callee of needs.tokenReads) {
    const isToken = hasMarker(addressOf(callee), prepared.overridden.view)
    if (isToken !== true) return isToken || REFUSALS.no_code
  }

  return { kind: 'ran', block, prepared, outcome, usage, gas, needs }
}

/**
 * Converts the reason of a rejected run to a refusal. A reason that is not one of the guard's conditions is a
 * validation error, which the node reports in its own words, so it maps to `REFUSALS.request`.
 */
export function refusalOf(reason: string): Refusal {
  return Object.hasOwn(REFUSALS, reason) ? REFUSALS[reason as keyof typeof REFUSALS] : REFUSALS.request
}

/** Returns a callee's address, with which its key begins. */
export function addressOf({ key }: Callee): Hex {
  return key.slice(0, 42) as Hex
}

/**
 * Returns true if a system account that starts warm here may be cold at the node. That is a precompile that
 * the node lacks, or the coinbase that a borrowed profile takes from the header, which is zero on some chains.
 */
function mayHaveColdAccounts({ profile, isBorrowed }: GuardedBlock): boolean {
  return isBorrowed || profile.unconfirmed.some((name) => name.startsWith('0x'))
}

function mayBeBelowFloor(gas: bigint, inputBytes: number): boolean {
  return inputBytes > 0 && gas < FLOOR_GAS.base + FLOOR_GAS.perByte * BigInt(inputBytes)
}

function canPay({ call, feeCap, overridden }: PreparedCall, gas: bigint): boolean {
  const balance = balanceOf(call.from, overridden.view)
  const needed = (FUNDS_PERCENT.value * (call.value ?? 0n) + FUNDS_PERCENT.gasFee * feeCap * gas) / 100n
  return typeof balance === 'bigint' && balance >= needed
}

function needsOf(attempt: Attempt, usage: Usage, needsExactGas: boolean): Needs {
  const { from, to } = attempt.prepared.call
  const { ordinary } = attempt.prepared.overridden

  // Leave out the `ordinary` accounts, which look like system accounts only because of a state override.
  const callees: Callee[] = []
  const tokenReads: Callee[] = []
  for (const callee of usage.systemCallees) {
    if (variantOf(callee.key) !== undefined) tokenReads.push(callee)
    else if (!ordinary.has(addressOf(callee))) callees.push(callee)
  }

  const [first] = callees
  const isRecipient = first !== undefined && to !== undefined && addressOf(first) === toHex(to)

  // The default sender needs no confirmation, because the probe itself runs with it.
  const hasSender = !equalBytes(from, attempt.block.origin)
  const hasSystemSender = hasSender && usage.hasSystemSender && !ordinary.has(toHex(from))

  return {
    callees,
    tokenReads,
    recipient: isRecipient ? first : undefined,
    sender: hasSystemSender ? toHex(from) : undefined,
    form: formOf(attempt, { needsExactGas, senderCreates: hasSender && usage.creates }),
  }
}

/** Returns the form of a call for the node to confirm, or undefined if the probe already covers that form. */
function formOf(
  { prepared, block }: Attempt,
  { needsExactGas, senderCreates }: Pick<CallForm, 'needsExactGas' | 'senderCreates'>,
): CallForm | undefined {
  const { fields, request } = prepared
  const gas = gasClassOf(request.call.gas, block)
  const isCreation = request.call.to === undefined

  const isProbed = (gas === 'default' || gas === 'low') && !isCreation && !senderCreates
  if (isProbed && Object.keys(fields).length === 0) return undefined
  return { fields, gas, needsExactGas, isCreation, senderCreates }
}

/**
 * Classifies the requested gas limit. High limits have their own classes, because a node may reject a limit
 * that geth would only lower.
 */
function gasClassOf(limit: bigint | undefined, { gasCap }: GuardedBlock): CallForm['gas'] {
  if (limit === undefined) return 'default'
  if (limit <= PROBED_GAS) return 'low'
  return limit <= gasCap ? 'high' : 'aboveCap'
}
