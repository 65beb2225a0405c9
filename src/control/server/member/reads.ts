/**
 * Decides when a member's local state is fresh enough to serve a read. All waiting reads share one ReadIndex
 * request to the leader. A read that arrives after that request was sent waits for the next one.
 */
import { type Reading, refusal } from '#control/client/requests.ts'
import { NO_MEMBER } from '#control/raft/membership.ts'
import { leasedIndex } from '#control/raft/reads.ts'
import type { ReadPoint } from '#control/raft/state.ts'
import { PENDING_READS_MAX } from '#control/server/limits.ts'
import { DRIFT } from '#control/server/settings.ts'
import { type Answer, BUSY, type Member, redirect } from './member.ts'

/** Queued list requests; more fail with `control/busy`. */
const QUEUED_LISTS_MAX = 256

interface Reader {
  readonly atLeast: number
  readonly serve: () => void
  readonly refuse: Answer
}

const UNCONFIRMED = refusal('control/no-leader', 'no leader has confirmed the read')
const FROM_THE_FUTURE = refusal(
  'control/store-mismatch',
  'this store has not reached a revision that the client has seen: it was recreated',
)
const QUESTION_ELECTIONS_MAX = 4

export class Reads {
  readonly #member: Member
  readonly #waiting: Reader[] = []
  #question: { readonly readers: Reader[]; readonly askedMs: number; index: number } | undefined
  readonly #scans: Omit<Reader, 'atLeast'>[] = []
  #id: number
  /** The store contains every write that had completed by this time. */
  #freshMs = Number.NEGATIVE_INFINITY

  constructor(member: Member) {
    this.#member = member
    // Start at a random id, because a reply to a previous run of this process may still be in flight.
    this.#id = member.random.bytes(6).reduce((id, byte) => id * 256 + byte, 0)
  }

  when(reading: Reading, serve: () => void, refuse: Answer): void {
    if (this.#isKnown(reading)) return serve()
    if (this.#member.raft.leader === NO_MEMBER) return refuse(redirect(this.#member))
    if (this.#waiting.length >= PENDING_READS_MAX) return refuse(BUSY)
    this.#waiting.push({ serve, refuse, atLeast: reading.atLeast ?? 0 })
    if (this.#question === undefined) this.#member.wake()
  }

  /**
   * Queues a read that scans all keys. One runs per event loop iteration, so that a burst does not delay
   * heartbeats.
   */
  inTurn(serve: () => void, refuse: Answer): void {
    if (this.#scans.length >= QUEUED_LISTS_MAX) return refuse(BUSY)
    if (this.#scans.push({ serve, refuse }) === 1) this.#scanSoon()
  }

  #scanSoon(): void {
    this.#member.afterTurn(() => {
      const scan = this.#scans.shift()
      if (this.#scans.length > 0) this.#scanSoon()
      if (this.#member.raft.isInstalling) scan?.refuse(BUSY)
      else scan?.serve()
    })
  }

  #isKnown({ read, atLeast = 0 }: Reading): boolean {
    const { raft, store, clock } = this.#member
    // A member that has not joined yet would report every key as absent.
    if (raft.isInstalling || raft.log.applied === 0 || store.revision < atLeast) return false
    if (read === 'lease')
      return (leasedIndex(raft, clock.nowMs()) ?? Number.POSITIVE_INFINITY) <= raft.log.applied
    if (typeof read === 'object') return (clock.nowMs() - this.#freshMs) * DRIFT < read.staleMs
    return read === 'any'
  }

  confirmed({ id, index }: ReadPoint): void {
    if (id === this.#id && this.#question !== undefined) this.#question.index = index
  }

  advance(): void {
    const { raft, clock } = this.#member
    const question = this.#question
    if (question !== undefined) {
      if (raft.isInstalling || raft.log.applied < question.index) return
      this.#question = undefined
      this.#freshMs = question.askedMs
      for (const { serve, refuse, atLeast } of question.readers) {
        if (atLeast > this.#member.store.revision) refuse(FROM_THE_FUTURE)
        else serve()
      }
    }
    if (this.#waiting.length === 0) return
    this.#question = {
      readers: this.#waiting.splice(0),
      askedMs: clock.nowMs(),
      index: Number.POSITIVE_INFINITY,
    }
    this.#member.step({ kind: 'read', id: ++this.#id })
  }

  expire(nowMs: number): void {
    if (
      nowMs - (this.#question?.askedMs ?? nowMs) >
      QUESTION_ELECTIONS_MAX * this.#member.settings.electionMs
    )
      this.abandon()
  }

  abandon(): void {
    const readers = [...(this.#question?.readers ?? []), ...this.#waiting.splice(0)]
    this.#question = undefined
    for (const { refuse } of readers) refuse(UNCONFIRMED)
  }
}
