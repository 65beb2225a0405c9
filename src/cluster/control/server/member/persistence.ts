/**
 * Persists the Raft state of a control store member: its *journal* (the write-ahead log) and its snapshots.
 * Any disk failure stops the member.
 *
 * The Raft state machine hands over *effects*: entries and the *hard state* (term, vote and commit index) to
 * store, and messages to send once they are durable. Effects that arrive during a sync are batched into the
 * next journal record (group commit). At most one job runs alongside, which writes a snapshot or fetches the
 * leader's.
 */
import { assert } from '#base/lib/assert.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Effects } from '#cluster/control/raft/effects.ts'
import { bytesOf } from '#cluster/control/raft/log.ts'
import type { HardState, Message } from '#cluster/control/raft/messages.ts'
import { controlMemberLimits } from '#cluster/control/server/limits.ts'
import { Store } from '#cluster/control/server/store/store.ts'
import type { Manifest } from '#cluster/control/codec/raft-messages.ts'
import type { Member } from './member.ts'
import type { Peers } from './peers.ts'

/**
 * Size of the applied entries that no snapshot covers, as a share of `snapshotAfterBytes`, at which the
 * member accepts no entries until the next snapshot is written.
 */
const LOG_BACKLOG_PERCENT = 300
/**
 * Limit on the batches of effects that wait for the journal. At this limit, the member accepts no entries.
 */
const QUEUED_EFFECTS_MAX = 256
/** Timeout of a request for a snapshot chunk, in election timeouts. */
const CHUNK_ELECTIONS_MAX = 10
/**
 * How long the journal must be idle before it writes the commit index alone, in election timeouts. It is less
 * than one, so that the votes after a leader failure do not wait for that sync.
 */
const QUIET_ELECTIONS = 0.5

/** Effects that force a journal record with nothing but the current hard state. */
const HARD_STATE_ONLY: Effects = {
  send: [],
  entries: [],
  afterSync: [],
  apply: [],
  reads: [],
  install: undefined,
  hardState: undefined,
  receipt: undefined,
  mustSync: true,
}

export class Persistence {
  readonly #member: Member
  readonly #peers: Peers

  readonly #queue: Effects[] = []
  #hardState: HardState
  /** The commit index in the last journal record. */
  #writtenCommit: number
  /** Remaining idle time before the commit index gets a journal record of its own. */
  #commitWaitMs = 0
  #isWriting = false
  /**
   * Duration of the current write or installation. It is counted in ticks, so a process pause does not count
   * as a stall.
   */
  #stalledMs: number | undefined

  /** The snapshot job in progress. */
  #job: 'create' | 'fetch' | undefined
  /** The leader's snapshot whose files were last fetched. */
  #fetched: Manifest | undefined
  /** Size of the applied entries that no durable snapshot covers. */
  #backlogBytes = 0

  constructor(member: Member, peers: Peers) {
    this.#member = member
    this.#peers = peers
    this.#hardState = member.raft.hardState
    this.#writtenCommit = this.#hardState.commit
  }

