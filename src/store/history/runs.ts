/**
 * Sorted runs: sequences of sorted entries, packed into full rows under a common key prefix. An LMDB write
 * costs about the same for 80 bytes as for 1.9 KB, so history and the log index put many entries into each
 * row.
 *
 * A row's key is the run's prefix followed by the row's *last* entry, so a single seek finds the row with the
 * first entry at or after any key.
 */
import type { ReadTx, Row, Table, WriteTx } from '#base/io/storage/key-value.ts'

/** Describes how the entries of one kind of run are ordered and stored. */
export interface RunLayout<Entry> {
  readonly table: Table
  compare(a: Entry, b: Entry): number
  /** Returns the key to seek in order to find the entry's row. */
  probe(run: Uint8Array, entry: Entry): Uint8Array
  /** Returns copies of a row's entries, in ascending order. */
  unpack(row: Row): Entry[]
  /** Writes ascending entries as new rows. */
  pack(tx: WriteTx, run: Uint8Array, entries: readonly Entry[]): void
}

/**
 * Adds ascending entries to a run. This is cheapest after the run's last entry, where no row is rewritten.
 */
export function addToRun<Entry>(
  tx: WriteTx,
  layout: RunLayout<Entry>,
  run: Uint8Array,
  entries: readonly Entry[],
): void {
  for (let from = 0; from < entries.length;) {
    // Find the row that the next entry belongs in. If there is none, all remaining entries go after the run's
    // end.
    const row = rowIn(run, tx.seek(layout.table, layout.probe(run, entries[from] as Entry)))
    if (row === undefined) return layout.pack(tx, run, entries.slice(from))

    // Replace the row with its own entries plus the new ones that sort up to its last entry.
    const joined = layout.unpack(row)
    const last = joined.at(-1) as Entry
    tx.remove(layout.table, row.key.slice())
    do joined.push(entries[from++] as Entry)
    while (from < entries.length && layout.compare(entries[from] as Entry, last) <= 0)
    layout.pack(tx, run, joined.sort(layout.compare))
  }
}

/** Reads the whole run, and removes and returns the entries that match. */
export function takeFromRun<Entry>(
  tx: WriteTx,
  layout: RunLayout<Entry>,
  run: Uint8Array,
  matches: (entry: Entry) => boolean,
): Entry[] {
  const taken: Entry[] = []
  for (let row = rowIn(run, tx.seek(layout.table, run)); row !== undefined;) {
    const key = row.key.slice()
    const before = taken.length
    const kept: Entry[] = []
    for (const entry of layout.unpack(row)) {
      if (matches(entry)) taken.push(entry)
      else kept.push(entry)
    }

    if (taken.length > before) {
      tx.remove(layout.table, key)
      layout.pack(tx, run, kept)
    }

    // Seek the smallest key after this row's.
    row = rowIn(run, tx.seek(layout.table, Uint8Array.of(...key, 0)))
  }
  return taken
}

/**
 * Moves about `entriesMax` entries from several runs into another, and returns their number. The smallest
 * entries move first, so all moved entries sort before those that remain.
 */
export function moveToRun<Entry>(
  tx: WriteTx,
  layout: RunLayout<Entry>,
  { from, to }: { readonly from: readonly Uint8Array[]; readonly to: Uint8Array },
  entriesMax: number,
): number {
  // Read the start of each run. An entry may move only if no unread entry sorts before it, so the bound is the
  // smallest last entry among the runs that were not read to their end.
  const starts = from.map((run) => readStart(tx, layout, run, entriesMax / from.length))
  const cuts = starts.map(({ cut }) => cut).filter((cut) => cut !== undefined)
  const [bound] = cuts.sort(layout.compare)

  // Take the entries up to the bound out of their rows.
  const moved: Entry[] = []
  for (const { run, key, entries } of starts.flatMap(({ rows }) => rows)) {
    let count = 0
    while (
      count < entries.length &&
      (bound === undefined || layout.compare(entries[count] as Entry, bound) <= 0)
    )
      moved.push(entries[count++] as Entry)
    if (count === 0) continue

    tx.remove(layout.table, key)
    layout.pack(tx, run, entries.slice(count))
  }

  addToRun(tx, layout, to, moved.sort(layout.compare))
  return moved.length
}

/** The first rows of a run. */
interface Start<Entry> {
  readonly rows: { readonly run: Uint8Array; readonly key: Uint8Array; readonly entries: Entry[] }[]
  /** The last entry that was read, if more follow. */
  readonly cut: Entry | undefined
}

/** Reads rows from the start of a run until they hold at least `entriesMax` entries. */
function readStart<Entry>(
  tx: Pick<ReadTx, 'seek' | 'next'>,
  { table, unpack }: RunLayout<Entry>,
  run: Uint8Array,
  entriesMax: number,
): Start<Entry> {
  const rows: Start<Entry>['rows'] = []
  let row = rowIn(run, tx.seek(table, run))
  for (let count = 0; row !== undefined && count < entriesMax; row = rowIn(run, tx.next(table))) {
    const entries = unpack(row)
    rows.push({ run, key: row.key.slice(), entries })
    count += entries.length
  }
  return { rows, cut: row && rows.at(-1)?.entries.at(-1) }
}

/**
 * Yields the order in which to write adjacent full rows. A page holds two, but LMDB leaves only one per page
 * if they arrive in ascending order. So every second row is written first, and the others then fill those
 * pages.
 */
export function* fillingOrder(rows: number): Generator<number> {
  for (const first of [0, 1]) for (let row = first; row < rows; row += 2) yield row
}

/** Returns the row if its key starts with `prefix`. */
export function rowIn(prefix: Uint8Array, row: Row | undefined): Row | undefined {
  if (row === undefined) return undefined
  for (let i = 0; i < prefix.length; i++) if (row.key[i] !== prefix[i]) return undefined
  return row
}
