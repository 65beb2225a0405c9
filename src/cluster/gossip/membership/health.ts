/**
 * Derives the health of each member from the membership table, which has a row with the *facts* that each
 * member has gossiped about itself. One such fact lists a member's *votes*: the members that it cannot reach.
 *
 * A member is failing if enough distinct members have voted against it, or if it has published nothing for
 * too long. The result is never final: a newer fact from the member voids the votes.
 */
import { gossipLimits } from '#cluster/gossip/limits.ts'
import type { Row } from './table.ts'

/**
 * How long a failure vote counts. It equals the member timeout, so by the time the votes against a dead
 * member expire, its silence alone marks it as failing.
 */
export const VOTE_WINDOW_MS = gossipLimits.memberTimeoutMs.value
/**
 * How much newer than a vote a member's fact must be to void it. The margin keeps a flapping member marked as
 * failing.
 */
const FLAP_GUARD_MS = 3_000
/**
 * Minimum number of votes that mark a member as failing, so that one faulty reporter cannot, even in a small
 * cluster.
 */
export const VOTES_MIN = 2

export interface KnownMember extends Row {
  readonly health: 'alive' | 'failing' | 'left'
  /** The addresses of the members whose votes against this one currently count. */
  readonly reporters: ReadonlySet<string>
}

/**
 * Returns all members with their health, sorted by name. A member that has restarted at another address is
 * listed once.
 *
 * @param votesWanted the number of votes that mark a member as failing. A small cluster needs fewer.
 */
export function assessHealth(
  rows: ReadonlyMap<string, Row>,
  votesWanted: number,
  nowMs: number,
): KnownMember[] {
  const all = [...rows.values()].sort((a, b) => a.startedMs - b.startedMs)
  const isSilent = ({ lastSeenMs }: Row): boolean => nowMs - lastSeenMs > VOTE_WINDOW_MS

  // In a small cluster, require no more votes than there are other members to cast them.
  const present = all.filter((row) => !row.record.hasLeft && !isSilent(row)).length
  const votesNeeded = Math.max(VOTES_MIN, Math.min(votesWanted, present - 1))
  const against = reportersIn(rows, nowMs)
  const assess = (row: Row): KnownMember => {
    const reporters = against.get(row.owner) ?? new Set()
    if (row.record.hasLeft) return { ...row, reporters, health: 'left' }

    const isFailing = reporters.size >= votesNeeded || isSilent(row)
    return { ...row, reporters, health: isFailing ? 'failing' : 'alive' }
  }

  // A row is replaced if the same member has started at another address since the row's last fact.
  const newest = new Map(all.map((row) => [identityOf(row), row]))
  const isReplaced = (row: Row): boolean => {
    const { owner, startedMs, record } = newest.get(identityOf(row)) ?? row
    // Ignore a successor that left while it was still starting, as a second process started by accident does.
    const hasAbortedStart = record.hasLeft && record.isStarting
    return owner !== row.owner && row.lastSeenMs < startedMs && !hasAbortedStart
  }

  return all
    .map(assess)
    .filter((member) => member.health === 'alive' || !isReplaced(member))
    .sort((a, b) => (`${a.record.name} ${a.owner}` < `${b.record.name} ${b.owner}` ? -1 : 1))
}

/**
 * Returns true if a member is not expected back. That is so if it has left. It is also so for a failing
 * on-demand replica, which an autoscaler may kill at any time, provided that the cluster has replicas that
 * keep the state.
 */
export function isGone({ health, record }: KnownMember, all: readonly KnownMember[]): boolean {
  if (health !== 'failing' || !record.isOnDemand) return health === 'left'
  return all.some((other) => other.record.role === 'replica' && !other.record.isOnDemand)
}

/**
 * Finds another replica or master with this member's name. A killed predecessor still counts as alive for a
 * while, so a duplicate must have published a fact since this member started.
 */
export function findDuplicate(own: Row, alive: readonly KnownMember[]): KnownMember | undefined {
  const { role, name } = own.record
  if (role !== 'replica' && role !== 'master') return undefined

  return alive.find(
    ({ record, lastSeenMs }) =>
      record.role === role && record.name === name && lastSeenMs > own.startedMs + FLAP_GUARD_MS,
  )
}

/** Maps the address of each member that has valid votes against it to the addresses of the voters. */
function reportersIn(rows: ReadonlyMap<string, Row>, nowMs: number): Map<string, Set<string>> {
  const reporters = new Map<string, Set<string>>()
  for (const { owner, votes } of rows.values()) {
    for (const { against, incarnation, votedMs } of votes) {
      // Skip a vote if its target has restarted since (it has another incarnation), if it has expired, or if
      // a newer fact of its target has voided it.
      const target = rows.get(against)
      if (target?.incarnation !== incarnation || nowMs - votedMs > VOTE_WINDOW_MS) continue
      if (target.lastSeenMs >= votedMs + FLAP_GUARD_MS) continue

      const voters = reporters.get(against) ?? new Set<string>()
      voters.add(owner)
      reporters.set(against, voters)
    }
  }
  return reporters
}

/**
 * Identifies a member across restarts. The address is excluded, because a pod keeps its name but gets a new
 * address at each start.
 */
function identityOf({ record }: Row): string {
  return `${record.role} ${record.name}`
}
