/** The newest pending transactions, which masters and gateways buffer for readers that each keep a cursor. */

/**
 * Limit on the total length of the buffered transactions' JSON. Above it, the oldest entries keep only their
 * hash, and readers must look them up.
 */
const CHARACTERS_MAX = 32 * 1024 * 1024

/** A bounded buffer of pending transactions. A cursor counts the transactions that were added before it. */
export class RecentTransactions<Entry extends { json?: string | undefined }> {
  /** The cursor after the newest transaction. */
  end = 0

  readonly #keptMax: number
  #entries: Entry[] = []
  #characters = 0
  /** The number of leading entries whose JSON has been dropped. */
  #stripped = 0

  /** @param keptMax at least this many transactions are kept, and at most twice as many */
  constructor(keptMax: number) {
    this.#keptMax = keptMax
  }

  /** The cursor of the oldest transaction. */
  get start(): number {
    return this.end - this.#entries.length
  }

  add(entry: Entry): void {
    this.#entries.push(entry)
    this.end++
    this.#characters += entry.json?.length ?? 0

    // Let the buffer grow to twice its size before trimming it, because trimming copies the array.
    const excess = this.#entries.length > 2 * this.#keptMax ? this.#entries.length - this.#keptMax : 0

    // Drop the JSON of the entries that will be trimmed, and of further old ones while the total is too long.
    while (this.#characters > CHARACTERS_MAX || this.#stripped < excess) {
      const oldest = this.#entries[this.#stripped++] as Entry
      this.#characters -= oldest.json?.length ?? 0
      oldest.json = undefined
    }

    if (excess > 0) this.#entries = this.#entries.slice(excess)
    this.#stripped -= excess
  }

  /** Returns up to `countMax` of the buffered transactions from this cursor on. */
  from(cursor: number, countMax = Number.POSITIVE_INFINITY): Entry[] {
    const index = Math.max(0, cursor - this.start)
    return this.#entries.slice(index, index + countMax)
  }

  clear(): void {
    this.#entries = []
    this.#characters = 0
    this.#stripped = 0
  }
}
