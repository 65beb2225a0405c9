/**
 * Tracks the most requested methods and contracts across the cluster. Each gateway publishes its own top
 * counts, and every member sums them.
 */
import { type Ranking, TOP_MAX, type Trend } from '#cluster/gossip/codec/facts.ts'
import { countDistinct, sketchOf } from './distinct.ts'
import type { KnownMember } from './health.ts'

/**
 * A method or contract with its number of requests. The true count lies between `count` and `count + error`,
 * because each member reports only its highest counts.
 */
export interface Ranked {
  readonly name: string
  readonly count: number
  readonly error: number
}

/**
 * Summarizes one gateway's request counts: the top methods, the top contracts, and a HyperLogLog sketch for
 * counting the distinct contracts.
 */
export function trendOf({
  methods,
  contracts,
}: Record<'methods' | 'contracts', ReadonlyMap<string, number>>): Trend {
  return { methods: rankingOf(methods), contracts: rankingOf(contracts), sketch: sketchOf(contracts.keys()) }
}

/** Sums the counts of the members that are alive. */
export function trending(members: readonly KnownMember[]) {
  const trends = members
    .filter(({ health }) => health === 'alive')
    .map(({ facts }) => facts.trend?.value)
    .filter((trend) => trend !== undefined)

  return {
    methods: mergeRankings(trends.map(({ methods }) => methods)),
    contracts: mergeRankings(trends.map(({ contracts }) => contracts)),
    distinctContracts: countDistinct(trends.map(({ sketch }) => sketch)),
  }
}

/** Returns the names with the highest counts, and the highest count that is left out. */
function rankingOf(counts: ReadonlyMap<string, number>): Ranking {
  const all = [...counts]
    .map(([name, count]) => [name, Math.round(count)] as const)
    .sort(([nameA, countA], [nameB, countB]) => countB - countA || (nameA < nameB ? -1 : 1))
  return { top: all.slice(0, TOP_MAX), rest: all[TOP_MAX]?.[1] ?? 0 }
}

/**
 * Sums the rankings of several members. A ranking that omits a name may have counted it up to `rest` times,
 * its highest unlisted count, so `rest` is added to that name's error.
 */
function mergeRankings(rankings: readonly Ranking[]): Ranked[] {
  const counts = new Map<string, number>()
  for (const [name, count] of rankings.flatMap(({ top }) => top))
    counts.set(name, (counts.get(name) ?? 0) + count)

  return rankingOf(counts).top.map(([name, count]) => {
    const omitting = rankings.filter(({ top }) => !top.some(([listed]) => listed === name))
    return { name, count, error: omitting.reduce((sum, { rest }) => sum + rest, 0) }
  })
}
