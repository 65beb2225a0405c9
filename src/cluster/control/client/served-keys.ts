/**
 * The rows of the API keys that a running gateway serves. They equal the control store's, until that store goes
 * back to an earlier state, because it was restored from a backup or recreated. Then:
 *
 * - A row that has come back stays withheld, because its key was revoked, and a row keeps its newer policy.
 * - A row that is gone is dropped, because it may have been revoked since. But an empty store drops no row.
 *
 * Every later write of a row applies as usual.
 */
import type { Item, Listing } from '#cluster/control/control.ts'

type Rows = Map<string, Item>

/** Merges successive listings of the control store into the rows to serve. */
export class ServedKeys {
  readonly #served: Rows = new Map()
  /** The rows of the last listing, and its revision. */
  #stored: Rows = new Map()
  #revision = 0

  /** Takes the next listing, and returns the rows to serve. */
  update({ items, revision }: Listing): readonly Item[] {
    const listed: Rows = new Map(items.map((item) => [item.key, item]))
    const isWiped = revision < this.#revision && listed.size === 0

    for (const key of this.#stored.keys()) if (!listed.has(key) && !isWiped) this.#served.delete(key)

    // A new write has a later revision than the last listing. A changed row without one is from a backup.
    for (const item of items) if (item.revision > this.#revision) this.#served.set(item.key, item)

    this.#stored = listed
    this.#revision = revision
    return [...this.#served.values()]
  }

  /** Returns the keys of the rows that are served with another value than the store has, or only by one of them. */
  differing(): string[] {
    const keys = new Set([...this.#served.keys(), ...this.#stored.keys()])
    return [...keys].filter((key) => this.#served.get(key)?.value !== this.#stored.get(key)?.value)
  }
}
