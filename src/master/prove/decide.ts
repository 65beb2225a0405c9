/**
 * Decides what to do next with a block that has not been proven yet. It is a pure function of the attempts so
 * far. An attempt fails as `unavailable` if the prover cannot get its input, as `pruned` if the state of the
 * block's parent is gone, or as `mismatch` if execution does not reproduce the block.
 *
 * A *prover* is one way to prove a block. Its *basis* is the state on which it executes the block: that of
 * the local `store`, of the `node` (a witness or proofs), or of a `replica`. With the basis `changes`, it
 * executes nothing, and takes the block's changes from a change source.
 *
 * Rules are *trusted* if they are known to be the chain's. A block that is not executed under trusted rules
 * is published *without rules*, so that replicas leave some calls to the node.
 *
 * Invariants:
 * - Nothing is executed under untrusted rules, and no changes are taken, before the block's contents (its
 *   body and receipts) are proven.
 * - A block is not published without rules merely because the node briefly refuses the input of execution.
 * - A block that has failed on the local store is not executed on a replica's state, which no root would
 *   check.
 * - The feed does not skip a block while the local store may still prove it.
 */
import type { Fault } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type { Failure, Prover } from './prover.ts'

/**
 * How long the node may refuse the input of execution (a block, witness or proofs) before the block is
 * published without rules.
 */
export const REFUSAL_TIMEOUT_MS = 1_000
/**
 * How long a block may wait for a local store or a replica, as after a restart, before operators are told
 * that the head has stopped.
 */
export const STATE_WAIT_MS = 60_000
/** Errors that would affect every prover. */
const OUTAGES: readonly FaultCode[] = ['master/client-lost', 'master/client-busy', 'net/unreachable']
/** Errors that mean that a block is waiting for the local store or for a replica. */
export const WAITS_FOR_STATE: readonly FaultCode[] = ['master/store-not-ready', 'master/no-replica']

/** All that is known about a block when the next step is chosen. */
export interface Situation {
  /** The provers on offer, in the order in which they are tried. */
  readonly provers: readonly Prover[]
  /** The failed attempts, oldest first. */
  readonly attempts: readonly Tried[]
  /** Whether the block's body and receipts are proven, or undefined if that has not been tried. */
  readonly contents: 'proven' | 'unproven' | undefined
  /** Whether the rules for the block are trusted. */
  readonly isTrusted: boolean
  /** How long execution has been waiting for its input. */
  readonly refusedMs: number
  /** Whether the node serves the state to execute blocks on, and whether a change source has worked without it. */
  readonly node: { readonly servesState: boolean; readonly servesChanges: boolean }
  /** Set if the local store may still become ready. */
  readonly store?: AwaitedStore | undefined
}

/** A failed attempt, with the prover that made it. */
export interface Tried extends Failure {
  readonly prover: Pick<Prover, 'basis' | 'source'>
}

/** The local store, while a block may wait for it. */
export interface AwaitedStore {
  /**
   * True if the store's state is complete and verified. False while it is being filled, which takes much
   * longer than catching up.
   */
  readonly isProven: boolean
  /** True once a gap has waited for the store for `--state-timeout`. */
  readonly isOverdue: boolean
  /** Why the store is not ready. */
  readonly failure: Failure
}

export type Step =
  | { readonly kind: 'try'; readonly prover: Prover }
  | { readonly kind: 'proveContents' }
  /** Start over later. If `isStop` is set, the wait is reported to operators as a stop of the head. */
  | { readonly kind: 'wait'; readonly error: Fault; readonly isStop: boolean }
  /** The state of the block's parent is gone, so the feed must heal or skip a gap. */
  | { readonly kind: 'gap' }
  /**
   * Stay at the parent. `isDisproved` means that the block is invalid under trusted rules. With `maySkip`,
   * the block becomes a gap once the node has pruned its state.
   */
  | { readonly kind: 'stop'; readonly isDisproved: boolean; readonly maySkip: boolean }

/**
 * Returns the next step for a block. That is to try the first prover that applies, after proving the block's
 * contents if they are needed. The block waits instead during a brief refusal by the node, and `giveUp`
 * decides once no prover is left.
 */
export function decide(now: Situation): Step {
  const execution = executionOf(now)
  // Try no other prover after a blocking failure, because the block must wait until its error is over.
  if (execution?.isBlocking) return giveUp(execution, now)

  // Wait out a brief refusal, unless the block can be executed on a replica's state meanwhile.
  const brief = briefRefusal(execution, now)
  const next = now.provers.find((prover) => applies(prover, now))
  if (brief !== undefined && next?.basis !== 'replica') return { kind: 'wait', error: brief, isStop: false }

  // Prove the contents first if the next prover relies on them. Do so too if execution may have failed on a
  // wrong body or wrong receipts from the node, which that proof would reveal.
  const reliesOnContents = !now.isTrusted || next?.basis === 'changes'
  const needsContents = reliesOnContents || mayBeWrongResponse(execution)
  if (needsContents && now.contents === undefined) return { kind: 'proveContents' }

  return next === undefined ? giveUp(execution, now) : { kind: 'try', prover: next }
}

