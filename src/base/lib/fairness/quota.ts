/**
 * A quota for what callers hold as long as they like, such as subscriptions, so that nobody can wait for it. One
 * caller may hold four fifths. A refusal says whether a retry can succeed.
 */
import { isWithinShare } from './fair-queue.ts'

/** `full`: the amount fits once other callers release theirs. `own`: it does not fit even without them. */
export type Refusal = 'full' | 'own'

/** Counts the amounts that callers hold, by caller and in total. */
export class Quota<Caller> {
  readonly #capacity: number
  readonly #heldBy = new Map<Caller, number>()
  #held = 0

  constructor(capacity: number) {
    this.#capacity = capacity
  }

  /** Returns why a caller may not take this amount, or undefined if it may. */
  refusalOf(caller: Caller, amount: number): Refusal | undefined {
    const own = (this.#heldBy.get(caller) ?? 0) + amount
    if (!isWithinShare(own, this.#capacity - own)) return 'own'
    return isWithinShare(own, this.#capacity - this.#held - amount) ? undefined : 'full'
  }

  /** Adds an amount to what a caller holds, even beyond the capacity. A negative amount releases it. */
  add(caller: Caller, amount: number): void {
    const own = (this.#heldBy.get(caller) ?? 0) + amount
    this.#held += amount
    if (own > 0) this.#heldBy.set(caller, own)
    else this.#heldBy.delete(caller)
  }
}
