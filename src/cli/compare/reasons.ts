/** Counts calls by a reason, such as why they were skipped. The counts always add up to the number of calls. */

/**
 * The most reasons, and methods per reason, that are kept. A replayed file may have any number of distinct
 * errors and names.
 */
const REASONS_MAX = 100
const METHODS_MAX = 100
const OTHER = 'other reasons'

export interface ReasonCount {
  readonly reason: string
  readonly count: number
  /** The methods of these calls, most frequent first. */
  readonly methods: readonly string[]
}

interface Row {
  readonly reason: string
  count: number
  readonly methods: Map<string, number>
}

/** Counts calls by reason, and remembers the methods of each. */
export class Reasons {
  readonly #rows = new Map<string, Row>()

  /** Counts one call. Reasons that differ only in their numbers share a row. */
  add(given: string, method: string): void {
    const fits = this.#rows.size < REASONS_MAX || this.#rows.has(withoutNumbers(given))
    const reason = fits ? given : OTHER
    const key = withoutNumbers(reason)
    const row = this.#rows.get(key) ?? { reason, count: 0, methods: new Map<string, number>() }
    this.#rows.set(key, row)

    row.count++
    if (row.methods.size < METHODS_MAX || row.methods.has(method))
      row.methods.set(method, (row.methods.get(method) ?? 0) + 1)
  }

  /** Lists the reasons, most frequent first. */
  list(): ReasonCount[] {
    const rows = [...this.#rows.values()].sort((a, b) => b.count - a.count)
    return rows.map(({ reason, count, methods }) => ({
      reason,
      count,
      methods: [...methods].sort(([, a], [, b]) => b - a).map(([method]) => method),
    }))
  }
}

/** Shortens a list to `rowsMax` rows, the last of which sums up the reasons that were left out. */
export function limitReasons(all: readonly ReasonCount[], rowsMax: number): readonly ReasonCount[] {
  if (all.length <= rowsMax) return all

  const count = all.slice(rowsMax - 1).reduce((sum, row) => sum + row.count, 0)
  return [...all.slice(0, rowsMax - 1), { reason: OTHER, count, methods: [] }]
}

/** Removes the numbers and hashes from a text, so that messages which differ only in those become equal. */
export function withoutNumbers(text: string): string {
  return text.replaceAll(/(0x)?[\da-f]*\d[\da-f]*/gi, '')
}
