/** Leader election (Raft paper §5.2, §5.4.1) with PreVote (thesis §9.6). */
import { type MemberId, membersOf, NO_MEMBER, memberRoleOf, tally } from './membership.ts'
import type { BodyOf, Message } from './messages.ts'
import { becomeLeader } from './replication.ts'
import { become, type Raft, send } from './state.ts'

type VoteRequest = BodyOf<'vote' | 'preVote'>

/**
 * Starts an election if this member may become the leader: it is a voter, and is not installing a snapshot.
 * After a timeout, it begins with a pre-vote.
 */
export function campaign(raft: Raft, cause: 'timeout' | 'transfer'): void {
  const { log, options } = raft
  if (raft.role.kind === 'leader' || raft.isInstalling) return
  if (memberRoleOf(raft.membership, options.id) !== 'voter') return

  // Do not campaign while a committed membership change is unapplied. This member's membership could then be
  // two changes old, and its quorums might not overlap those of the newest one.
  if (log.between(log.applied, log.commit).some(({ change }) => change !== undefined)) return

  requestVotes(raft, cause === 'timeout' && options.hasPreVote ? 'preVote' : 'vote', cause)
}

function requestVotes(raft: Raft, kind: VoteRequest['kind'], cause: 'timeout' | 'transfer'): void {
  const { log, options, membership } = raft
  const term = raft.term + 1
  if (kind === 'preVote') {
    become(raft, { kind: 'preCandidate', votes: new Map() })
  } else {
    become(raft, { kind: 'candidate', votes: new Map() }, term)
    raft.vote = options.id
  }

  const request = { kind, last: log.idAt(log.lastIndex), isTransfer: cause === 'transfer' }
  for (const id of membersOf({ ...membership, learners: [] })) {
    if (id === options.id) reply(raft, id, request, term)
    else send(raft, id, request, term)
  }
}

/**
 * Handles a vote or pre-vote request. Learners vote too, because a learner may not have seen its own
 * promotion yet.
 */
export function onVoteRequest(raft: Raft, { from, term }: Message, request: VoteRequest): void {
  if (term < raft.term) {
    if (request.kind === 'preVote') reply(raft, from, request, undefined)
    return
  }
  if (!request.isTransfer && isInLeaderLease(raft, term)) return
  if (request.kind === 'vote' && term > raft.term) become(raft, { kind: 'follower' }, term)

  // Grant at most one vote in a term, and only to a candidate whose log is at least as up to date as this
  // one.
  const canVote =
    term > raft.term || raft.vote === from || (raft.vote === NO_MEMBER && raft.leader === NO_MEMBER)
  const own = raft.log.idAt(raft.log.lastIndex)
  const isUpToDate = (request.last.term - own.term || request.last.index - own.index) >= 0
  if (!canVote || !isUpToDate) return reply(raft, from, request, undefined)

  reply(raft, from, request, term)
  if (request.kind === 'preVote') return
  raft.vote = from
  raft.elapsedTicks = 0
}

/**
 * Checks whether this member must ignore a candidate for `requestedTerm`, because a leader has contacted it
 * recently (thesis §4.2.3, §6.4.1). This holds in two cases:
 *
 * - Lease reads are enabled, and the promise in this member's last heartbeat reply, to elect no other leader,
 *   still runs.
 * - CheckQuorum is enabled, the candidate would start a new term, and the leader was heard within an election
 *   timeout.
 */
function isInLeaderLease(
  { options, leader, elapsedTicks, leaseTicks, term }: Raft,
  requestedTerm: number,
): boolean {
  if (options.leaseMs > 0 && leaseTicks > 0) return true
  return (
    options.checksQuorum &&
    requestedTerm > term &&
    leader !== NO_MEMBER &&
    elapsedTicks < options.electionTicks
  )
}

/**
 * Replies to a vote or pre-vote request. It grants the vote in `grantedTerm`, or rejects it if that is
 * undefined.
 */
function reply(raft: Raft, to: MemberId, { kind, last }: VoteRequest, grantedTerm: number | undefined): void {
  const committed = raft.log.idAt(raft.log.commit)
  send(raft, to, { kind: `${kind}Reply`, isGranted: grantedTerm !== undefined, last, committed }, grantedTerm)
}

/**
 * Counts a vote or pre-vote. A won pre-vote starts the election, and a won election makes this member the
 * leader.
 */
export function onVoteReply(
  raft: Raft,
  { from, term }: Message,
  body: BodyOf<'voteReply' | 'preVoteReply'>,
): void {
  const { role, log } = raft
  if (role.kind !== 'candidate' && role.kind !== 'preCandidate') return

  // Ignore replies that belong to another phase or an earlier pre-vote.
  const isPreVote = role.kind === 'preCandidate'
  if (isPreVote !== (body.kind === 'preVoteReply')) return
  if (isPreVote && body.isGranted && term !== raft.term + 1) return

  // Ignore a reply to a request whose last entry this log lacks. Vote requests are sent before the log is
  // synced to disk, so this member may have campaigned in the same term before a restart, with entries that
  // it then lost.
  if (!log.has(body.last)) return

  role.votes.set(from, body.isGranted)
  const outcome = tally(raft.membership, role.votes)
  if (outcome === 'lost') become(raft, { kind: 'follower' })

  // Wait for the candidate's own vote even if it has a majority, because that vote proves that its term is
  // durable.
  if (outcome !== 'won' || !role.votes.has(raft.options.id)) return
  if (isPreVote) requestVotes(raft, 'vote', 'timeout')
  else becomeLeader(raft)
}

/**
 * Commits membership changes that a rejected vote reveals as committed. A removed leader may have the longest
 * log and be the only member that has seen its removal commit. It rejects every vote and never campaigns, so
 * candidates must learn of the change from its rejections.
 */
export function learnFromRejection(raft: Raft, { committed }: BodyOf<'voteReply' | 'preVoteReply'>): void {
  const { log } = raft
  if (raft.leader !== NO_MEMBER || !log.has(committed)) return
  if (log.between(log.commit, committed.index).every(({ change }) => change === undefined)) return

  log.commitTo(committed.index)
  become(raft, { kind: 'follower' })
}
