/**
 * Decides when the local state of a control store member is fresh enough to serve a read. If it may be stale,
 * the member sends a *ReadIndex* request: the leader confirms its commit index, and the read is served once
 * that index is applied here.
 *
 * All waiting reads share one such request. A read that arrives after the request was sent waits for the next
 * one.
 */
import { type ReadOptions, errorReply } from '#cluster/control/client/requests.ts'
import { NO_MEMBER } from '#cluster/control/raft/membership.ts'
import { leasedIndex } from '#cluster/control/raft/reads.ts'
import type { ReadPoint } from '#cluster/control/raft/state.ts'
import { PENDING_READS_MAX } from '#cluster/control/server/limits.ts'
import { DRIFT } from '#cluster/control/server/settings.ts'
import { type Responder, BUSY, type Member, redirect } from './member.ts'

/** Limit on the queued list requests. More fail with `control/busy`. */
const QUEUED_LISTS_MAX = 256

interface PendingRead {
  readonly atLeast: number
  readonly serve: () => void
  readonly reject: Responder
}

const UNCONFIRMED = errorReply('control/no-leader', 'no leader has confirmed the read')
const REVISION_AHEAD = errorReply(
  'control/store-mismatch',
  'this store has not reached a revision that the client has seen: it was recreated',
)
/** Timeout of a ReadIndex request, in election timeouts. */
const READ_INDEX_ELECTIONS_MAX = 4

export class Reads {
  readonly #member: Member
  /** Reads that wait for the next ReadIndex request. */
  readonly #waiting: PendingRead[] = []
  /** The reads of the ReadIndex request in flight. `index` is infinite until the leader has confirmed it. */
  #batch: { readonly readers: PendingRead[]; readonly sentMs: number; index: number } | undefined
  readonly #scans: Omit<PendingRead, 'atLeast'>[] = []
  /** The id of the latest ReadIndex request. */
  #id: number
  /** The store contains every write that had completed by this time. */
  #freshMs = Number.NEGATIVE_INFINITY

  constructor(member: Member) {
    this.#member = member
    // Start at a random id, because a reply to a previous run of this process may still be in flight.
    this.#id = member.random.bytes(6).reduce((id, byte) => id * 256 + byte, 0)
  }

  /** Calls `serve` as soon as the local state meets the read's consistency level, or else `reject`. */
  whenReadable(options: ReadOptions, serve: () => void, reject: Responder): void {
    if (this.#canServeLocally(options)) return serve()
    if (this.#member.raft.leader === NO_MEMBER) return reject(redirect(this.#member))
    if (this.#waiting.length >= PENDING_READS_MAX) return reject(BUSY)

    this.#waiting.push({ serve, reject, atLeast: options.atLeast ?? 0 })
    if (this.#batch === undefined) this.#member.wake()
  }

  /**
   * Queues a read that scans all keys. One runs per event loop iteration, so that a burst does not delay
   * heartbeats.
   */
  queueScan(serve: () => void, reject: Responder): void {
    if (this.#scans.length >= QUEUED_LISTS_MAX) return reject(BUSY)

    this.#scans.push({ serve, reject })
    if (this.#scans.length === 1) this.#scanSoon()
  }

  #scanSoon(): void {
    this.#member.afterPoll(() => {
      const scan = this.#scans.shift()
      if (this.#scans.length > 0) this.#scanSoon()
      if (this.#member.raft.isInstalling) scan?.reject(BUSY)
      else scan?.serve()
    })
  }

  /**
   * Checks whether a read may be served at once, without a ReadIndex request. The store must have reached the
   * revision `atLeast`, and the read must have one of these consistency levels:
   *
   * - `lease`, while this member leads and a quorum has promised to elect no other leader;
   * - `staleMs`, if the last confirmed ReadIndex request was sent less than that time ago;
   * - `any`.
   */
  #canServeLocally({ read, atLeast = 0 }: ReadOptions): boolean {
    const { raft, store, clock } = this.#member
    // Never serve locally while a snapshot from the leader is being stored (`isInstalling`). Nor do so before
    // the first entry is applied, because a member that has not joined yet would report every key as absent.
    if (raft.isInstalling || raft.log.applied === 0 || store.revision < atLeast) return false

    if (read === 'lease') {
      const index = leasedIndex(raft, clock.nowMs())
      return index !== undefined && index <= raft.log.applied
    }

    // Overestimate the elapsed time by `DRIFT`, the largest factor by which two clocks may disagree.
    if (typeof read === 'object') return (clock.nowMs() - this.#freshMs) * DRIFT < read.staleMs
    return read === 'any'
  }

  /** Records the index at which the leader has confirmed the request in flight. */
  confirmed({ id, index }: ReadPoint): void {
    if (id === this.#id && this.#batch !== undefined) this.#batch.index = index
  }

  /** Serves the batch in flight once its index is applied, and then sends a request for the waiting reads. */
  advance(): void {
    const { raft, clock } = this.#member
    const batch = this.#batch
    if (batch !== undefined) {
      if (raft.isInstalling || raft.log.applied < batch.index) return

      this.#batch = undefined
      this.#freshMs = batch.sentMs
      for (const { serve, reject, atLeast } of batch.readers) {
        if (atLeast > this.#member.store.revision) reject(REVISION_AHEAD)
        else serve()
      }
    }

    if (this.#waiting.length === 0) return
    this.#batch = {
      readers: this.#waiting.splice(0),
      sentMs: clock.nowMs(),
      index: Number.POSITIVE_INFINITY,
    }
    this.#member.step({ kind: 'read', id: ++this.#id })
  }

  /** Fails all reads if the request in flight has timed out. */
  expire(nowMs: number): void {
    if (this.#batch === undefined) return

    const timeoutMs = READ_INDEX_ELECTIONS_MAX * this.#member.settings.electionMs
    if (nowMs - this.#batch.sentMs > timeoutMs) this.abandon()
  }

  /** Fails all reads that wait for the leader's confirmation. */
  abandon(): void {
    const readers = [...(this.#batch?.readers ?? []), ...this.#waiting.splice(0)]
    this.#batch = undefined
    for (const { reject } of readers) reject(UNCONFIRMED)
  }
}
