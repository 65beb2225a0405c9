/** The newest pending transactions, which masters and gateways buffer for readers that each keep a cursor. */

/**
 * Limit on the total length of the buffered transactions' JSON. Above it, the oldest entries keep only their
 * hash, and readers must look them up.
 */
const CHARACTERS_MAX = 32 * 1024 * 1024

/** Says which transactions a buffer keeps beyond its usual size. */
interface Retention<Entry> {
  /** How many transactions it may then keep in all. */
  readonly countMax: number
  isWanted(entry: Entry): boolean
}

/** A bounded buffer of pending transactions. A cursor counts the transactions that were added before it. */
export class RecentTransactions<Entry extends { json?: string | undefined }> {
  /** The cursor after the newest transaction. */
  end = 0

  readonly #keptMax: number
  readonly #retention: Retention<Entry> | undefined
  #entries: Entry[] = []
  /** The number of entries above which the buffer is trimmed next. */
  #trimAbove: number
  #characters = 0
  /** The number of leading entries whose JSON has been dropped. */
  #stripped = 0

  /** @param keptMax at least this many transactions are kept, and the buffer is trimmed after as many more */
  constructor(keptMax: number, retention?: Retention<Entry>) {
    this.#keptMax = keptMax
    this.#retention = retention
    this.#trimAbove = 2 * keptMax
  }

  /** The cursor of the oldest transaction. */
  get start(): number {
    return this.end - this.#entries.length
  }

  add(entry: Entry): void {
    this.#entries.push(entry)
    this.end++
    this.#characters += entry.json?.length ?? 0

    // Trim the buffer only now and then, because that copies the array.
    const isDue = this.#entries.length > this.#trimAbove
    const excess = isDue ? this.#countExcess() : 0

    // Drop the JSON of the entries that will be trimmed, and of further old ones while the total is too long.
    while (this.#characters > CHARACTERS_MAX || this.#stripped < excess) {
      const oldest = this.#entries[this.#stripped++] as Entry
      this.#characters -= oldest.json?.length ?? 0
      oldest.json = undefined
    }

    if (excess > 0) this.#entries = this.#entries.slice(excess)
    this.#stripped -= excess
    if (isDue) this.#trimAbove = this.#entries.length + this.#keptMax
  }

  /** Returns how many of the oldest entries are not kept. */
  #countExcess(): number {
    const { length } = this.#entries
    const beyondUsual = length - this.#keptMax
    const retention = this.#retention
    if (retention === undefined) return beyondUsual

    const firstWanted = this.#entries.findIndex((entry) => retention.isWanted(entry))
    return firstWanted < 0
      ? beyondUsual
      : Math.min(beyondUsual, Math.max(firstWanted, length - retention.countMax))
  }

  /** Returns up to `countMax` of the buffered transactions from this cursor on. */
  from(cursor: number, countMax = Number.POSITIVE_INFINITY): Entry[] {
    const index = Math.max(0, cursor - this.start)
    return this.#entries.slice(index, index + countMax)
  }

  clear(): void {
    this.#entries = []
    this.#trimAbove = 2 * this.#keptMax
    this.#characters = 0
    this.#stripped = 0
  }
}
