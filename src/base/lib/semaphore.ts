/**
 * A weighted semaphore with a fair queue: the one concurrency limiter of the code base.
 *
 * Permits can stand for calls or for bytes. Waiters are served round-robin between callers and in order within
 * a caller, and a wait ends early on a signal or a deadline. A heavy waiter is not starved: once it is next
 * in line, lighter ones stay behind it until enough permits are free.
 *
 * To reserve capacity for one class of work, have all other work first acquire a second, smaller semaphore.
 */
import type { CallerKey } from './fairness/caller-key.ts'
import { FairQueue, isWithinShare } from './fairness/fair-queue.ts'
import { TransientMap } from './transient-map.ts'

export interface SemaphoreOptions {
  /**
   * If true, one caller may hold only four fifths of the permits, so that a newcomer need not wait for another
   * caller's slow work. The share shrinks as other callers take theirs.
   */
  readonly fairShare?: boolean
  /**
   * Maximum number of waiters. Omit it only if their number is bounded elsewhere, such as by a server's limit
   * on concurrent requests.
   */
  readonly waitingMax?: number
}

/** A request for permits. */
export interface Claim {
  readonly caller?: CallerKey
  /** Default: 1. A weight above the capacity is granted when no permit is held. */
  readonly weight?: number
  readonly signal?: AbortSignal | undefined
  /** When to stop waiting, on the clock's monotonic time. */
  readonly deadline?: { readonly clock: DeadlineClock; readonly untilMs: number } | undefined
}

/**
 * The result of `acquire`. Only `acquired` grants the permits. `full` means that the caller has used up its
 * share of `waitingMax`.
 */
export type AcquireOutcome = 'acquired' | 'aborted' | 'timeout' | 'full'

/** The part of `Clock` (base/io/clock.ts) that a deadline needs. */
interface DeadlineClock {
  nowMs(): number
  after(delayMs: number, callback: () => void): { cancel(): void }
}

interface Waiter {
  readonly caller: CallerKey
  readonly weight: number
  readonly settle: (outcome: AcquireOutcome) => void
}

/** Limits the total weight of concurrent work. Permits are released with the caller and weight that acquired them. */
export class Semaphore {
  #capacity: number
  /** The permits of each caller. Tracked only for `fairShare`. */
  readonly #heldBy: TransientMap<CallerKey, number> | undefined
  readonly #queue: FairQueue<Waiter>
  #held = 0

  constructor(capacity: number, options: SemaphoreOptions = {}) {
    this.#capacity = capacity
    this.#heldBy = options.fairShare === true ? new TransientMap() : undefined
    this.#queue = new FairQueue(options.waitingMax)
  }

  /** The total weight of the permits in use. */
  get held(): number {
    return this.#held
  }

  /** The number of claims that are waiting. */
  get waiting(): number {
    return this.#queue.size
  }

  /** Returns true if `tryAcquire` would succeed. */
  isAvailable(caller?: CallerKey, weight = 1): boolean {
    if (!this.#fits(weight) || !this.#isWithinShare(caller, weight)) return false

    // Do not overtake a waiter of the same caller, or any waiter that is within its share.
    const queue = this.#queue
    return queue.size === 0 || (queue.sizeOf(caller) === 0 && queue.peek(this.#isEligible) === undefined)
  }

  /** Takes permits if that needs no wait. It allocates nothing, so hot paths call it before `acquire`. */
  tryAcquire(caller?: CallerKey, weight = 1): boolean {
    if (!this.isAvailable(caller, weight)) return false
    this.#charge(caller, weight)
    return true
  }

  /** Takes permits, waiting if necessary. Never rejects. Free permits are granted even after the signal or the deadline. */
  acquire(claim: Claim = {}): Promise<AcquireOutcome> {
    const { caller, weight = 1, signal, deadline } = claim
    if (this.tryAcquire(caller, weight)) return Promise.resolve('acquired')
    if (signal?.aborted) return Promise.resolve('aborted')

    const { promise, resolve } = Promise.withResolvers<AcquireOutcome>()
    const settle = (outcome: AcquireOutcome): void => {
      timer?.cancel()
      signal?.removeEventListener('abort', onAbort)
      resolve(outcome)
    }
    const waiter = { caller, weight, settle }
    if (!this.#queue.add(caller, waiter)) return Promise.resolve('full')

    // Leave the queue early on an abort or at the deadline.
    const leave = (outcome: AcquireOutcome): void => {
      this.#queue.delete(caller, waiter)
      settle(outcome)
      this.#grant() // lighter waiters may have been behind this one
    }
    const onAbort = (): void => leave('aborted')
    const timer = deadline?.clock.after(Math.max(0, deadline.untilMs - deadline.clock.nowMs()), () =>
      leave('timeout'),
    )
    signal?.addEventListener('abort', onAbort)
    return promise
  }

  /**
   * Takes permits at once, even beyond the capacity. It is for work that has already begun, and now needs
   * more permits or continues after a pause.
   */
  forceAcquire(caller?: CallerKey, weight = 1): void {
    this.#charge(caller, weight)
  }

  /** Returns permits, and grants them to the next waiters. */
  release(caller?: CallerKey, weight = 1): void {
    this.#charge(caller, -weight)
    if (this.#queue.size > 0) this.#grant()
  }

  /** Changes the capacity. Permits that are held beyond it stay valid. */
  resize(capacity: number): void {
    this.#capacity = capacity
    if (this.#queue.size > 0) this.#grant()
  }

  /** Grants permits to the eligible waiters in order, and stops at the first one that does not fit. */
  #grant(): void {
    for (;;) {
      const next = this.#queue.peek(this.#isEligible)
      if (next === undefined || !this.#fits(next.weight)) return

      this.#queue.take(this.#isEligible)
      this.#charge(next.caller, next.weight)
      next.settle('acquired')
    }
  }

  /**
   * Returns true unless `fairShare` forbids the waiter's caller to take its permits now. The queue skips a
   * waiter for which it returns false.
   */
  readonly #isEligible = ({ caller, weight }: Waiter): boolean => this.#isWithinShare(caller, weight)

  #fits(weight: number): boolean {
    return this.#held + weight <= this.#capacity || this.#held === 0
  }

  #isWithinShare(caller: CallerKey, weight: number): boolean {
    const held = this.#heldBy?.get(caller)
    return held === undefined || isWithinShare(held, this.#capacity - this.#held - weight)
  }

  /** Adds `weight` to the permits in use, in total and by this caller. A negative weight releases them. */
  #charge(caller: CallerKey, weight: number): void {
    this.#held += weight
    if (this.#heldBy === undefined) return

    const held = (this.#heldBy.get(caller) ?? 0) + weight
    if (held === 0) this.#heldBy.delete(caller)
    else this.#heldBy.set(caller, held)
  }
}
