/** The newest pending transactions, which masters and gateways buffer for readers that each keep a cursor. */

/** Size of the buffered transaction objects. Above it the oldest keep only their hash, and are looked up. */
const CHARACTERS_MAX = 32 * 1024 * 1024

/** A bounded buffer of pending transactions. A cursor counts the transactions that were added before it. */
export class RecentTransactions<Entry extends { json?: string | undefined }> {
  /** The cursor after the newest transaction. */
  end = 0
  readonly #keptMax: number
  #entries: Entry[] = []
  #characters = 0
  /** Entries before this index have no object. */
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
    // Trim rarely, because it copies the array.
    const excess = this.#entries.length > 2 * this.#keptMax ? this.#entries.length - this.#keptMax : 0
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
    this.#characters = this.#stripped = 0
  }
}
