/**
 * The in-memory Raft log: the entries since the last compaction, with the stored, committed and applied
 * indexes. The *driver* is the code that runs the Raft state machine, and stores and applies the entries for
 * it.
 */
import { assert } from '#base/lib/assert.ts'
import type { Entry, EntryId } from './messages.ts'

/** Overhead counted for each entry on top of its data, so that a byte limit also bounds empty entries. */
const ENTRY_BYTES = 32

export function bytesOf(entries: readonly Pick<Entry, 'data'>[]): number {
  return entries.reduce((sum, { data }) => sum + ENTRY_BYTES + data.length, 0)
}

export class Log {
  #base: EntryId
  #entries: Entry[]

  /** The last index handed to the driver for storing, and the last one that it has stored. */
  storing: number
  stored: number

  commit: number

  /** The last index handed to the driver for applying, and the last one that it has applied. */
  applying: number
  applied: number

  constructor({ index, term }: EntryId, stored: readonly Entry[]) {
    this.#base = { index, term }
    this.#entries = [...stored]

    this.storing = this.lastIndex
    this.stored = this.lastIndex
    this.commit = index
    this.applying = index
    this.applied = index
  }

  /** Index of the last compacted entry, which precedes the first one in the log. Its term is still known. */
  get baseIndex(): number {
    return this.#base.index
  }

  get lastIndex(): number {
    return this.#base.index + this.#entries.length
  }

  termAt(index: number): number | undefined {
    return index === this.#base.index ? this.#base.term : this.#entries[index - this.#base.index - 1]?.term
  }

  /** Returns the index with its term, which is 0 if the index is outside the log. */
  idAt(index: number): EntryId {
    return { index, term: this.termAt(index) ?? 0 }
  }

  has({ index, term }: EntryId): boolean {
    return this.termAt(index) === term
  }

  /**
   * Returns the entries in `(after, last]`, up to `bytesMax`. The first one is included even if it is larger.
   */
  between(after: number, last: number, bytesMax = Number.POSITIVE_INFINITY): Entry[] {
    const taken: Entry[] = []
    let bytes = 0
    for (let index = after; index < last; index++) {
      const entry = this.#entries[index - this.#base.index]
      assert(entry !== undefined, 'index must be within the log')
      bytes += ENTRY_BYTES + entry.data.length
      if (bytes > bytesMax && taken.length > 0) break
      taken.push(entry)
    }
    return taken
  }

  /**
   * Finds the last entry that may match a log containing `other`. Terms never decrease, so entries with a
   * higher term cannot match (paper §5.3).
   */
  lastPossibleMatch(other: EntryId): EntryId {
    let index = Math.min(other.index, this.lastIndex)
    while ((this.termAt(index) ?? 0) > other.term) index--
    return this.idAt(index)
  }

  /** Appends an entry, replacing the one at its index and all later ones. */
  put(entry: Entry): void {
    assert(entry.index > this.commit, 'a committed entry must not be replaced')
    assert(entry.index <= this.lastIndex + 1, 'an entry must not leave a gap in the log')

    this.#entries.length = entry.index - this.#base.index - 1
    this.storing = Math.min(this.storing, this.lastIndex)
    this.stored = Math.min(this.stored, this.lastIndex)
    this.#entries.push(entry)
  }

  commitTo(index: number): void {
    assert(index <= this.lastIndex, 'commit index must be within the log')
    this.commit = Math.max(this.commit, index)
  }

  /** Compacts the log by discarding the entries up to and including `index`. */
  dropUpTo(index: number): void {
    if (index <= this.#base.index) return
    assert(index <= this.applied, 'only applied entries may be compacted')

    const base = this.idAt(index)
    this.#entries = this.#entries.slice(index - this.#base.index)
    this.#base = base
  }
}
