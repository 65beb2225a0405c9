/**
 * The state and options of one Raft member, with the helpers for changing role and sending messages.
 *
 * The *driver* is the code that runs the state machine, and executes its *effects*: it sends messages, and
 * stores and applies entries. A leader's *lease* is a quorum's promise to elect no other leader for a time,
 * during which the leader serves reads without a round trip.
 */
import { Log } from './log.ts'
import { type MemberId, type Membership, NO_MEMBER } from './membership.ts'
import type { Body, Entry, HardState, Message, SnapshotMetadata } from './messages.ts'
import type { Progress, Window } from './progress.ts'

export interface RaftOptions extends Window {
  readonly id: MemberId
  /** A follower campaigns after one to two times this many ticks without contact from a leader. */
  readonly electionTicks: number
  readonly heartbeatTicks: number
  readonly hasPreVote: boolean
  readonly checksQuorum: boolean
  /**
   * How long this member's promise to a leader lasts, from the sending of a heartbeat. It must not exceed the
   * time that `electionTicks - 1` of this member's ticks take, by any member's clock. 0 disables lease reads.
   */
  readonly leaseMs: number
  readonly appendBytesMax: number
  readonly applyBytesMax: number
  /** Limit on the size of a leader's own entries that are not applied yet. */
  readonly uncommittedBytesMax: number
  readonly waitingReadsMax: number
  /**
   * `inline`: the driver persists each batch of effects before applying. `background`: it continues while the
   * write is in progress.
   */
  readonly storage: 'inline' | 'background'
  /** What a leader does when a membership change takes its vote. */
  readonly removedLeader: 'stepsDown' | 'stays'
  /** Whether this state machine or its driver ensures that only one membership change is in progress. */
  readonly changesCheckedBy: 'machine' | 'driver'
}

export interface Leader {
  readonly kind: 'leader'
  /** Progress of every member including the leader, by ascending id. */
  progress: Map<MemberId, Progress>
  /** The log has no membership change above this index. */
  changeIndex: number
  uncommittedBytes: number
  ticksSinceHeartbeat: number
  /** The number of the latest heartbeat round. */
  round: number
  /** Reads that wait for a quorum to acknowledge their heartbeat round. */
  reads: { readonly from: MemberId; readonly id: number; readonly round: number }[]
  /** The target of a leadership transfer, or `NO_MEMBER` if none is in progress. */
  successor: MemberId
  /**
   * True once a `timeoutNow` has been sent. It may arrive at any later time and start an election, so the
   * leader serves no lease reads for the rest of the term.
   */
  hasSentTimeoutNow: boolean
}

export type Role =
  | { readonly kind: 'follower' }
  | { readonly kind: 'preCandidate' | 'candidate'; readonly votes: Map<MemberId, boolean> }
  | Leader

/** A confirmed read: the read `id` may be served from a state that has applied `index`. */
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
  /** The membership as of the last applied entry. */
  membership: Membership
  snapshot: SnapshotMetadata
  /** True from the arrival of a leader's snapshot until the driver has stored it. */
  isInstalling: boolean

  elapsedTicks: number
  /** Randomized election timeout, drawn at the first tick in each role. */
  timeoutTicks: number | undefined
  /** Number of remaining ticks during which a leader's lease may depend on this member. */
  leaseTicks: number

  /** The term, vote and commit index that were last handed to the driver for storing. */
  hardState: HardState
  /** The output that has accumulated since the last `takeEffects`. */
  out: { send: Message[]; afterSync: Message[]; reads: ReadPoint[]; install: SnapshotMetadata | undefined }
}

export interface PersistedState {
  readonly hardState: HardState
  readonly snapshot: SnapshotMetadata
  /** The entries after the snapshot. */
  readonly entries: readonly Entry[]
}

/**
 * Creates a Raft member in the follower role from its persisted state. The application's state machine must
 * be at the snapshot.
 */
export function createRaft(options: RaftOptions, { hardState, snapshot, entries }: PersistedState): Raft {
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
    // Honour a possible lease after a restart, because this member may have acknowledged a heartbeat a moment
    // ago.
    leaseTicks: hardState.term > 0 ? options.electionTicks : 0,
    hardState: { ...hardState, commit: log.commit },
    out: { send: [], afterSync: [], reads: [], install: undefined },
  }
}

/** Switches to a role, optionally in a higher term, and restarts the election timer. */
export function become(raft: Raft, role: Role, term = raft.term): void {
  if (term > raft.term) raft.vote = NO_MEMBER
  raft.term = term
  raft.role = role
  raft.leader = role.kind === 'leader' ? raft.options.id : NO_MEMBER
  raft.elapsedTicks = 0
  raft.timeoutTicks = undefined
}

/**
 * Replies that may be sent only once the sender's state is durable. A member also sends its own vote and its
 * own `appended` to itself.
 */
const AFTER_SYNC: ReadonlySet<Body['kind']> = new Set(['voteReply', 'preVoteReply', 'appended', 'mismatch'])

/** Queues a message for the driver to send. */
export function send(raft: Raft, to: MemberId, body: Body, term = raft.term): void {
  const queue = AFTER_SYNC.has(body.kind) ? raft.out.afterSync : raft.out.send
  queue.push({ from: raft.options.id, to, term, body })
}
