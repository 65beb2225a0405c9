/** An index of subscribers by the *terms* that they wait for, such as addresses, topics or transaction hashes. */
import { commonKeys } from '#base/lib/common-keys.ts'
import type { Work } from './work.ts'

/** Maps each term to the subscribers that have listed it. */
export class TermIndex<Subscriber> {
  readonly #byTerm = new Map<string, Set<Subscriber>>()

  add(subscriber: Subscriber, terms: Iterable<string>): void {
    for (const term of terms) this.#byTerm.getOrInsertComputed(term, () => new Set()).add(subscriber)
  }

  delete(subscriber: Subscriber, terms: Iterable<string>): void {
    for (const term of terms) {
      const subscribers = this.#byTerm.get(term)
      subscribers?.delete(subscriber)
      if (subscribers?.size === 0) this.#byTerm.delete(term)
    }
  }

  get(term: string): ReadonlySet<Subscriber> | undefined {
    return this.#byTerm.get(term)
  }

  /**
   * Returns the subscribers that have listed a term of a block, each with the block's values for its terms. Subscribers
   * that are added or deleted meanwhile may be missing or incomplete.
   */
  *join<Value>(block: ReadonlyMap<string, Value>): Work<Map<Subscriber, Value[]>> {
    const joined = new Map<Subscriber, Value[]>()
    yield 2 * Math.min(block.size, this.#byTerm.size)

    for (const term of commonKeys(block, this.#byTerm))
      for (const subscriber of this.#byTerm.get(term) ?? []) {
        joined.getOrInsertComputed(subscriber, () => []).push(block.get(term) as Value)
        yield 2
      }
    return joined
  }
}
