/**
 * Merges and compares streams of rows that are sorted by key. Rows arrive in batches, because a promise per
 * row would cost more than processing the row.
 */
import { compareBytes, equalBytes, fromHex, type Hex } from '#base/lib/bytes.ts'
import type { Row } from '#base/io/storage/key-value.ts'

export type SortedRows = AsyncIterable<readonly Row[]> | Iterable<readonly Row[]>

const REMOVED = new Uint8Array(0)

/** Merges sorted streams into one. If several have the same key, the row of the last stream wins. */
export function mergeLayers(streams: readonly SortedRows[]): SortedRows {
  if (streams.length === 0) return []
  return streams.reduceRight((above, below) => zip(below, above, (older, newer) => newer ?? older))
}

/** Filters out deletions, which are rows with an empty value. */
export async function* withoutRemoved(stream: SortedRows): SortedRows {
  for await (const rows of stream) yield rows.filter(({ value }) => value.length > 0)
}

/** Filters out the rows up to and including the key `after`. */
export async function* rowsAfter(after: Hex, stream: SortedRows): SortedRows {
  const last = fromHex(after)
  const follows = ({ key }: Row): boolean => compareBytes(key, last) > 0

  for await (const rows of stream) {
    // The rows are sorted, so a batch needs no filtering if its first row already follows.
    yield rows[0] && follows(rows[0]) ? rows : rows.filter(follows)
  }
}

/** Computes the changes that turn the state `before` into `after`. Deleted keys get an empty value. */
export function difference(before: SortedRows, after: SortedRows): SortedRows {
  return zip(before, after, (older, newer) => {
    if (older === undefined) return newer
    if (newer === undefined) return { key: older.key, value: REMOVED }
    return equalBytes(older.value, newer.value) ? undefined : newer
  })
}

/** Calls `choose` once for each key of either stream, in key order, and yields the rows that it returns. */
async function* zip(
  left: SortedRows,
  right: SortedRows,
  choose: (left: Row | undefined, right: Row | undefined) => Row | undefined,
): SortedRows {
  const a = new Cursor(left)
  const b = new Cursor(right)

  for (;;) {
    await a.fill()
    await b.fill()
    if (a.row() === undefined && b.row() === undefined) return

    const chosen: Row[] = []
    while (!a.needsFill() && !b.needsFill()) {
      const order = compareRows(a.row(), b.row())
      const row = choose(order <= 0 ? a.take() : undefined, order >= 0 ? b.take() : undefined)
      if (row !== undefined) chosen.push(row)
    }
    yield chosen
  }
}

/** Compares two rows by key. Undefined marks the end of a stream, and sorts last. */
function compareRows(left: Row | undefined, right: Row | undefined): number {
  if (left === undefined) return 1
  if (right === undefined) return -1
  return compareBytes(left.key, right.key)
}

/** Reads a stream of batches row by row. */
class Cursor {
  readonly #batches: AsyncIterator<readonly Row[]> | Iterator<readonly Row[]>
  #rows: readonly Row[] = []
  #at = 0
  #isDone = false

  constructor(stream: SortedRows) {
    this.#batches =
      Symbol.asyncIterator in stream ? stream[Symbol.asyncIterator]() : stream[Symbol.iterator]()
  }

  /** Reports whether the current batch is used up, so that `fill` must be called before the next row. */
  needsFill(): boolean {
    return !this.#isDone && this.#at === this.#rows.length
  }

  async fill(): Promise<void> {
    while (this.needsFill()) {
      const next = await this.#batches.next()
      this.#isDone = next.done === true
      this.#rows = next.done ? [] : next.value
      this.#at = 0
    }
  }

  row(): Row | undefined {
    return this.#rows[this.#at]
  }

  take(): Row | undefined {
    return this.#rows[this.#at++]
  }
}
