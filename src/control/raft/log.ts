/** The entries after the last compaction, in memory, and how far the disk and the state machine have followed. */
import { assert } from '#lib/assert.ts'
import type { Entry, EntryId } from './messages.ts'

/** Counted for each entry beside its data, so that a limit in bytes also bounds empty entries. */
const ENTRY_BYTES = 32

export function bytesOf(entries: readonly Pick<Entry, 'data'>[]): number {
  return entries.reduce((sum, { data }) => sum + ENTRY_BYTES + data.length, 0)
}

export class Log {
  #base: EntryId
  #entries: Entry[]
  /** The last index that the driver was told to store, and the last one that it has stored. */
  storing: number
  stored: number
  commit: number
  /** The last index that the driver was told to apply, and the last one that it has applied. */
  applying: number
  applied: number

  constructor({ index, term }: EntryId, stored: readonly Entry[]) {
    this.#base = { index, term }
    this.#entries = [...stored]
    this.storing = this.stored = this.lastIndex
    this.commit = this.applying = this.applied = index
  }

  /** Index of the entry before the first one. Its term is still known. */
  get baseIndex(): number {
    return this.#base.index
  }

  get lastIndex(): number {
    return this.#base.index + this.#entries.length
  }

  termAt(index: number): number | undefined {
    return index === this.#base.index ? this.#base.term : this.#entries[index - this.#base.index - 1]?.term
  }

  /** The term is 0 where the log does not know it. */
  idAt(index: number): EntryId {
    return { index, term: this.termAt(index) ?? 0 }
  }

  has({ index, term }: EntryId): boolean {
    return this.termAt(index) === term
  }

  /** The entries above `after` and up to `last`. The first one may exceed `bytesMax`. */
  between(after: number, last: number, bytesMax = Number.POSITIVE_INFINITY): Entry[] {
    const taken: Entry[] = []
    for (let index = after, bytes = 0; index < last; index++) {
      const entry = this.#entries[index - this.#base.index]
      assert(entry !== undefined, 'only entries of the log are read')
      bytes += ENTRY_BYTES + entry.data.length
      if (bytes > bytesMax && taken.length > 0) break
      taken.push(entry)
    }
    return taken
  }

  /** The last entry that may match a log which has `other`. Terms never fall, so higher ones cannot (§5.3). */
  lastPossibleMatch(other: EntryId): EntryId {
    let index = Math.min(other.index, this.lastIndex)
    while ((this.termAt(index) ?? 0) > other.term) index--
    return this.idAt(index)
  }

  /** Replaces the entry of that index and all after it. */
  put(entry: Entry): void {
    assert(entry.index > this.commit, 'a committed entry is never replaced')
    assert(entry.index <= this.lastIndex + 1, 'the log has no gap')
    this.#entries.length = entry.index - this.#base.index - 1
    this.storing = Math.min(this.storing, this.lastIndex)
    this.stored = Math.min(this.stored, this.lastIndex)
    this.#entries.push(entry)
  }

  commitTo(index: number): void {
    assert(index <= this.lastIndex, 'only entries of the log are committed')
    this.commit = Math.max(this.commit, index)
  }

  dropUpTo(index: number): void {
    if (index <= this.#base.index) return
    assert(index <= this.applied, 'only applied entries are dropped')
    const base = this.idAt(index)
    this.#entries = this.#entries.slice(index - this.#base.index)
    this.#base = base
  }
}
