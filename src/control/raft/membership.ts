/**
 * Who votes, and how that changes (thesis §4). A direct change adds or removes one voter. A larger change
 * passes through a joint membership, in which each decision needs a majority of the old and of the new voters.
 */
import { countVotes, reachedByMajority } from '#lib/quorum.ts'

/** A whole number from 1 on. */
export type MemberId = number
export const NO_MEMBER: MemberId = 0

/** Each list ascends. */
export interface Membership {
  readonly voters: readonly MemberId[]
  /** The old voters of a joint membership; else empty. */
  readonly outgoing: readonly MemberId[]
  /** They get the log and have no vote, unless they are still in `outgoing`. */
  readonly learners: readonly MemberId[]
  /** The leader ends this joint membership without being asked. */
  readonly leavesByItself: boolean
}

export const NO_MEMBERS: Membership = { voters: [], outgoing: [], learners: [], leavesByItself: false }

export interface Seat {
  readonly id: MemberId
  readonly as: 'voter' | 'learner' | 'removed'
}

export interface MembershipChange {
  /** `through` enters a joint membership that ends by itself. After `enter` a `leave` must follow. */
  readonly way: 'direct' | 'through' | 'enter' | 'leave'
  /** The last seat of a member counts. */
  readonly seats: readonly Seat[]
}

export type ChangeRefusal = 'joint' | 'notJoint' | 'noOldVoter' | 'noVoter' | 'severalVoters'

/** The membership after a change, or the reason why the change is not safe. */
export function changed(before: Membership, { way, seats }: MembershipChange): Membership | ChangeRefusal {
  const isJoint = before.outgoing.length > 0
  if (way === 'leave') return isJoint ? { ...before, outgoing: [], leavesByItself: false } : 'notJoint'
  if (isJoint) return 'joint'
  if (way !== 'direct' && before.voters.length === 0) return 'noOldVoter'
  const everybody = ascending([...membersOf(before), ...seats.map(({ id }) => id)])
  const seatAfter = (id: MemberId) => seats.findLast((seat) => seat.id === id)?.as ?? seatOf(before, id)
  const voters = everybody.filter((id) => seatAfter(id) === 'voter')
  const learners = everybody.filter((id) => seatAfter(id) === 'learner')
  if (voters.length === 0) return 'noVoter'
  if (way !== 'direct')
    return { voters, learners, outgoing: before.voters, leavesByItself: way === 'through' }
  const moved = everybody.filter((id) => voters.includes(id) !== before.voters.includes(id))
  return moved.length > 1 ? 'severalVoters' : { ...before, voters, learners }
}

export function membersOf({ voters, outgoing, learners }: Membership): MemberId[] {
  return ascending([...voters, ...outgoing, ...learners])
}

export function seatOf({ voters, outgoing, learners }: Membership, id: MemberId): Seat['as'] {
  if (voters.includes(id) || outgoing.includes(id)) return 'voter'
  return learners.includes(id) ? 'learner' : 'removed'
}

type Voters = Pick<Membership, 'voters' | 'outgoing'>

/** The highest value that a quorum has reached: an index, a round of heartbeats or a time. */
export function reachedByQuorum({ voters, outgoing }: Voters, reached: (id: MemberId) => number): number {
  return Math.min(reachedByMajority(voters, reached), reachedByMajority(outgoing, reached))
}

/** An election is lost when even the yes of all silent voters would not win it. */
export function tally(
  { voters, outgoing }: Voters,
  votes: ReadonlyMap<MemberId, boolean>,
): 'won' | 'lost' | 'open' {
  const wins = (silent: boolean): boolean =>
    [voters, outgoing].every((half) => {
      const vote = countVotes(new Set(half), new Map(half.map((id) => [id, votes.get(id) ?? silent])))
      return half.length === 0 || (vote.kind === 'decided' && vote.claim)
    })
  if (wins(false)) return 'won'
  return wins(true) ? 'open' : 'lost'
}

function ascending(ids: readonly MemberId[]): MemberId[] {
  return [...new Set(ids)].filter((id) => id !== NO_MEMBER).sort((a, b) => a - b)
}
