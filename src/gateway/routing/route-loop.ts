/**
 * The loop that carries out the planner's steps (plan.ts), for replicas, nodes and upstreams alike. It sends, waits and
 * records the attempts. When a request ends, it cancels those that are still in flight.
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

/** Some changes of the view, such as the silence of all members, come with no event. */
const POLL_MS = 250

export interface CallLimits {
  readonly untilMs: number
  readonly caller: Caller
  /** The calls of the caller's body. Without it, every request to a node counts as an extra one. */
  readonly ownCalls?: OwnCalls | undefined
}

export interface Reply<T> extends Outcome {
  readonly value?: T | undefined
}

export interface Server<T> extends Source {
  /** Absent for a source that stands for a member without a connection, which is never up. */
  readonly send?: ((limits: CallLimits) => Promise<Reply<T>>) | undefined
}

export interface Sent<T> extends Attempt {
  endedMs: number
  outcome: Reply<T>
}

/** The budget that the calls of one body have for waits until the head follows the nodes (forward/hold.ts). */
export interface HoldBudget {
  /** Starts the hold if it has not started, and returns its end. */
  enter(): number
  readonly stopping: AbortSignal
}

export interface Task<T> {
  readonly limits: CallLimits
  readonly view: () => Pick<View<Server<T>>, 'sources' | 'awaited' | 'stalled'>
  /** The attempts so far, to which the loop adds. */
  readonly attempts?: Sent<T>[]
  /** Default: true. */
  readonly isRepeatable?: boolean
  readonly searchMs?: number | undefined
  readonly head?: Pick<HeadView, 'served' | 'watch'>
  /** Set if each attempt is at the newest head, so that the task rebinds by itself. Such a task is a whole body. */
  readonly followsHead?: true
  readonly hold?: HoldBudget | undefined
  /** Picks one of the sources that are due. Default: the first. */
  readonly choose?: (due: readonly Server<T>[]) => Server<T> | undefined
  /** Checks an answer that reveals a block at or below the served head, and returns its final outcome. */
  readonly confirm?: (answer: T) => Promise<Reply<T>>
  /** Releases an answer that lost a race. */
  readonly discard?: (answer: T) => void
}

export type End<T> = Exclude<Step<Server<T>, Sent<T>>, { kind: 'send' | 'wait' }>

interface Deps {
  readonly clock: Clock
  /** Reports changes in the state of a node. */
  readonly watchNodes: Listeners['add']
}

export class RouteLoop {
  readonly #deps: Deps
  /** Calls that wait for a source that is away would otherwise take all request slots from those that can be served. */
  readonly #places = new Semaphore(gatewayLimits.stalledReadsMax.value, { fairShare: true })

  constructor(deps: Deps) {
    this.#deps = deps
  }

  /** Runs a task until the planner ends it. If the caller disconnects, it times out. */
  async run<T>(task: Task<T>): Promise<End<T>> {
    const run = new Run(task, this.#places, this.#deps)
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
  readonly #places: Semaphore
  readonly #deps: Deps
  readonly #attempts: Sent<T>[]
  readonly #startMs: number
  readonly #waitsUntilMs: Partial<Record<WaitReason, number>> = {}
  /** Cancels the attempts that are in flight. */
  readonly #cancels = new Set<AbortController>()
  #woken: PromiseWithResolvers<void> | undefined
  #hasPlace = false
  #isClosed = false
  #bug: { readonly error: unknown } | undefined

  constructor(task: Task<T>, places: Semaphore, deps: Deps) {
    this.#task = task
    this.#places = places
    this.#deps = deps
    this.#attempts = task.attempts ?? []
    this.#startMs = deps.clock.nowMs()
  }

  /** @throws whatever an attempt has thrown */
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

  forgetLeft(): void {
    this.#attempts.splice(0, Infinity, ...this.#attempts.filter(({ outcome }) => outcome.kind !== 'left'))
  }

  async wait({ untilMs, reasons }: Step & { readonly kind: 'wait' }): Promise<void> {
    const { clock, watchNodes } = this.#deps
    const { limits, head, hold } = this.#task
    const endMs = Math.min(untilMs, reasons.includes('turn') ? Infinity : this.#enterQueues(reasons))
    const signals = [limits.caller.signal, ...(hold && reasons.includes('head') ? [hold.stopping] : [])]
    this.#woken = Promise.withResolvers()
    // A timer may fire a fraction of a millisecond early.
    const timer = afterGrace(
      clock,
      Math.ceil(Math.max(0, Math.min(POLL_MS, endMs - clock.nowMs()))),
      this.#wake,
    )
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
    if (this.#hasPlace) this.#places.release(this.#task.limits.caller.callerKey)
  }

  readonly #wake = (): void => this.#woken?.resolve()

  /** Counts the request among those that wait for these reasons, and returns until when it may. */
  #enterQueues(reasons: readonly WaitReason[]): number {
    const { limits, hold, followsHead } = this.#task
    const until = this.#waitsUntilMs
    if (hold !== undefined && reasons.includes('head')) until.head = hold.enter()
    if (!followsHead && reasons.includes('recovery')) {
      this.#hasPlace ||= this.#places.tryAcquire(limits.caller.callerKey)
      until.recovery = this.#hasPlace
        ? Infinity
        : (until.recovery ?? this.#deps.clock.nowMs() + OVERFLOW_WAIT_MS)
    }
    return Math.min(...reasons.map((reason) => until[reason] ?? Infinity))
  }
}
