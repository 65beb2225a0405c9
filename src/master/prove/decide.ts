/**
 * Decides what to do next with a block that no prover has proven yet. It is a pure function of the attempts so far.
 *
 * Invariants:
 * - Nothing is executed under untrusted rules, and no changes are taken, before the block's contents are proven.
 * - A brief refusal does not cost a block its rules.
 * - A block that has failed on the local store is not executed on a replica's state, which no root would check.
 * - The feed does not skip a block while the local store may still prove it.
 */
import type { Fault } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type { Failure, Prover } from './prover.ts'

/** How long the node may refuse the input of execution before a block is published without rules. */
export const REFUSAL_TIMEOUT_MS = 1_000
/** How long a block may wait for a local store or a replica, as after a restart, before that counts as a stop. */
export const STATE_WAIT_MS = 60_000
/** Errors that would affect every prover. */
const OUTAGES: readonly FaultCode[] = ['master/client-lost', 'master/client-busy', 'net/unreachable']
export const WAITS_FOR_STATE: readonly FaultCode[] = ['master/store-not-ready', 'master/no-replica']

export interface Situation {
  /** The provers on offer, in the order in which they are tried. */
  readonly provers: readonly Prover[]
  /** The failed attempts, oldest first. */
  readonly attempts: readonly Tried[]
  /** Whether the block's body and receipts are proven, or undefined if that has not been tried. */
  readonly contents: 'proven' | 'unproven' | undefined
  readonly isTrusted: boolean
  /** How long execution has been waiting for its input. */
  readonly refusedMs: number
  readonly node: { readonly servesState: boolean; readonly servesChanges: boolean }
  /** Set if the local store may still become ready. */
  readonly store?: AwaitedStore | undefined
}

export interface Tried extends Failure {
  readonly prover: Pick<Prover, 'basis' | 'source'>
}

export interface AwaitedStore {
  /** False while it is being filled, which takes much longer than catching up. */
  readonly isProven: boolean
  /** True once a gap has waited for it for `--state-timeout`. */
  readonly isOverdue: boolean
  /** Why it is not ready. */
  readonly failure: Failure
}

export type Step =
  | { readonly kind: 'try'; readonly prover: Prover }
  | { readonly kind: 'proveContents' }
  /** Start over later. `isStop` means that operators are told. */
  | { readonly kind: 'wait'; readonly error: Fault; readonly isStop: boolean }
  | { readonly kind: 'gap' }
  /** Stay at the parent. With `maySkip`, the block is a gap once the node has pruned its state. */
  | { readonly kind: 'stop'; readonly isDisproved: boolean; readonly maySkip: boolean }

export function decide(now: Situation): Step {
  const execution = executionOf(now)
  if (execution?.isBlocking) return giveUp(execution, now)
  const brief = briefRefusal(execution, now)
  const next = now.provers.find((prover) => applies(prover, now))
  if (brief !== undefined && next?.basis !== 'replica') return { kind: 'wait', error: brief, isStop: false }
  const needsContents = !now.isTrusted || next?.basis === 'changes' || mayBeWrongResponse(execution)
  if (needsContents && now.contents === undefined) return { kind: 'proveContents' }
  return next === undefined ? giveUp(execution, now) : { kind: 'try', prover: next }
}

/** Sums up the attempts to execute the block. Returns undefined if there were none. */
export function executionOf({ attempts, node, store }: Situation): Failure | undefined {
  const last = attempts.findLast(isExecution)
  const isUnserved = last?.kind === 'unavailable' && last.prover.basis === 'node' && !node.servesState
  if (last?.kind !== 'pruned' && !isUnserved) return last
  const isAwaited = isUnserved ? store?.isProven : store?.isOverdue === false
  return attempts.find(isStoreMismatch) ?? (isAwaited ? store?.failure : last)
}

function applies(prover: Prover, now: Situation): boolean {
  const { attempts, contents, isTrusted, store } = now
  if (attempts.some((tried) => tried.prover === prover)) return false
  if (prover.basis === 'changes')
    return contents !== 'unproven' && !(isTrusted && executionOf(now)?.kind === 'pruned')
  if (contents === 'unproven' && !isTrusted) return false
  const last = attempts.findLast(isExecution)
  switch (prover.basis) {
    case 'store':
      return last === undefined
    case 'node':
      if (last === undefined || (last.kind === 'unavailable' && last.error === undefined)) return true
      // Rules that are not trusted are a likelier cause than the store, and a witness costs the node an execution.
      return isStoreMismatch(last) && isTrusted
    case 'replica':
      return (
        isTrusted &&
        last?.kind === 'pruned' &&
        !attempts.some(isStoreMismatch) &&
        (!store?.isProven || store.isOverdue)
      )
  }
}

/** Returns the error of execution if it is too early to do without execution. */
function briefRefusal(execution: Failure | undefined, now: Situation): Fault | undefined {
  const error = execution?.error
  if (error === undefined || !now.isTrusted || isUndecodable(error)) return undefined
  return isOutage(error) || now.refusedMs < REFUSAL_TIMEOUT_MS ? error : undefined
}

function giveUp(execution: Failure | undefined, now: Situation): Step {
  // A rate limit may apply only to the methods that get changes.
  const overload = now.attempts.find((tried) => !isExecution(tried) && tried.error)?.error
  if (overload !== undefined) return { kind: 'wait', error: overload, isStop: false }
  if (execution?.kind === 'pruned') return { kind: 'gap' }
  const { error, rejection } = execution ?? {}
  if (error !== undefined && mayRecover(error, now)) {
    const isStop = !WAITS_FOR_STATE.includes(error.code) || now.refusedMs >= STATE_WAIT_MS
    return { kind: 'wait', error, isStop }
  }
  const isDisproved = now.isTrusted && rejection !== undefined && rejection.field !== 'format'
  const isCertain = now.contents === 'proven' && isConclusive(execution)
  return { kind: 'stop', isDisproved, maySkip: !isDisproved || isCertain }
}

/** Returns whether execution is expected to recover from this error, or to report a gap by itself. */
function mayRecover(error: Fault, { isTrusted, node }: Situation): boolean {
  if (error.code === 'master/no-state') return !node.servesChanges
  return isTrusted ? !isUndecodable(error) : error.code === 'master/store-not-ready'
}

/** Returns whether the cause may be a wrong response of the node, which proving the contents would correct. */
export function mayBeWrongResponse(failure: Failure | undefined): boolean {
  return failure?.kind === 'mismatch' || isUndecodable(failure?.error)
}

/** Returns whether execution has failed although it lacked no input. */
export function isConclusive(execution: Failure | undefined): boolean {
  return execution?.rejection !== undefined && !execution.rejection.isInconclusive
}

export function isExecution({ prover }: Pick<Tried, 'prover'>): boolean {
  return prover.basis !== 'changes'
}

export function isStoreMismatch({ prover, kind }: Tried): boolean {
  return prover.basis === 'store' && kind === 'mismatch'
}

export function isOutage({ code }: Fault): boolean {
  return OUTAGES.includes(code)
}

function isUndecodable(error: Fault | undefined): boolean {
  return error?.code === 'master/client-bad-response'
}
