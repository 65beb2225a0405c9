/**
 * Ranks masters in the order in which they publish an unclaimed block (docs/internals/fork-choice.md). The
 * ranking depends only on the feed, so masters that have read the same records agree. If one master has read
 * further than another, both may publish; readers then use the first frame.
 */
import type { FeedState } from './machine-state.ts'
import { isLeaderDown, isSilent, servingProducers } from './head-selection.ts'

/**
 * Returns the masters in publishing order: the leader unless it is down, then the masters that are not
 * silent, `serving` ones first and then by id. `self` never counts as silent.
 */
export function ranking(state: FeedState, self: string): string[] {
  const leader = isLeaderDown(state) ? undefined : state.leader
  const others = [...state.producers]
    .filter(([id, producer]) => id !== leader && (id === self || !isSilent(state, id, producer)))
    .toSorted(([a, { phase: phaseOfA }], [b, { phase: phaseOfB }]) => {
      const isAServing = phaseOfA === 'serving'
      const isBServing = phaseOfB === 'serving'
      if (isAServing !== isBServing) return isAServing ? -1 : 1
      return a < b ? -1 : 1
    })
    .map(([id]) => id)
  return leader === undefined ? others : [leader, ...others]
}

/**
 * Returns the order in which masters publish frames. The first frame of a block decides whether replicas run calls
 * at it, so serving masters with trusted rules come before the others, even before the leader.
 */
export function publishingOrder(state: FeedState, self: string, hasRules: (id: string) => boolean): string[] {
  const ranked = ranking(state, self)
  if (ranked[0] === undefined || hasRules(ranked[0])) return ranked

  const isPreferred = (id: string) => hasRules(id) && state.producers.get(id)?.phase === 'serving'
  return [...ranked.filter(isPreferred), ...ranked.filter((id) => !isPreferred(id))]
}

/** Checks whether a master other than `self` is serving. Silent masters do not count. */
export function othersServe(state: FeedState, self: string): boolean {
  return servingProducers(state).some(([id]) => id !== self)
}
