/**
 * Decides which members are alive, from the table alone. A member fails if enough distinct members could not
 * reach it, or if nothing was heard of it for long. No verdict lasts: a later sign of life voids the votes.
 */
import { gossipLimits } from '#gossip/limits.ts'
import type { Row } from './table.ts'

/** By the time the votes against a dead member expire, its silence alone marks it as failing. */
export const VOTE_WINDOW_MS = gossipLimits.memberTimeoutMs.value
/**
 * A sign of life voids a vote only if it is this much newer. A member that fails again and again thus stays
 * out.
 */
const AVOID_MS = 3_000
/** One liar evicts no member, however small the cluster is. */
export const VOTES_MIN = 2

export interface Known extends Row {
  readonly health: 'alive' | 'failing' | 'left'
  readonly reporters: ReadonlySet<string>
}

/** In the order of their names. A member that has started again at another address is listed once. */
export function judge(rows: ReadonlyMap<string, Row>, votesWanted: number, nowMs: number): Known[] {
  const all = [...rows.values()].sort((a, b) => a.bornMs - b.bornMs)
  const isSilent = ({ heardMs }: Row): boolean => nowMs - heardMs > VOTE_WINDOW_MS
  const present = all.filter((row) => !row.card.hasLeft && !isSilent(row)).length
  const needed = Math.max(VOTES_MIN, Math.min(votesWanted, present - 1))
  const against = reportersIn(rows, nowMs)
  const youngest = new Map(all.map((row) => [placeOf(row), row]))
  const isReplaced = (row: Row): boolean => {
    const { owner, bornMs, card } = youngest.get(placeOf(row)) ?? row
    // An accidental second process leaves at once, and says nothing about the first one.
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
 * Another replica or master with the name of this one. A killed predecessor counts as alive for a while, so the twin
 * must have given a sign of life since this member's start.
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

/** Without the link: a pod keeps its name, and gets a new address at each start. */
function placeOf({ card }: Row): string {
  return `${card.role} ${card.name}`
}