  /** Queues a batch of effects for the journal, if it has anything to store or to send after a sync. */
  store(effects: Effects): void {
    this.#backlogBytes += bytesOf(effects.apply)
    if (effects.hardState === undefined && effects.afterSync.length === 0 && !needsRecord(effects)) return

    this.#queue.push(effects)
    if (this.#isWriting) return
    this.#isWriting = true
    this.#member.scope.spawn('write the journal', (signal) => this.#writeAll(signal))
  }

  /** True while the log grows faster than the journal or snapshots are written. */
  isBehind(): boolean {
    if (this.#queue.length >= QUEUED_EFFECTS_MAX) return true
    return this.#backlogBytes > (this.#member.settings.snapshotAfterBytes * LOG_BACKLOG_PERCENT) / 100
  }

  /**
   * Starts snapshots and commit index writes that are due, and detects a stalled disk.
   *
   * @throws Fault disk/failed
   */
  tick(tickMs: number): void {
    const { settings, dataDir, store } = this.#member

    // Take a snapshot if the log has grown enough, or if deletions have left the last snapshot's files much
    // larger than the live data.
    if (this.#backlogBytes >= settings.snapshotAfterBytes || dataDir.snapshots.isBloated(store))
      void this.snapshot()
    if (!this.#isWriting) this.#writeCommitIfDue(tickMs)

    if (this.#stalledMs === undefined) return
    this.#stalledMs += tickMs
    if (this.#stalledMs > controlMemberLimits.controlJournalTimeoutMs.value)
      throw new Fault('disk/failed', "write to the control store's disk has stalled")
  }

  /**
   * Starts to rewrite damaged files from memory. The journal continues in a new segment, and a full snapshot
   * replaces the older segments once their entries are applied. Call it again until the files are intact.
   */
  repair(): void {
    const { dataDir, scope } = this.#member
    this.store(HARD_STATE_ONLY)
    scope.spawn('repair the data directory', () => dataDir.saveIdentity().then(() => this.snapshot('full')))
  }

  /** Starts a snapshot. Returns a promise of its completion, or undefined while another job is running. */
  snapshot(forced?: 'full'): Promise<void> | undefined {
    const { raft, store, dataDir, scope, step } = this.#member
    if (this.#job !== undefined || raft.isInstalling) return undefined

    const mark = { ...raft.log.idAt(raft.log.applied), membership: raft.membership }
    // Compact the log only up to the previous snapshot, so that followers that are slightly behind can catch
    // up.
    const dropUpTo = raft.snapshot.index
    const covered = this.#backlogBytes
    if (mark.index === dropUpTo && !forced) return Promise.resolve()

    this.#job = 'create'
    const snapshotting = dataDir.snapshots.create(store, mark, forced).then(async () => {
      this.#backlogBytes -= covered
      if (mark.index > dropUpTo) step({ kind: 'snapshotted', mark, dropUpTo })
      await dataDir.journal.trim(mark.index)
      this.#job = undefined
    })
    scope.spawn('write a snapshot', () => snapshotting)
    return snapshotting
  }

  /**
   * Handles the leader's offer of a snapshot, whose files `manifest` lists. Raft receives the message only
   * after all files have been fetched. An offer may be ignored, because the leader repeats it.
   */
  onSnapshotOffer(message: Message, manifest: Manifest): void {
    const { raft, dataDir, scope, settings, log, step } = this.#member
    const { mark } = manifest
    const deliver = (): void =>
      step({ kind: 'received', message: { ...message, body: { kind: 'snapshot', mark } } })

    // Raft can reply without the files if the offer is stale, or if this log already has the snapshot's
    // entries.
    if (message.term < raft.term || mark.index <= raft.log.commit || raft.log.has(mark)) return deliver()

    const address = this.#peers.addressOf(message.from)
    if (this.#job !== undefined || raft.isInstalling || address === undefined) return

    this.#job = 'fetch'
    scope.spawn('fetch a snapshot', async () => {
      const requestChunk = (name: string, offset: number): Promise<Uint8Array> => {
        if (message.term < raft.term) throw new Fault('control/no-leader', 'the leader has changed')
        const timeoutMs = CHUNK_ELECTIONS_MAX * settings.electionMs
        return this.#peers.pool.request(address, { kind: 'chunk', name, offset }, timeoutMs)
      }

      try {
        await dataDir.snapshots.fetch(manifest, requestChunk)
        this.#fetched = manifest
        deliver()
      } catch (error) {
        if (!(error instanceof Fault) || error.code.startsWith('disk/')) throw error
        log.warn('snapshot transfer interrupted', { error: error.message })
      }
      this.#job = undefined
    })
  }

  /**
   * Persists the commit index when the journal is idle. A member that restarts without a quorum applies only
   * what its journal records as committed.
   */
  #writeCommitIfDue(tickMs: number): void {
    this.#commitWaitMs -= tickMs
    if (this.#commitWaitMs > 0 || this.#hardState.commit === this.#writtenCommit) return
    this.#commitWaitMs = this.#member.settings.electionMs
    this.store(HARD_STATE_ONLY)
  }

  /** Drains the queue, writing all effects that have accumulated as one journal record (group commit). */
  async #writeAll(signal: AbortSignal): Promise<void> {
    const { dataDir, settings, step } = this.#member
    while (this.#queue.length > 0 && !signal.aborted) {
      // End the group before the next snapshot installation, which must be the first in its group.
      const nextInstall = this.#queue.findIndex(({ install }, i) => i > 0 && install !== undefined)
      const group = this.#queue.splice(0, nextInstall < 0 ? this.#queue.length : nextInstall)
      const isRestart = group[0]?.install !== undefined

      this.#stalledMs = 0
      if (isRestart) await this.#install()
      for (const { hardState } of group) this.#hardState = hardState ?? this.#hardState
      if (group.some(needsRecord)) {
        const entries = group.flatMap((effects) => effects.entries)
        await dataDir.journal.write({ hardState: this.#hardState, isRestart, entries })
        this.#writtenCommit = this.#hardState.commit
        this.#commitWaitMs = Math.max(this.#commitWaitMs, QUIET_ELECTIONS * settings.electionMs)
      }
      this.#stalledMs = undefined

      // Send the messages that were waiting for this write, and tell Raft which entries are now durable.
      for (const { afterSync, receipt } of group) {
        this.#peers.send(afterSync)
        if (receipt !== undefined) step(receipt)
      }
      this.#peers.flush()
    }
    this.#isWriting = false
  }

  /** Replaces the current snapshot and the store with the snapshot that was fetched from the leader. */
  async #install(): Promise<void> {
    const member = this.#member
    const manifest = this.#fetched
    assert(
      manifest?.mark === member.raft.snapshot,
      'the snapshot to install must be the one that was fetched',
    )

    await member.dataDir.snapshots.adopt(manifest)
    // Release the old store first, so that memory never holds both.
    member.store = new Store(manifest)
    await member.dataDir.snapshots.restore(member.store)

    this.#backlogBytes = 0
    member.log.info("installed the leader's snapshot", { index: manifest.mark.index })
  }
}

/**
 * Checks whether the effects need a journal record. The commit of a membership change does: otherwise a
 * restarted member would wait for members that have left.
 */
function needsRecord({ mustSync, install, apply }: Effects): boolean {
  return mustSync || install !== undefined || apply.some(({ change }) => change !== undefined)
}
