/** One request at a port that did not end at once. Its signal and its timer are made on demand: most requests need neither. */
import type { ClientKey } from '#lib/fairness/room.ts'
import type { Clock, Timer } from '#io/clock.ts'

/** @typeParam Head the head at which a replica answers; undefined at a master */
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

  /** Keeps the reservation of a large body until its answer is sent. */
  keepPlace(leave: () => void): void {
    this.#leave = leave
  }

  takePlace(): (() => void) | undefined {
    const leave = this.#leave
    this.#leave = undefined
    return leave
  }

  endWithin(deadlineMs: number, clock: Clock): void {
    this.#deadline = clock.after(deadlineMs, () => this.abort('the deadline is over'))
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
