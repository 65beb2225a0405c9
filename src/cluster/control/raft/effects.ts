/**
 * The output of the Raft state machine, which does no I/O itself: what its *driver*, the code that runs it,
 * must send, persist and apply. The driver must handle the fields in their numbered order, which guarantees
 * durability. "Thesis" refers to Ongaro's dissertation on Raft.
 */
import type { Entry, EntryId, HardState, Message, SnapshotMetadata } from './messages.ts'
import type { Raft, ReadPoint } from './state.ts'

export interface Effects {
  /**
   * 1. Messages that may be sent immediately: a leader writes to disk in parallel with its followers (thesis
   * §10.2.1).
   */
  readonly send: readonly Message[]
  /** 2. A snapshot that replaces the state machine and the whole log, after all earlier writes. */
  readonly install: SnapshotMetadata | undefined
  /**
   * 3. Entries to store atomically with `hardState`. An entry replaces the one at its index and all later
   * ones.
   */
  readonly entries: readonly Entry[]
  /** The term, vote and commit index to store, or undefined if they have not changed. */
  readonly hardState: HardState | undefined
  /** False if only the commit index has changed, which can wait for the next write. */
  readonly mustSync: boolean
  /**
   * 4. Messages to send once this write and all earlier ones are durable. The driver passes those addressed
   * to this member back to `step`.
   */
  readonly afterSync: readonly Message[]
  /** 5. The event that the driver then passes to `step`, to report that the write is durable. */
  readonly receipt: StoredEvent | undefined
  /**
   * 6. Committed entries. The driver applies them and reports `applied`. If the option `storage` is
   * `background`, they are already durable, so the driver need not wait for this write.
   */
  readonly apply: readonly Entry[]
  /** 7. Linearizable reads that the leader has confirmed. Each may be served once its index is applied. */
  readonly reads: readonly ReadPoint[]
}

/**
 * Reports that the entries up to `last` and the snapshot `installed`, as handed out in `term`, are durable.
 */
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

  // Apply the committed entries. With `background` storage, the driver does not wait for this write, so limit
  // them to those that are durable. Apply none until a snapshot from the leader has been stored.
  const applicable = options.storage === 'inline' ? log.commit : Math.min(log.commit, log.stored)
  const apply = raft.isInstalling ? [] : log.between(log.applying, applicable, options.applyBytesMax)

  const hasTermOrVoteChanged = term !== raft.hardState.term || vote !== raft.hardState.vote
  const hasHardStateChanged = hasTermOrVoteChanged || log.commit !== raft.hardState.commit
  const hardState = hasHardStateChanged ? { term, vote, commit: log.commit } : undefined
  const usesDisk = hardState !== undefined || entries.length + afterSync.length > 0
  if (!usesDisk && send.length + apply.length + reads.length === 0) return undefined

  // Request a receipt if any entry or snapshot is not yet known to be durable.
  const last = log.stored < log.lastIndex ? log.idAt(log.lastIndex) : undefined
  const needsReceipt = usesDisk && (last !== undefined || install !== undefined)
  const receipt: StoredEvent | undefined = needsReceipt
    ? { kind: 'stored', term, last, installed: install }
    : undefined

  // Mark the effects as handed out.
  log.storing = log.lastIndex
  log.applying += apply.length
  raft.hardState = hardState ?? raft.hardState
  raft.out = { send: [], afterSync: [], reads: [], install: undefined }

  const mustSync = hasTermOrVoteChanged || entries.length > 0
  return { send, install, entries, hardState, mustSync, afterSync, receipt, apply, reads }
}

/** Records that the driver has made entries or a snapshot durable. */
export function onStored(raft: Raft, { term, last, installed }: StoredEvent): void {
  if (installed?.index === raft.snapshot.index) raft.isInstalling = false

  // Ignore an event from an older term. Since then, one leader may have overwritten its last entry and
  // another may have put the same entry back. The log would then have the entry, although those two writes
  // are not durable yet.
  if (last === undefined || term !== raft.term || !raft.log.has(last)) return
  raft.log.stored = Math.max(raft.log.stored, last.index)
}
