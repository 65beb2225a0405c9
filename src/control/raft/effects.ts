/** What a driver must do after some steps. The order of the fields is the contract of durability. */
import type { Entry, EntryId, HardState, Message, SnapshotMark } from './messages.ts'
import type { Raft, ReadPoint } from './state.ts'

export interface Effects {
  /** 1. May leave at once: a leader writes its disk while its followers write theirs (thesis §10.2.1). */
  readonly send: readonly Message[]
  /** 2. Replaces the state machine and the whole log, after all earlier writes. */
  readonly install: SnapshotMark | undefined
  /** 3. Stored with `hardState`, both or neither. An entry replaces the one of its index and all after it. */
  readonly entries: readonly Entry[]
  /** Undefined if it has not changed. */
  readonly hardState: HardState | undefined
  /** False if only the commit index has changed. It may then wait for the next write. */
  readonly mustSync: boolean
  /** 4. Leave when this write and all earlier ones are durable. The driver steps those to the member itself. */
  readonly afterSync: readonly Message[]
  /** 5. The driver then steps this event. */
  readonly receipt: Receipt | undefined
  /** 6. Committed. The driver applies them and steps `applied`. With `background` storage it need not wait. */
  readonly apply: readonly Entry[]
  /** 7. Each is answered when its index is applied. */
  readonly reads: readonly ReadPoint[]
}

export interface Receipt {
  readonly kind: 'stored'
  readonly term: number
  readonly last: EntryId | undefined
  readonly installed: SnapshotMark | undefined
}

/** Gives each effect once; undefined if there is none. */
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
  const receipt: Receipt | undefined =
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

export function onStored(raft: Raft, { term, last, installed }: Receipt): void {
  if (installed?.index === raft.snapshot.index) raft.isInstalling = false
  // Since an older term the entry may have been replaced and put back, and those writes may still be under way.
  if (last === undefined || term !== raft.term || !raft.log.has(last)) return
  raft.log.stored = Math.max(raft.log.stored, last.index)
}
