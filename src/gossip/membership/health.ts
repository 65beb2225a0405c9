/**
 * Derives the health of each member from the membership table.
 *
 * A member is failing if enough distinct members have voted that they cannot reach it, or if it has published
 * nothing for too long. The result is never final: a newer fact from the member voids the votes.
 */
import { gossipLimits } from '#gossip/limits.ts'
import type { Row } from './table.ts'

/** By the time the votes against a dead member expire, its silence alone marks it as failing. */
export const VOTE_WINDOW_MS = gossipLimits.memberTimeoutMs.value
/**
 * A fact voids a vote only if it is at least this much newer, so a flapping member stays marked as failing.
 */
const AVOID_MS = 3_000
/** A single faulty reporter cannot mark a member as failing, however small the cluster is. */
export const VOTES_MIN = 2

export interface Known extends Row {
  readonly health: 'alive' | 'failing' | 'left'
  readonly reporters: ReadonlySet<string>
}

/**
 * Returns all members with their health, sorted by name. A member that has restarted at another address is
 * listed once.
 */
export function judge(rows: ReadonlyMap<string, Row>, votesWanted: number, nowMs: number): Known[] {
  const all = [...rows.values()].sort((a, b) => a.bornMs - b.bornMs)
  const isSilent = ({ heardMs }: Row): boolean => nowMs - heardMs > VOTE_WINDOW_MS
  const present = all.filter((row) => !row.card.hasLeft && !isSilent(row)).length
  const needed = Math.max(VOTES_MIN, Math.min(votesWanted, present - 1))
  const against = reportersIn(rows, nowMs)
  const youngest = new Map(all.map((row) => [placeOf(row), row]))
  const isReplaced = (row: Row): boolean => {
    const { owner, bornMs, card } = youngest.get(placeOf(row)) ?? row
    // An accidental second process leaves immediately, and must not replace the first one.
    return owner !== row.owner && row.heardMs < bornMs && !(card.hasLeft && card.isStarting)
  }
  return all
    .map((row): Known => {
      const reporters = against.get(row.owner) ?? new Set()
      const isFailing = reporters.size >= needed || isSilent(row)
      return { ...row, reporters, health: row.card.hasLeft ? 'left' : isFailing ? 'failing' : 'alive' }
    })
    .filter((one) => one.health === 'alive' || !isReplaced(one))
    .sort((a, b) => (`${a.card.name} ${a.owner}` < `${b.card.name} ${b.owner}` ? -1 : 1))
}

/**
 * Finds another replica or master with this member's name. A killed predecessor still counts as alive for a
 * while, so a duplicate must have published a fact since this member started.
 */
export function twinOf(own: Row, alive: readonly Known[]): Known | undefined {
  const { role, name } = own.card
  if (role !== 'replica' && role !== 'master') return undefined
  return alive.find(
    ({ card, heardMs }) => card.role === role && card.name === name && heardMs > own.bornMs + AVOID_MS,
  )
}

function reportersIn(rows: ReadonlyMap<string, Row>, nowMs: number): Map<string, Set<string>> {
  const reporters = new Map<string, Set<string>>()
  for (const { owner, votes } of rows.values())
    for (const { against, incarnation, votedMs } of votes) {
      const target = rows.get(against)
      if (target?.incarnation !== incarnation || nowMs - votedMs > VOTE_WINDOW_MS) continue
      if (target.heardMs < votedMs + AVOID_MS)
        reporters.set(against, (reporters.get(against) ?? new Set<string>()).add(owner))
    }
  return reporters
}

/**
 * Identifies a member across restarts. The address is excluded, because a pod keeps its name but gets a new
 * address at each start.
 */
function placeOf({ card }: Row): string {
  return `${card.role} ${card.name}`
}
