/**
 * Ranks masters in the order in which they take turns to publish a block, unless one of them has claimed that
 * block on the feed (docs/internals/fork-choice.md). The ranking depends only on the feed, so masters that
 * have read the same records agree. If one master has read further than another, both may publish; readers
 * then use the first frame.
 *
 * A master is serving if its latest heartbeat has that phase. It is silent once another master has sent three
 * heartbeats since its last record. The leader is down if it is silent or not serving.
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
 * Returns the order in which masters publish frames. Replicas execute calls at a block only if its first
 * frame came from a master with trusted rules, one whose rule set is known to be right for the chain. So if
 * the first master in the ranking has none, the serving masters that have them move to the front, even ahead
 * of the leader.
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
