/** Counts calls by a reason, such as why they were skipped. The counts always add up to the number of calls. */

/** Bounds for a file with many distinct names or errors. */
const REASONS_MAX = 100
const METHODS_MAX = 100
const OTHER = 'other reasons'

export interface ReasonCount {
  readonly reason: string
  readonly count: number
  /** Most frequent first. */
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

  add(given: string, method: string): void {
    const hasRoom = this.#rows.size < REASONS_MAX || this.#rows.has(withoutNumbers(given))
    const reason = hasRoom ? given : OTHER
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

/** Keeps the first of a list's reasons, and sums up the others in a last row. */
export function limitReasons(all: readonly ReasonCount[], rowsMax: number): readonly ReasonCount[] {
  if (all.length <= rowsMax) return all

  const count = all.slice(rowsMax - 1).reduce((sum, row) => sum + row.count, 0)
  return [...all.slice(0, rowsMax - 1), { reason: OTHER, count, methods: [] }]
}

/** Removes the numbers and hashes from a text, in which messages about the same thing differ. */
export function withoutNumbers(text: string): string {
  return text.replaceAll(/(0x)?[\da-f]*\d[\da-f]*/gi, '')
}
