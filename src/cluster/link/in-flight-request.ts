/**
 * Context of one request on a link server. Its abort signal and deadline timer are created lazily, because
 * most requests complete synchronously and need neither.
 */
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import type { Clock, Timer } from '#base/io/clock.ts'

/** @typeParam Head the head at which a replica serves the request; undefined on a master */
export class InFlightRequest<Head> {
  readonly head: Head
  readonly callerKey: CallerKey
  /** The caller's deadline, on this member's clock. */
  readonly untilMs: number
  isAborted = false
  /**
   * Reports to the caller the cost of a state fetch, in the units in which API keys are charged. It is set
   * once the request has turned out to be asynchronous.
   */
  onFetch?: (units: number) => void

  #controller: AbortController | undefined
  #deadline: Timer | undefined
  #release: (() => void) | undefined

  constructor(head: Head, callerKey: CallerKey, untilMs: number) {
    this.untilMs = untilMs
    this.callerKey = callerKey
    this.head = head
  }

  get signal(): AbortSignal {
    this.#controller ??= new AbortController()
    return this.#controller.signal
  }

  /**
   * Keeps a handler's permit until the response has been sent, and then calls `release`. A permit is a share
   * of a limited resource: a replica's capacity for long batches, or the memory that a master has reserved
   * for its node's response.
   */
  holdPermit(release: () => void): void {
    this.#release = release
  }

  /**
   * Transfers the permit to the code that sends the response: returns its release function, which that code
   * must then call.
   */
  takePermit(): (() => void) | undefined {
    const release = this.#release
    this.#release = undefined
    return release
  }

  setDeadline(deadlineMs: number, clock: Clock): void {
    this.#deadline = clock.after(deadlineMs, () => this.abort('deadline exceeded'))
  }

  abort(reason: string): void {
    this.isAborted = true
    this.#deadline?.cancel()
    this.#controller ??= new AbortController()
    this.#controller.abort(reason)
  }

  /** Cancels the deadline, and releases the permit unless it has been transferred. */
  end(): void {
    this.#deadline?.cancel()
    this.takePermit()?.()
  }
}
