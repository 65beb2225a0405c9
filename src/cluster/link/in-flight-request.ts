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
   * Reports the cost of a state fetch to the caller. It is set once the request has turned out to be
   * asynchronous.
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

  /** Holds the permit of a large body until its response has been sent, and then calls `release`. */
  holdPermit(release: () => void): void {
    this.#release = release
  }

  /** Transfers the permit: returns its release function, which the caller must then call. */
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
