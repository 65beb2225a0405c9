/**
 * The loop that carries out the steps of the planner, a pure function that decides whether a request is sent,
 * waits or ends (plan.ts). It works alike for all *sources*: replicas, nodes and upstreams. It sends, waits
 * and records the attempts. When a request ends, it cancels those that are still in flight.
 */
import type { Listeners } from '#base/lib/listeners.ts'
import { Semaphore } from '#base/lib/semaphore.ts'
import type { Clock } from '#base/io/clock.ts'
import { afterGrace } from '#base/io/pauses.ts'
import type { Caller } from '#cluster/link/requests.ts'
import type { OwnCalls } from './own-calls.ts'
import type { HeadView } from '#gateway/head/head.ts'
import { gatewayLimits, OVERFLOW_WAIT_MS } from '#gateway/limits.ts'
import { assert } from '#base/lib/assert.ts'
import {
  type Attempt,
  type Outcome,
  plan,
  type Source,
  type Step,
  type View,
  type WaitReason,
} from './plan.ts'

/**
 * The longest wait before the planner runs again. Some changes, such as the silence of all members, cause no
 * event.
 */
const POLL_MS = 250

export interface CallLimits {
  readonly untilMs: number
  readonly caller: Caller
  /**
   * Counts the requests to each node against the number of calls that the caller has sent. Any beyond that
   * are extra ones, whose rate the master limits. Without it, every request to a node counts as an extra one.
   */
  readonly ownCalls?: OwnCalls | undefined
}

/** The outcome of an attempt, with the response if there is one. */
export interface Reply<T> extends Outcome {
  readonly value?: T | undefined
}

/** A source together with the function that sends the request to it. */
export interface Server<T> extends Source {
  /** Absent if the source is a member without a connection, which never gets the request. */
  readonly send?: ((limits: CallLimits) => Promise<Reply<T>>) | undefined
}

/** An attempt, which the loop updates when its reply arrives. */
export interface Sent<T> extends Attempt {
  endedMs: number
  outcome: Reply<T>
}

/**
 * The time that the calls of one batch share for *holds*: waits until the served head has followed the nodes
 * to a newer block or through a reorg (forward/hold.ts).
 */
export interface HoldBudget {
  /** Starts the hold if it has not started, and returns its end. */
  enter(): number
  /** Aborted when the gateway shuts down. */
  readonly stopping: AbortSignal
}

/** One request for the loop to run. See `Request` and `View` in plan.ts for the fields that it shares with them. */
export interface Task<T> {
  readonly limits: CallLimits
  /** Returns the current state of the sources. It is called before each step. */
  readonly view: () => Pick<View<Server<T>>, 'sources' | 'awaited' | 'stalled'>
  /** The attempts so far, to which the loop adds. */
  readonly attempts?: Sent<T>[]
  /** False if the call may have side effects. Default: true. */
  readonly isRepeatable?: boolean
  /**
   * Set if all nodes are asked, because only one may have a transaction in its pool: how long the other nodes
   * may take after the first tentative answer.
   */
  readonly searchMs?: number | undefined
  readonly head?: Pick<HeadView, 'served' | 'watch'>
  /**
   * Set if each attempt uses the newest head, so that the loop continues after a `rebind` step instead of
   * ending. Such a task is a whole request. One call of a batch cannot change its head alone.
   */
  readonly followsHead?: true
  readonly hold?: HoldBudget | undefined
  /** Picks one of the sources that may get the request now. Default: the first. */
  readonly choose?: (due: readonly Server<T>[]) => Server<T> | undefined
  /**
   * Checks an answer that depends on its node's head, once the served head is at least as high, and returns
   * its final outcome. The node may have been on another branch.
   */
  readonly confirm?: (answer: T) => Promise<Reply<T>>
  /** Releases an answer that lost a race. */
  readonly discard?: (answer: T) => void
}

