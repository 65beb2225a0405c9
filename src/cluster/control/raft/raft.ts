/**
 * Raft as a pure state machine, after Ongaro and Ousterhout, "In Search of an Understandable Consensus
 * Algorithm" (the paper), and Ongaro, "Consensus: Bridging Theory and Practice" (the thesis).
 *
 * A *driver* runs the machine and does its I/O. It creates a member with `createRaft`, calls `step` and
 * `propose` any number of times, and then executes the effects returned by `takeEffects`: messages to send,
 * and entries to store and apply. All members apply the same entries in the same order.
 */
import { onStored, type StoredEvent } from './effects.ts'
import { campaign, learnFromRejection, onVoteReply, onVoteRequest } from './leader-election.ts'
import { onLeaderMessage } from './follower.ts'
import { type MemberId, NO_MEMBER, reachedByQuorum, memberRoleOf } from './membership.ts'
import type { Message, SnapshotMetadata } from './messages.ts'
import { restartFlow } from './progress.ts'
import { leaveJointIfDue, onApplied } from './proposals.ts'
import { beginRead, sendHeartbeats } from './reads.ts'
import { onFollowerReply, transfer } from './replication.ts'
import { become, type Leader, type Raft, send } from './state.ts'

export type RaftEvent =
  /** One tick of the logical clock. `chance` is uniform in [0, 1), and randomizes the election timeout. */
  | { readonly kind: 'tick'; readonly chance: number }
  | { readonly kind: 'received'; readonly message: Message }
  | StoredEvent
  | { readonly kind: 'applied'; readonly index: number }
  /** Starts a linearizable read. `id` must be unique, even across restarts of this member. */
  | { readonly kind: 'read'; readonly id: number }
  /** The driver has made a durable snapshot, so the log may be compacted up to `dropUpTo`. */
  | { readonly kind: 'snapshotted'; readonly mark: SnapshotMetadata; readonly dropUpTo: number }
  | { readonly kind: 'transfer' | 'unreachable' | 'snapshotFailed'; readonly member: MemberId }
  /**
   * Events for a driver that has detected the leader's failure by other means. Both are ignored if the leader
   * may still be serving reads on this member's promise to elect no other leader (its lease).
   */
  | { readonly kind: 'campaign' | 'forgetLeader' }

/**
 * Advances the state machine by one event. The driver collects the output with `takeEffects`.
 *
 * @param nowMs the current time on the member's monotonic clock
 */
export function step(raft: Raft, event: RaftEvent, nowMs: number): void {
  const { role, options } = raft
  switch (event.kind) {
    case 'tick':
      raft.elapsedTicks++
      raft.leaseTicks = Math.max(0, raft.leaseTicks - 1)
      if (role.kind === 'leader') return tickLeader(raft, role, nowMs)
      return tickElection(raft, event.chance)
    case 'received':
      return receive(raft, event.message, nowMs)
    case 'stored':
      return onStored(raft, event)
    case 'applied':
      return onApplied(raft, event.index)
    case 'read':
      if (role.kind === 'leader') beginRead(raft, { from: options.id, id: event.id }, nowMs)
      else if (raft.leader !== NO_MEMBER) send(raft, raft.leader, { kind: 'readIndex', id: event.id })
      return
    case 'snapshotted':
      if (event.mark.index > raft.snapshot.index) raft.snapshot = event.mark
      return raft.log.dropUpTo(Math.min(event.dropUpTo, event.mark.index))
    case 'transfer':
      if (role.kind === 'leader' && memberRoleOf(raft.membership, event.member) === 'voter')
        transfer(raft, role, event.member)
      return
    case 'unreachable':
    case 'snapshotFailed': {
      // If the member was being sent what has failed (a stream of entries, or a snapshot), go back to
      // probing, which sends one append at a time until the logs match.
      const progress = role.kind === 'leader' ? role.progress.get(event.member) : undefined
      const failedFlow = event.kind === 'unreachable' ? 'streaming' : 'snapshot'
      if (progress?.flow.kind === failedFlow) restartFlow(progress, { kind: 'probing' })
      return
    }
    case 'campaign':
      if (options.leaseMs === 0 || raft.leaseTicks === 0) campaign(raft, 'timeout')
      return
    case 'forgetLeader':
      if (role.kind === 'follower' && options.leaseMs === 0) raft.leader = NO_MEMBER
  }
}

