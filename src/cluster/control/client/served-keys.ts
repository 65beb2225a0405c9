/**
 * The rows of the API keys that a running gateway serves. They equal the control store's, until that store goes
 * back to an earlier state, because it was restored from a backup or recreated. Then:
 *
 * - A row that has come back stays withheld, because its key was revoked, and a row keeps its newer policy.
 * - A row that is gone is dropped, because it may have been revoked since. But an empty store drops no row.
 *
 * Every later write of a row applies as usual. The revocations outlast a restart, and withhold their rows from the
 * first listing too.
 */
import type { Item, Listing } from '#cluster/control/control.ts'

/** The newest revocations that are remembered. */
const REVOCATIONS_MAX = 10_000

/** A revoked key: what identifies its secret, and the revision of its row's last write. */
export type Revocation = readonly [id: string, revision: number]

type Rows = Map<string, Item>

/** Merges successive listings of the control store into the rows to serve. */
export class ServedKeys {
  readonly #served: Rows = new Map()
  /** The rows of the last listing, and its revision. */
  #stored: Rows = new Map()
  #revision = 0
  readonly #revoked: Map<string, number>
  readonly #idOf: (row: Item) => string

  /** @param idOf identifies the secret of a row, whatever its policy is */
  constructor(revocations: readonly Revocation[], idOf: (row: Item) => string) {
    this.#revoked = new Map(revocations)
    this.#idOf = idOf
  }

  /** Takes the next listing, and returns the rows to serve. */
  update({ items, revision }: Listing): readonly Item[] {
    const listed: Rows = new Map(items.map((item) => [item.key, item]))
    const wentBack = revision < this.#revision
    const isWiped = wentBack && listed.size === 0
    const isFirst = this.#revision === 0

    for (const key of this.#stored.keys()) {
      if (listed.has(key) || isWiped) continue
      if (!wentBack) this.#revoke(key)
      this.#served.delete(key)
    }

    // A new write has a later revision than the last listing. A changed row without one is from a backup.
    for (const item of items) {
      if (item.revision <= this.#revision) continue
      const id = this.#idOf(item)
      if (isFirst && item.revision <= (this.#revoked.get(id) ?? 0)) continue

      // Revoke the previous secret of this row, unless it is the same.
      this.#revoke(item.key)
      this.#revoked.delete(id)
      this.#served.set(item.key, item)
    }

    this.#stored = listed
    this.#revision = revision
    return [...this.#served.values()]
  }

  /** Returns the keys of the rows that are served with another value than the store has, or only by one of them. */
  differing(): string[] {
    const keys = new Set([...this.#served.keys(), ...this.#stored.keys()])
    return [...keys].filter((key) => this.#served.get(key)?.value !== this.#stored.get(key)?.value)
  }

  /** Returns the revocations, for the next start. */
  revocations(): Revocation[] {
    return [...this.#revoked].slice(-REVOCATIONS_MAX)
  }

  #revoke(key: string): void {
    const row = this.#served.get(key)
    if (row !== undefined) this.#revoked.set(this.#idOf(row), row.revision)
  }
}