/** The step with which a task has ended. */
export type End<T> = Exclude<Step<Server<T>, Sent<T>>, { kind: 'send' | 'wait' }>

interface Deps {
  readonly clock: Clock
  /** Reports changes in the state of a node. */
  readonly watchNodes: Listeners['add']
}

export class RouteLoop {
  readonly #deps: Deps
  /**
   * Limits the calls that wait for an unavailable source. They would otherwise use up the gateway's limit on
   * requests in flight, and keep out the calls that can be served.
   */
  readonly #recoverySlots = new Semaphore(gatewayLimits.stalledReadsMax.value, { fairShare: true })

  constructor(deps: Deps) {
    this.#deps = deps
  }

  /**
   * Runs a task until the planner ends it. If the caller disconnects, the task times out.
   *
   * Two final steps may continue the loop instead. `rebind` asks for a newer head, which a task with
   * `followsHead` takes by itself. `respond` is put off for `confirm` if the answer depends on the node's own
   * head, whose number is then in `reveals`.
   */
  async run<T>(task: Task<T>): Promise<End<T>> {
    const run = new Run(task, this.#recoverySlots, this.#deps)
    try {
      for (;;) {
        const step = run.next()
        if (step.kind === 'send') run.send(task.choose?.(step.to) ?? (step.to[0] as Server<T>))
        else if (step.kind === 'wait') await run.wait(step)
        else if (step.kind === 'rebind' && task.followsHead) run.forgetLeft()
        else if (step.kind === 'respond' && task.confirm && step.attempt.outcome.reveals !== undefined)
          run.record(step.attempt, await task.confirm(step.attempt.outcome.value as T))
        else return step
      }
    } finally {
      run.close()
    }
  }
}

/** Returns the answer with which a task has ended, if it has one. */
export function answerOf<T>(end: End<T>): T | undefined {
  return end.kind === 'respond' ? end.attempt.outcome.value : undefined
}

/** The state of one task while it runs. */
class Run<T> {
  readonly #task: Task<T>
  readonly #recoverySlots: Semaphore
  readonly #deps: Deps

  readonly #attempts: Sent<T>[]
  readonly #startMs: number
  readonly #waitsUntilMs: Partial<Record<WaitReason, number>> = {}
  /** Cancels the attempts that are in flight. */
  readonly #cancels = new Set<AbortController>()

  /** Resolved to end the current wait. */
  #woken: PromiseWithResolvers<void> | undefined
  #hasRecoverySlot = false
  #isClosed = false
  /** An exception from an attempt, which the next step rethrows. */
  #bug: { readonly error: unknown } | undefined

  constructor(task: Task<T>, recoverySlots: Semaphore, deps: Deps) {
    this.#task = task
    this.#recoverySlots = recoverySlots
    this.#deps = deps
    this.#attempts = task.attempts ?? []
    this.#startMs = deps.clock.nowMs()
  }