function tickElection(raft: Raft, chance: number): void {
  raft.timeoutTicks ??= Math.floor(raft.options.electionTicks * (1 + chance))
  if (raft.elapsedTicks < raft.timeoutTicks) return

  // Forget the leader here, because a non-voter never campaigns, and would otherwise report a dead leader
  // forever.
  if (raft.options.checksQuorum) raft.leader = NO_MEMBER
  campaign(raft, 'timeout')
}

function tickLeader(raft: Raft, leader: Leader, nowMs: number): void {
  const { options } = raft

  // Once per election timeout, abort an unfinished leadership transfer and check the quorum.
  if (raft.elapsedTicks >= options.electionTicks) {
    raft.elapsedTicks = 0
    leader.successor = NO_MEMBER

    if (options.checksQuorum) {
      // Thesis §6.2: a partitioned leader steps down, so that its clients move on.
      const activeQuorum = reachedByQuorum(raft.membership, (id) =>
        leader.progress.get(id)?.isActive ? 1 : 0,
      )
      if (activeQuorum === 0) return become(raft, { kind: 'follower' })
      for (const [id, progress] of leader.progress) progress.isActive = id === options.id
    }

    // Propose the end of a joint membership, in which both the old and the new voters must agree, if it is
    // due.
    leaveJointIfDue(raft)
  }

  if (++leader.ticksSinceHeartbeat >= options.heartbeatTicks)
    sendHeartbeats(raft, leader, { sentMs: nowMs, cause: 'tick' })
}

function receive(raft: Raft, message: Message, nowMs: number): void {
  const { from, term, body } = message
  if (body.kind === 'vote' || body.kind === 'preVote') return onVoteRequest(raft, message, body)

  // A rejected vote tells what its sender has committed, which may include a membership change that this
  // member does not know to be committed. Use that whatever the term, because the sender's term may be stale.
  if ('isGranted' in body && !body.isGranted) learnFromRejection(raft, body)
  if (term < raft.term) return replyWithNewerTerm(raft, message)

  // Adopt a higher term, except from a granted pre-vote, which carries a term that has not started yet.
  const isPreVoteTerm = body.kind === 'preVoteReply' && body.isGranted
  if (term > raft.term && !isPreVoteTerm) become(raft, { kind: 'follower' }, term)

  switch (body.kind) {
    case 'voteReply':
    case 'preVoteReply':
      return onVoteReply(raft, message, body)
    case 'append':
    case 'heartbeat':
    case 'snapshot':
      return onLeaderMessage(raft, from, body)
    case 'appended':
    case 'mismatch':
    case 'heartbeatReply':
      return onFollowerReply(raft, from, body)
    case 'timeoutNow':
      if (raft.role.kind === 'follower') campaign(raft, 'transfer')
      return
    case 'readIndex':
      return beginRead(raft, { from, id: body.id }, nowMs)
    case 'readIndexReply':
      raft.out.reads.push({ id: body.id, index: body.index })
  }
}

/**
 * Sends the current term to a stale leader, which makes it step down. With PreVote or CheckQuorum, vote
 * requests do not propagate terms, so a member with a higher term could not rejoin without this reply.
 */
function replyWithNewerTerm(raft: Raft, { from, body }: Message): void {
  const isFromLeader = body.kind === 'append' || body.kind === 'heartbeat'
  if (isFromLeader && (raft.options.checksQuorum || raft.options.hasPreVote))
    send(raft, from, { kind: 'appended', index: 0 })
}
