/**
 * Raft's write-ahead log, stored in a segmented log. It is append-only: a later entry replaces the one at its
 * index and all after it. Every record, and thus every segment, begins with the *hard state* (the term, the
 * vote and the commit index), so old segments can be deleted.
 */
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import {
  openSegmentedLog,
  type SegmentedLog,
  type SegmentedLogOptions,
} from '#base/io/record-log/segmented-log.ts'
import { NO_MEMBER } from '#cluster/control/raft/membership.ts'
import type { Entry, EntryId, HardState } from '#cluster/control/raft/messages.ts'
import { withData, withoutData } from '#cluster/control/codec/entries.ts'
import { damaged, type DiskDeps } from './metadata-file.ts'

const READ_BYTES = 1024 * 1024

export interface JournalRecord {
  readonly hardState: HardState
  /** True if a leader's snapshot has replaced all entries of earlier records. */
  readonly isRestart?: boolean
  readonly entries: readonly Entry[]
}

/**
 * Opens and replays the journal.
 *
 * @returns the journal, the hard state and the entries after the snapshot.
 * @throws Fault control/damaged, disk/*
 */
export async function openJournal(
  options: SegmentedLogOptions & { readonly snapshot: EntryId },
  deps: DiskDeps,
): Promise<{ journal: Journal } & JournalRecord> {
  let log: SegmentedLog | undefined
  try {
    log = await openSegmentedLog(options, deps)
    const journal = new Journal(log)
    return { journal, ...(await journal.replay(options.snapshot)) }
  } catch (error) {
    await log?.close()
    throw asJournalFault(error)
  }
}

/** Converts damage of the underlying log to control/damaged. */
export function asJournalFault(error: unknown): unknown {
  if (!(error instanceof Fault) || error.code !== 'feed/damaged') return error
  return damaged(`the journal is damaged in ${error.detail['name']}`, error)
}

export class Journal {
  readonly log: SegmentedLog
  /** The position and highest entry index of each record that has entries after the snapshot. */
  #records: { readonly position: number; readonly highest: number }[] = []
  #lastPosition = 0

  constructor(log: SegmentedLog) {
    this.log = log
  }

  /** Appends a record and resolves when it is durable. @throws Fault disk/* */
  async write(record: JournalRecord): Promise<void> {
    const { entries, lines } = withoutData(record.entries)
    const text = [JSON.stringify({ ...record, entries }), ...lines].join('\n')
    const [position = 0] = await this.log.append([utf8(text)])
    this.#track(position, record)
  }

  /** Drops segments whose entries a durable snapshot covers. The last record stays, for its hard state. */
  async trim(index: number): Promise<void> {
    this.#records = this.#records.filter(({ highest }) => highest > index)
    await this.log.trim(this.#records[0]?.position ?? this.#lastPosition)
  }

  /** Reads all records, and returns the last hard state and the entries that follow the snapshot. */
  async replay(snapshot: EntryId): Promise<JournalRecord> {
    let hardState: HardState = { term: 0, vote: NO_MEMBER, commit: 0 }
    const entries: Entry[] = []
    // True if the journal's entry at the snapshot's index has another term, which invalidates the later
    // entries.
    let isOtherBranch = false

    for await (const record of this.#read()) {
      hardState = record.hardState
      if (record.isRestart) {
        entries.length = 0
        isOtherBranch = false
      }

      // Each entry replaces the one at its index and all later ones. Entries that the snapshot covers are
      // dropped.
      for (const entry of record.entries) {
        const offset = entry.index - snapshot.index - 1
        if (offset > entries.length) throw damaged(`the journal is missing entry ${entry.index - 1}`)
        entries.length = Math.max(offset, 0)
        if (offset >= 0) entries.push(entry)
        else isOtherBranch = entry.index === snapshot.index && entry.term !== snapshot.term
      }
    }

    if (hardState.commit > snapshot.index + entries.length)
      throw damaged('the journal is missing committed entries')

    // Recover from a crash that came after a leader's snapshot was installed, but before the next journal
    // record. The journal may then have an older term than the snapshot, or entries that the snapshot has
    // replaced.
    if (hardState.term < snapshot.term) hardState = { ...hardState, term: snapshot.term, vote: NO_MEMBER }
    if (!isOtherBranch) return { hardState, entries }
    await this.write({ hardState, isRestart: true, entries: [] })
    return { hardState, entries: [] }
  }

  async *#read(): AsyncGenerator<JournalRecord> {
    const { first, next } = this.log.bounds()
    for (let at = first; at < next;) {
      for (const { bytes } of await this.log.read(at, { maxBytes: READ_BYTES })) {
        const [head = '', ...lines] = fromUtf8(bytes).split('\n')
        const record = JSON.parse(head) as JournalRecord
        this.#track(at++, record)
        yield { ...record, entries: withData(record.entries, lines) }
      }
    }
  }

  /** Remembers a record's position and highest index, from which `trim` determines what it may drop. */
  #track(position: number, { entries }: JournalRecord): void {
    this.#lastPosition = position
    if (entries.length > 0)
      this.#records.push({ position, highest: entries.reduce((most, { index }) => Math.max(most, index), 0) })
  }
}
