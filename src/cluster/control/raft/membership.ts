/**
 * Raft membership changes and quorum arithmetic (Raft thesis §4). A direct change adds or removes one voter.
 * A larger change goes through joint consensus, in which every decision needs a majority of both the old and
 * the new voters.
 */
import { countVotes, reachedByMajority } from '#base/lib/quorum.ts'

/** A positive integer. */
export type MemberId = number
export const NO_MEMBER: MemberId = 0

/** The members of a Raft cluster. Each list is sorted in ascending order. */
export interface Membership {
  readonly voters: readonly MemberId[]
  /** The old voters during joint consensus; otherwise empty. */
  readonly outgoing: readonly MemberId[]
  /** Learners receive the log but have no vote, unless they are still in `outgoing`. */
  readonly learners: readonly MemberId[]
  /** If true, the leader leaves joint consensus automatically. */
  readonly leavesByItself: boolean
}

export const NO_MEMBERS: Membership = { voters: [], outgoing: [], learners: [], leavesByItself: false }

export interface RoleAssignment {
  readonly id: MemberId
  readonly as: 'voter' | 'learner' | 'removed'
}

export interface MembershipChange {
  /**
   * `direct` changes at most one voter, without joint consensus. `through` enters joint consensus and leaves
   * it automatically. `enter` must be followed by a `leave`.
   */
  readonly transition: 'direct' | 'through' | 'enter' | 'leave'
  /** If a member is listed more than once, its last assignment wins. */
  readonly assignments: readonly RoleAssignment[]
}

export type MembershipChangeError = 'joint' | 'notJoint' | 'noOldVoter' | 'noVoter' | 'severalVoters'

/** Returns the membership after a change, or the reason why the change is unsafe. */
export function applyMembershipChange(
  before: Membership,
  { transition, assignments }: MembershipChange,
): Membership | MembershipChangeError {
  const isJoint = before.outgoing.length > 0
  if (transition === 'leave') return isJoint ? { ...before, outgoing: [], leavesByItself: false } : 'notJoint'
  if (isJoint) return 'joint'
  if (transition !== 'direct' && before.voters.length === 0) return 'noOldVoter'

  const allIds = ascending([...membersOf(before), ...assignments.map(({ id }) => id)])
  const roleAfter = (id: MemberId) =>
    assignments.findLast((assignment) => assignment.id === id)?.as ?? memberRoleOf(before, id)
  const voters = allIds.filter((id) => roleAfter(id) === 'voter')
  const learners = allIds.filter((id) => roleAfter(id) === 'learner')
  if (voters.length === 0) return 'noVoter'

  if (transition !== 'direct')
    return { voters, learners, outgoing: before.voters, leavesByItself: transition === 'through' }

  const changedVoters = allIds.filter((id) => voters.includes(id) !== before.voters.includes(id))
  return changedVoters.length > 1 ? 'severalVoters' : { ...before, voters, learners }
}

/** Returns the ids of all voters, outgoing voters and learners, in ascending order and without duplicates. */
export function membersOf({ voters, outgoing, learners }: Membership): MemberId[] {
  return ascending([...voters, ...outgoing, ...learners])
}

export function memberRoleOf({ voters, outgoing, learners }: Membership, id: MemberId): RoleAssignment['as'] {
  if (voters.includes(id) || outgoing.includes(id)) return 'voter'
  return learners.includes(id) ? 'learner' : 'removed'
}

type Voters = Pick<Membership, 'voters' | 'outgoing'>

/** Returns the highest value that a quorum has reached, such as an index, a heartbeat round or a time. */
export function reachedByQuorum({ voters, outgoing }: Voters, reached: (id: MemberId) => number): number {
  return Math.min(reachedByMajority(voters, reached), reachedByMajority(outgoing, reached))
}

/**
 * Counts the votes of an election. It is lost once it could not be won even if all outstanding votes were
 * granted.
 */
export function tally(
  { voters, outgoing }: Voters,
  votes: ReadonlyMap<MemberId, boolean>,
): 'won' | 'lost' | 'open' {
  const wins = (assumedVote: boolean): boolean =>
    [voters, outgoing].every((group) => {
      const vote = countVotes(new Set(group), new Map(group.map((id) => [id, votes.get(id) ?? assumedVote])))
      return group.length === 0 || (vote.kind === 'decided' && vote.claim)
    })

  if (wins(false)) return 'won'
  return wins(true) ? 'open' : 'lost'
}

function ascending(ids: readonly MemberId[]): MemberId[] {
  return [...new Set(ids)].filter((id) => id !== NO_MEMBER).sort((a, b) => a - b)
}