  /**
   * Asks the planner for the next step.
   *
   * @throws whatever an attempt has thrown
   */
  next(): Step<Server<T>, Sent<T>> {
    if (this.#bug !== undefined) throw this.#bug.error

    const { limits, isRepeatable = true, searchMs, head, view } = this.#task
    const untilMs = limits.caller.signal.aborted ? -Infinity : limits.untilMs
    const startMs = this.#startMs
    const waitsUntilMs = this.#waitsUntilMs
    const attempts = this.#attempts
    return plan(
      { startMs, untilMs, isRepeatable, searchMs, waitsUntilMs, attempts },
      { ...view(), nowMs: this.#deps.clock.nowMs(), served: head?.served() },
    )
  }

  /** Starts an attempt. Its reply is recorded when it arrives, or discarded if the task has an answer by then. */
  send(source: Server<T>): void {
    assert(source.send !== undefined, 'a source that is up has a connection')
    const { untilMs, caller, ownCalls } = this.#task.limits
    const { callerKey, explain, traceparent, isShared, surcharge } = caller

    const sentMs = this.#deps.clock.nowMs()
    const attempt: Sent<T> = { source, sentMs, endedMs: sentMs, outcome: { kind: 'inFlight' } }
    const cancel = new AbortController()
    this.#attempts.push(attempt)
    this.#cancels.add(cancel)

    source
      .send({
        untilMs,
        caller: { signal: cancel.signal, callerKey, explain, traceparent, isShared, surcharge },
        ownCalls,
      })
      .then(
        (reply) => {
          this.#cancels.delete(cancel)
          const isLate = this.#isClosed || this.#attempts.some(({ outcome }) => outcome.kind === 'answer')
          if (!isLate) this.record(attempt, reply)
          else if (reply.value !== undefined) this.#task.discard?.(reply.value)
        },
        (error: unknown) => {
          if (this.#isClosed) throw error
          this.#bug = { error }
          this.#wake()
        },
      )
  }

  record(attempt: Sent<T>, outcome: Reply<T>): void {
    attempt.outcome = outcome
    attempt.endedMs = this.#deps.clock.nowMs()
    this.#wake()
  }

  /**
   * Removes the attempts whose sources were not on the chain of an earlier head, so that those sources are
   * tried at the new head.
   */
  forgetLeft(): void {
    this.#attempts.splice(0, Infinity, ...this.#attempts.filter(({ outcome }) => outcome.kind !== 'left'))
  }

  /** Waits until the step's time, or until an attempt ends, a node or the head changes, or the request is aborted. */
  async wait({ untilMs, reasons }: Step & { readonly kind: 'wait' }): Promise<void> {
    const { clock, watchNodes } = this.#deps
    const { limits, head, hold } = this.#task

    // Shorten the wait if too many requests are waiting. That does not apply to a request that waits for its
    // `turn`, which means for a response, the end of a backoff or a busy source.
    const endMs = Math.min(untilMs, reasons.includes('turn') ? Infinity : this.#enterQueues(reasons))
    const signals = [limits.caller.signal]
    if (hold && reasons.includes('head')) signals.push(hold.stopping)

    // Round the delay up, because a timer may fire a fraction of a millisecond early.
    this.#woken = Promise.withResolvers()
    const delayMs = Math.ceil(Math.max(0, Math.min(POLL_MS, endMs - clock.nowMs())))
    const timer = afterGrace(clock, delayMs, this.#wake)
    const watches = [watchNodes(this.#wake), head?.watch(this.#wake)]
    for (const signal of signals) signal.addEventListener('abort', this.#wake)

    await this.#woken.promise

    for (const signal of signals) signal.removeEventListener('abort', this.#wake)
    for (const stop of watches) stop?.()
    timer.cancel()
  }

  close(): void {
    this.#isClosed = true
    for (const cancel of this.#cancels) cancel.abort()
    if (this.#hasRecoverySlot) this.#recoverySlots.release(this.#task.limits.caller.callerKey)
  }

  readonly #wake = (): void => this.#woken?.resolve()

  /**
   * Counts the request against the limits on how many may wait for another `head`, or for the `recovery` of a
   * source. Returns until when it may wait, which is only a few seconds if a limit is exceeded.
   */
  #enterQueues(reasons: readonly WaitReason[]): number {
    const { limits, hold, followsHead } = this.#task
    const until = this.#waitsUntilMs
    if (hold !== undefined && reasons.includes('head')) until.head = hold.enter()

    // Take a slot to wait for a recovery, or else wait only briefly. Tasks that are whole requests
    // (`followsHead`) are exempt.
    if (!followsHead && reasons.includes('recovery')) {
      this.#hasRecoverySlot ||= this.#recoverySlots.tryAcquire(limits.caller.callerKey)
      if (this.#hasRecoverySlot) until.recovery = Infinity
      else until.recovery ??= this.#deps.clock.nowMs() + OVERFLOW_WAIT_MS
    }

    return Math.min(...reasons.map((reason) => until[reason] ?? Infinity))
  }
}
