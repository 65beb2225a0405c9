/** The state of one member, and the few moves that all parts of the machine share. */
import { Log } from './log.ts'
import { type MemberId, type Membership, NO_MEMBER } from './membership.ts'
import type { Body, Entry, HardState, Message, SnapshotMark } from './messages.ts'
import type { Progress, Window } from './progress.ts'

export interface RaftOptions extends Window {
  readonly id: MemberId
  /** A follower campaigns after one to two times as many silent ticks. */
  readonly electionTicks: number
  readonly heartbeatTicks: number
  readonly hasPreVote: boolean
  readonly checksQuorum: boolean
  /**
   * A lower bound on the duration of this member's `electionTicks - 1` ticks, by any member's clock. 0
   * disables lease reads.
   */
  readonly leaseMs: number
  readonly appendBytesMax: number
  readonly applyBytesMax: number
  /** Of a leader's own entries that are not applied yet. */
  readonly uncommittedBytesMax: number
  readonly waitingReadsMax: number
  /** `inline`: the driver stores each record of effects before it applies. `background`: it goes on meanwhile. */
  readonly storage: 'inline' | 'background'
  readonly removedLeader: 'stepsDown' | 'stays'
  /** The part that lets only one change of membership be under way. */
  readonly changesCheckedBy: 'machine' | 'driver'
}

export interface Leader {
  readonly kind: 'leader'
  /** Of every member, the leader too, by ascending id. */
  progress: Map<MemberId, Progress>
  /** No change of membership lies above this index. */
  changeIndex: number
  uncommittedBytes: number
  ticksSinceHeartbeat: number
  round: number
  reads: { readonly from: MemberId; readonly id: number; readonly round: number }[]
  successor: MemberId
  /** A `timeoutNow` may arrive at any later time, so it ends lease reads for the rest of the term. */
  hasSentTimeoutNow: boolean
}

export type Role =
  | { readonly kind: 'follower' }
  | { readonly kind: 'preCandidate' | 'candidate'; readonly votes: Map<MemberId, boolean> }
  | Leader

/** The read `id` may be answered from a state that has applied `index`. */
export interface ReadPoint {
  readonly id: number
  readonly index: number
}

export interface Raft {
  readonly options: RaftOptions
  term: number
  vote: MemberId
  leader: MemberId
  role: Role
  log: Log
  /** As of the last applied entry. */
  membership: Membership
  snapshot: SnapshotMark
  /** True from the arrival of a leader's snapshot until the driver has stored it. */
  isInstalling: boolean
  elapsedTicks: number
  /** Drawn at the first tick of a role. */
  timeoutTicks: number | undefined
  /** For so many more ticks a leader's lease may rest on this member. */
  loyalTicks: number
  /** As the driver was last told. */
  hardState: HardState
  out: { send: Message[]; afterSync: Message[]; reads: ReadPoint[]; install: SnapshotMark | undefined }
}

export interface Stored {
  readonly hardState: HardState
  readonly snapshot: SnapshotMark
  /** Those after the snapshot. */
  readonly entries: readonly Entry[]
}

/** A follower with the state that its disk holds. The state machine must be at the snapshot. */
export function createRaft(options: RaftOptions, { hardState, snapshot, entries }: Stored): Raft {
  const log = new Log(snapshot, entries)
  log.commitTo(hardState.commit)
  return {
    options,
    term: hardState.term,
    vote: hardState.vote,
    leader: NO_MEMBER,
    role: { kind: 'follower' },
    log,
    membership: snapshot.membership,
    snapshot,
    isInstalling: false,
    elapsedTicks: 0,
    timeoutTicks: undefined,
    // The last life may have answered a heartbeat a moment ago.
    loyalTicks: hardState.term > 0 ? options.electionTicks : 0,
    hardState: { ...hardState, commit: log.commit },
    out: { send: [], afterSync: [], reads: [], install: undefined },
  }
}

export function become(raft: Raft, role: Role, term = raft.term): void {
  if (term > raft.term) raft.vote = NO_MEMBER
  raft.term = term
  raft.role = role
  raft.leader = role.kind === 'leader' ? raft.options.id : NO_MEMBER
  raft.elapsedTicks = 0
  raft.timeoutTicks = undefined
}

/** Answers that vouch for the sender's disk. A member sends its own vote and its own `appended` to itself. */
const AFTER_SYNC: ReadonlySet<Body['kind']> = new Set(['voteReply', 'preVoteReply', 'appended', 'mismatch'])

export function send(raft: Raft, to: MemberId, body: Body, term = raft.term): void {
  raft.out[AFTER_SYNC.has(body.kind) ? 'afterSync' : 'send'].push({ from: raft.options.id, to, term, body })
}
