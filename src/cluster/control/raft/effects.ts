/**
 * The output of the Raft state machine: what its driver must send, persist and apply. The driver must handle
 * the fields in their numbered order, which guarantees durability.
 */
import type { Entry, EntryId, HardState, Message, SnapshotMetadata } from './messages.ts'
import type { Raft, ReadPoint } from './state.ts'

export interface Effects {
  /** 1. May be sent immediately: a leader writes to disk in parallel with its followers (thesis §10.2.1). */
  readonly send: readonly Message[]
  /** 2. A snapshot that replaces the state machine and the whole log, after all earlier writes. */
  readonly install: SnapshotMetadata | undefined
  /** 3. Stored atomically with `hardState`. An entry replaces the one at its index and all later ones. */
  readonly entries: readonly Entry[]
  /** Undefined if it has not changed. */
  readonly hardState: HardState | undefined
  /** False if only the commit index has changed, which can wait for the next write. */
  readonly mustSync: boolean
  /**
   * 4. Sent once this write and all earlier ones are durable. The driver passes messages addressed to this
   *   member back to `step`.
   */
  readonly afterSync: readonly Message[]
  /** 5. The driver then passes this event to `step`. */
  readonly receipt: StoredEvent | undefined
  /**
   * 6. Committed entries. The driver applies them and reports `applied`. With `background` storage it need
   *   not wait for the write.
   */
  readonly apply: readonly Entry[]
  /** 7. Confirmed reads, each of which may be served once its index is applied. */
  readonly reads: readonly ReadPoint[]
}

export interface StoredEvent {
  readonly kind: 'stored'
  readonly term: number
  readonly last: EntryId | undefined
  readonly installed: SnapshotMetadata | undefined
}

/**
 * Drains the effects that have accumulated since the last call, like `Ready` in etcd's Raft.
 *
 * @returns the effects, each exactly once, or undefined if there are none.
 */
export function takeEffects(raft: Raft): Effects | undefined {
  const { log, options, term, vote } = raft
  const { send, afterSync, reads, install } = raft.out
  const entries = log.between(log.storing, log.lastIndex)
  const applicable = options.storage === 'inline' ? log.commit : Math.min(log.commit, log.stored)
  const apply = raft.isInstalling ? [] : log.between(log.applying, applicable, options.applyBytesMax)
  const hasVoted = term !== raft.hardState.term || vote !== raft.hardState.vote
  const hardState =
    hasVoted || log.commit !== raft.hardState.commit ? { term, vote, commit: log.commit } : undefined
  const usesDisk = hardState !== undefined || entries.length + afterSync.length > 0
  if (!usesDisk && send.length + apply.length + reads.length === 0) return undefined

  const last = log.stored < log.lastIndex ? log.idAt(log.lastIndex) : undefined
  const receipt: StoredEvent | undefined =
    usesDisk && (last ?? install) !== undefined
      ? { kind: 'stored', term, last, installed: install }
      : undefined
  log.storing = log.lastIndex
  log.applying += apply.length
  raft.hardState = hardState ?? raft.hardState
  raft.out = { send: [], afterSync: [], reads: [], install: undefined }
  const mustSync = hasVoted || entries.length > 0
  return { send, install, entries, hardState, mustSync, afterSync, receipt, apply, reads }
}

export function onStored(raft: Raft, { term, last, installed }: StoredEvent): void {
  if (installed?.index === raft.snapshot.index) raft.isInstalling = false
  // Ignore events from an older term: the entry may have been replaced and restored since, with those writes
  // still in flight.
  if (last === undefined || term !== raft.term || !raft.log.has(last)) return
  raft.log.stored = Math.max(raft.log.stored, last.index)
}
