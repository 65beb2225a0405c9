/**
 * Context of one request on a link server. Its abort signal and deadline timer are created lazily, because
 * most requests complete synchronously and need neither.
 */
import type { ClientKey } from '#lib/fairness/room.ts'
import type { Clock, Timer } from '#io/clock.ts'

/** @typeParam Head the head at which a replica serves the request; undefined on a master */
export class LinkWork<Head> {
  readonly head: Head
  readonly client: ClientKey
  isOver = false
  #controller: AbortController | undefined
  #deadline: Timer | undefined
  #leave: (() => void) | undefined

  constructor(head: Head, client: ClientKey) {
    this.client = client
    this.head = head
  }

  get signal(): AbortSignal {
    this.#controller ??= new AbortController()
    return this.#controller.signal
  }

  /** Holds the permit of a large body until its response has been sent, and then calls `release`. */
  keepPlace(leave: () => void): void {
    this.#leave = leave
  }

  /** Transfers the permit: returns its release function, which the caller must then call. */
  takePlace(): (() => void) | undefined {
    const leave = this.#leave
    this.#leave = undefined
    return leave
  }

  endWithin(deadlineMs: number, clock: Clock): void {
    this.#deadline = clock.after(deadlineMs, () => this.abort('deadline exceeded'))
  }

  abort(reason: string): void {
    this.isOver = true
    this.#deadline?.cancel()
    this.#controller ??= new AbortController()
    this.#controller.abort(reason)
  }

  end(): void {
    this.#deadline?.cancel()
    this.takePlace()?.()
  }
}
