/**
 * Derives the health of each member from the membership table.
 *
 * A member is failing if enough distinct members have voted that they cannot reach it, or if it has published
 * nothing for too long. The result is never final: a newer fact from the member voids the votes.
 */
import { gossipLimits } from '#cluster/gossip/limits.ts'
import type { Row } from './table.ts'

/** By the time the votes against a dead member expire, its silence alone marks it as failing. */
export const VOTE_WINDOW_MS = gossipLimits.memberTimeoutMs.value
/**
 * A fact voids a vote only if it is at least this much newer, so a flapping member stays marked as failing.
 */
const FLAP_GUARD_MS = 3_000
/** A single faulty reporter cannot mark a member as failing, however small the cluster is. */
export const VOTES_MIN = 2

export interface KnownMember extends Row {
  readonly health: 'alive' | 'failing' | 'left'
  readonly reporters: ReadonlySet<string>
}

/**
 * Returns all members with their health, sorted by name. A member that has restarted at another address is
 * listed once.
 */
export function assessHealth(
  rows: ReadonlyMap<string, Row>,
  votesWanted: number,
  nowMs: number,
): KnownMember[] {
  const all = [...rows.values()].sort((a, b) => a.startedMs - b.startedMs)
  const isSilent = ({ lastSeenMs }: Row): boolean => nowMs - lastSeenMs > VOTE_WINDOW_MS
  const present = all.filter((row) => !row.record.hasLeft && !isSilent(row)).length
  const needed = Math.max(VOTES_MIN, Math.min(votesWanted, present - 1))
  const against = reportersIn(rows, nowMs)
  const newest = new Map(all.map((row) => [identityOf(row), row]))
  const isReplaced = (row: Row): boolean => {
    const { owner, startedMs, record } = newest.get(identityOf(row)) ?? row
    // An accidental second process leaves immediately, and must not replace the first one.
    return owner !== row.owner && row.lastSeenMs < startedMs && !(record.hasLeft && record.isStarting)
  }
  return all
    .map((row): KnownMember => {
      const reporters = against.get(row.owner) ?? new Set()
      const isFailing = reporters.size >= needed || isSilent(row)
      return { ...row, reporters, health: row.record.hasLeft ? 'left' : isFailing ? 'failing' : 'alive' }
    })
    .filter((one) => one.health === 'alive' || !isReplaced(one))
    .sort((a, b) => (`${a.record.name} ${a.owner}` < `${b.record.name} ${b.owner}` ? -1 : 1))
}

/**
 * Returns true if a member is not expected back: it has left, or it is a failing on-demand replica beside replicas
 * that keep the state. An autoscaler may kill those at any time.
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

function reportersIn(rows: ReadonlyMap<string, Row>, nowMs: number): Map<string, Set<string>> {
  const reporters = new Map<string, Set<string>>()
  for (const { owner, votes } of rows.values())
    for (const { against, incarnation, votedMs } of votes) {
      const target = rows.get(against)
      if (target?.incarnation !== incarnation || nowMs - votedMs > VOTE_WINDOW_MS) continue
      if (target.lastSeenMs < votedMs + FLAP_GUARD_MS)
        reporters.set(against, (reporters.get(against) ?? new Set<string>()).add(owner))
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
