/**
 * Request coalescing (single flight): one in-flight call that several callers wait for. It is cancelled only
 * when the last caller has disconnected.
 */
import type { Caller } from './requests.ts'

/**
 * What a joined caller receives: the shared result, undefined if it must send its own request, or `left` if
 * it was aborted.
 */
type FlightResult<T> = T | undefined | 'left'

interface Waiter<T> {
  readonly caller: Caller
  readonly settle?: (result: FlightResult<T>) => void
}

/** The caller on whose behalf the shared call is sent. Its signal is aborted once all callers have left. */
export class SingleFlight<T> implements Caller {
  readonly #first: Caller
  #joined: Set<Waiter<T>> | undefined
  /**
   * The controller of the shared signal, and the abort listener of each waiting caller. They are created only
   * when `signal` is read, which happens once the response is slow, because abort signals are expensive to
   * create.
   */
  #watched: { readonly all: AbortController; readonly listeners: Map<Waiter<T>, () => void> } | undefined

  constructor(first: Caller) {
    this.#first = first
  }

  get burst(): Caller['burst'] {
    return this.#first.burst
  }

  get callerKey(): Caller['callerKey'] {
    return this.#first.callerKey
  }

  get traceparent(): Caller['traceparent'] {
    return this.#first.traceparent
  }

  get surcharge(): Caller['surcharge'] {
    return this.#first.surcharge
  }

  get explain(): Caller['explain'] {
    return this.#first.explain
  }

  get signal(): AbortSignal {
    if (this.#watched === undefined) {
      this.#watched = { all: new AbortController(), listeners: new Map() }
      this.#watch([{ caller: this.#first }, ...(this.#joined ?? [])])
    }
    return this.#watched.all.signal
  }

  /** Adds a caller that waits for the shared result. */
  join(caller: Caller): Promise<FlightResult<T>> {
    const { promise, resolve } = Promise.withResolvers<FlightResult<T>>()
    const waiter = { caller, settle: resolve }
    this.#joined ??= new Set()
    this.#joined.add(waiter)
    this.#watch([waiter])
    return promise
  }

  /** Passes the result to all joined callers. Undefined makes each of them send its own request. */
  complete(shared: T | undefined): void {
    this.#watched?.listeners.forEach((leave, { caller }) => caller.signal.removeEventListener('abort', leave))
    this.#joined?.forEach(({ settle }) => settle?.(shared))
  }

  /** Listens for the waiters' aborts, if watching has begun. The shared call is aborted when the last one has left. */
  #watch(waiters: readonly Waiter<T>[]): void {
    if (this.#watched === undefined) return
    const { all, listeners } = this.#watched

    for (const waiter of waiters) {
      const leave = (): void => {
        listeners.delete(waiter)
        this.#joined?.delete(waiter)
        waiter.settle?.('left')
        if (listeners.size === 0) all.abort('all callers have disconnected')
      }
      listeners.set(waiter, leave)
      waiter.caller.signal.addEventListener('abort', leave)
    }

    // Handle the callers that have already aborted only now, so that the other waiters are counted as still
    // present.
    for (const waiter of waiters) if (waiter.caller.signal.aborted) listeners.get(waiter)?.()
  }
}
