/**
 * Request coalescing (single flight): one in-flight call that several callers wait for. It is cancelled only
 * when the last caller has disconnected.
 */
import type { Asker } from '#link/requests.ts'

/**
 * What a joined caller receives: the shared result, undefined if it must send its own request, or `left` if
 * it was aborted.
 */
type Landing<T> = T | undefined | 'left'

interface Caller<T> {
  readonly asker: Asker
  readonly settle?: (landing: Landing<T>) => void
}

export class Flight<T> implements Asker {
  readonly #first: Asker
  #joined: Set<Caller<T>> | undefined
  /** Abort signals are expensive to create, so callers are watched only once the response is slow. */
  #watched: { readonly all: AbortController; readonly listeners: Map<Caller<T>, () => void> } | undefined

  constructor(first: Asker) {
    this.#first = first
  }

  get burst(): Asker['burst'] {
    return this.#first.burst
  }
  get client(): Asker['client'] {
    return this.#first.client
  }
  get traceparent(): Asker['traceparent'] {
    return this.#first.traceparent
  }
  get explain(): Asker['explain'] {
    return this.#first.explain
  }
  get signal(): AbortSignal {
    if (this.#watched === undefined) {
      this.#watched = { all: new AbortController(), listeners: new Map() }
      this.#watch([{ asker: this.#first }, ...(this.#joined ?? [])])
    }
    return this.#watched.all.signal
  }

  join(asker: Asker): Promise<Landing<T>> {
    const { promise, resolve } = Promise.withResolvers<Landing<T>>()
    const caller = { asker, settle: resolve }
    ;(this.#joined ??= new Set()).add(caller)
    this.#watch([caller])
    return promise
  }

  land(shared: T | undefined): void {
    this.#watched?.listeners.forEach((leave, { asker }) => asker.signal.removeEventListener('abort', leave))
    this.#joined?.forEach(({ settle }) => settle?.(shared))
  }

  #watch(callers: readonly Caller<T>[]): void {
    if (this.#watched === undefined) return
    const { all, listeners } = this.#watched
    for (const caller of callers) {
      const leave = (): void => {
        listeners.delete(caller)
        this.#joined?.delete(caller)
        caller.settle?.('left')
        if (listeners.size === 0) all.abort('all callers have disconnected')
      }
      listeners.set(caller, leave)
      caller.asker.signal.addEventListener('abort', leave)
    }
    for (const caller of callers) if (caller.asker.signal.aborted) listeners.get(caller)?.()
  }
}