/**
 * Returns the failure that best explains why the block has not been executed, or undefined if nothing was
 * tried. That is the last attempt's failure, unless the node lacks the state to execute the block on. The block
 * then depends on the local store, so the store's failure is returned if the block has failed there, or should
 * wait for the store to become ready.
 */
export function executionOf({ attempts, node, store }: Situation): Failure | undefined {
  const last = attempts.findLast(isExecution)
  const isStatePruned = last?.kind === 'pruned'
  const nodeServesNoState = last?.kind === 'unavailable' && last.prover.basis === 'node' && !node.servesState
  if (!isStatePruned && !nodeServesNoState) return last

  const storeMismatch = attempts.find(isStoreMismatch)
  if (storeMismatch !== undefined) return storeMismatch
  if (store === undefined) return last

  // If the node serves no state at all, wait only for a verified store, because filling one takes too long.
  if (nodeServesNoState) return store.isProven ? store.failure : last

  // The node has pruned this block's state. Wait for the store until `--state-timeout`, to avoid a gap.
  return store.isOverdue ? last : store.failure
}

/** Returns whether a prover is worth trying after the attempts so far. Each prover is tried only once. */
function applies(prover: Prover, now: Situation): boolean {
  const { attempts, contents, isTrusted, store } = now
  if (attempts.some((tried) => tried.prover === prover)) return false

  // A change source needs provable contents. It is not used for a block with trusted rules whose state is
  // pruned, because `giveUp` reports that block as a gap.
  if (prover.basis === 'changes') {
    if (contents === 'unproven') return false
    return !isTrusted || executionOf(now)?.kind !== 'pruned'
  }

  // Never execute unproven contents under untrusted rules.
  if (contents === 'unproven' && !isTrusted) return false

  const last = attempts.findLast(isExecution)
  switch (prover.basis) {
    case 'store':
      return last === undefined

    case 'node':
      // Use the node's state if nothing was tried yet, or if the last prover merely did not apply to this
      // block.
      if (last === undefined || (last.kind === 'unavailable' && last.error === undefined)) return true
      // Repeat a block that has failed on the store only under trusted rules. Untrusted rules are a likelier cause than
      // the store, and a witness costs the node an execution.
      return isStoreMismatch(last) && isTrusted

    case 'replica': {
      // Use a replica's state only under trusted rules, and only if the node has pruned its own.
      if (!isTrusted || last?.kind !== 'pruned') return false
      // No root checks a replica's state, so it must not overrule a failure on the local store.
      if (attempts.some(isStoreMismatch)) return false

      const isStoreCatchingUp = store?.isProven === true && !store.isOverdue
      return !isStoreCatchingUp
    }
  }
}

/**
 * Returns the error that has prevented execution if the block should wait for it to pass, and not be
 * published without rules yet. A block waits through an outage of any length, and through any other refusal
 * for `REFUSAL_TIMEOUT_MS`. It does not wait under untrusted rules, or after an undecodable response.
 */
function briefRefusal(execution: Failure | undefined, now: Situation): Fault | undefined {
  const error = execution?.error
  if (error === undefined || !now.isTrusted || isUndecodable(error)) return undefined
  return isOutage(error) || now.refusedMs < REFUSAL_TIMEOUT_MS ? error : undefined
}

/** Chooses between waiting, a gap and a stop when no prover is left to try. */
function giveUp(execution: Failure | undefined, now: Situation): Step {
  // Wait if the node was too busy for a change source, because a rate limit may apply only to that source's methods.
  const overload = now.attempts.find((tried) => !isExecution(tried) && tried.error)?.error
  if (overload !== undefined) return { kind: 'wait', error: overload, isStop: false }

  if (execution?.kind === 'pruned') return { kind: 'gap' }

  const { error, rejection } = execution ?? {}
  if (error !== undefined && mayRecover(error, now)) {
    // Report the wait to operators at once, unless it is for a store or a replica, which get time to start.
    const isWithinGracePeriod = WAITS_FOR_STATE.includes(error.code) && now.refusedMs < STATE_WAIT_MS
    return { kind: 'wait', error, isStop: !isWithinGracePeriod }
  }

  // Stop. The block is disproved if execution under trusted rules has rejected it, unless this release merely
  // does not know its `format`. A disproved block may later be skipped as a gap only if the failure is
  // certain: its contents are proven, and execution lacked no input.
  const isDisproved = now.isTrusted && rejection !== undefined && rejection.field !== 'format'
  const isCertain = now.contents === 'proven' && isConclusive(execution)
  return { kind: 'stop', isDisproved, maySkip: !isDisproved || isCertain }
}

/**
 * Returns whether a block should wait after this error of execution, because a later attempt will succeed or
 * report a gap.
 *
 * If the node serves no state, the block waits unless a change source has worked before. Otherwise it waits
 * under trusted rules for any error but an undecodable response, and under untrusted rules only for the local
 * store.
 */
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

/** Returns whether a prover executes blocks, as opposed to taking their changes from the node. */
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
