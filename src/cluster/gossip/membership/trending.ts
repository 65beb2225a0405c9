/**
 * Tracks the most requested methods and contracts across the cluster. Each gateway publishes its own top
 * counts, and every member sums them.
 */
import { type Ranking, TOP_MAX, type Trend } from '#cluster/gossip/codec/facts.ts'
import { countDistinct, sketchOf } from './distinct.ts'
import type { KnownMember } from './health.ts'

/**
 * The true count lies between `count` and `count + error`, because each member reports only its highest
 * counts.
 */
export interface Ranked {
  readonly name: string
  readonly count: number
  readonly error: number
}

/**
 * Summarizes one gateway's request counts: the top methods, the top contracts, and a sketch of the distinct
 * contracts.
 */
export function trendOf({
  methods,
  contracts,
}: Record<'methods' | 'contracts', ReadonlyMap<string, number>>): Trend {
  return { methods: rankingOf(methods), contracts: rankingOf(contracts), sketch: sketchOf(contracts.keys()) }
}

/** Sums the counts of the members that are alive. */
export function trending(members: readonly KnownMember[]) {
  const trends = members.flatMap(({ health, facts }) => (health === 'alive' && facts.trend?.value) || [])
  return {
    methods: mergeRankings(trends.map(({ methods }) => methods)),
    contracts: mergeRankings(trends.map(({ contracts }) => contracts)),
    distinctContracts: countDistinct(trends.map(({ sketch }) => sketch)),
  }
}

function rankingOf(counts: ReadonlyMap<string, number>): Ranking {
  const all = [...counts]
    .map(([name, count]) => [name, Math.round(count)] as const)
    .sort(([a, m], [b, n]) => n - m || (a < b ? -1 : 1))
  return { top: all.slice(0, TOP_MAX), rest: all[TOP_MAX]?.[1] ?? 0 }
}

function mergeRankings(rankings: readonly Ranking[]): Ranked[] {
  const counts = new Map<string, number>()
  for (const [name, count] of rankings.flatMap(({ top }) => top))
    counts.set(name, (counts.get(name) ?? 0) + count)
  return rankingOf(counts).top.map(([name, count]) => {
    const omitting = rankings.filter(({ top }) => !top.some(([listed]) => listed === name))
    return { name, count, error: omitting.reduce((sum, { rest }) => sum + rest, 0) }
  })
}
