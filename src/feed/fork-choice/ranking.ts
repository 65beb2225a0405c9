/**
 * The order in which masters publish a block (architecture §4, "Publishing once"). It depends only on the
 * feed, so masters that have read the same records agree. If one master has read further than another, both
 * may publish; readers of the feed use the first frame.
 */
import type { FeedState, ProducerState } from './machine-state.ts'
import { GONE_AFTER_BEATS, isGone } from './judging.ts'

/**
 * The leader first, if not gone; then the masters that are not silent, `serving` before others, by id. `self`
 * always counts as not silent.
 */
export function ranking(state: FeedState, self: string): string[] {
  const leader = isGone(state) ? undefined : state.leader
  const others = [...state.producers]
    .filter(([id, producer]) => id !== leader && (id === self || !isSilent(state, id, producer)))
    .toSorted(([a, { phase: phaseOfA }], [b, { phase: phaseOfB }]) => {
      const byPhase = Number(phaseOfB === 'serving') - Number(phaseOfA === 'serving')
      return byPhase !== 0 ? byPhase : a < b ? -1 : 1
    })
    .map(([id]) => id)
  return leader === undefined ? others : [leader, ...others]
}

/** True where enough masters other than `self` serve to move the head. A silent master does not serve. */
export function othersServe(state: FeedState, self: string): boolean {
  const serving = [...state.producers].filter(
    ([id, producer]) => id !== self && producer.phase === 'serving' && !isSilent(state, id, producer),
  )
  return serving.length >= state.agree
}

/** True where another master has sent three beats since this master's newest record. */
function isSilent({ producers }: FeedState, id: string, { lastPosition }: ProducerState): boolean {
  return [...producers].some(
    ([other, { lastBeats }]) =>
      other !== id && lastBeats.length === GONE_AFTER_BEATS && (lastBeats[0] as number) > lastPosition,
  )
}
