/**
 * Aggregates the responses to a gossip query. A member that did not respond may be dead or just slow, and the
 * error bounds cover both cases.
 */
import type { Offer, Pulse } from '#gossip/codec/facts.ts'
import type { Known } from './health.ts'

/** The current health report of each member that responded in time, by address. */
export type Answers = ReadonlyMap<string, Pulse>

export interface Bounded {
  readonly value: number
  readonly error: number
}

/**
 * Computes the count, sum, minimum and maximum of one field of the health reports.
 *
 * `value` covers the members that responded. `error` is how far it would move if the others were included
 * with their last known report. Returns undefined if no response has the field.
 */
export function aggregate(
  members: readonly Known[],
  answers: Answers,
  of: 'head' | 'load',
): Record<'count' | 'sum' | 'min' | 'max', Bounded> | undefined {
  const sure = members.flatMap(({ owner }) => answers.get(owner)?.[of] ?? [])
  if (sure.length === 0) return undefined
  const unsure = silentIn(members, answers).flatMap(({ facts }) => facts.report?.value[of] ?? [])
  const bounded = (fold: (values: number[]) => number): Bounded => ({
    value: fold(sure),
    error: Math.abs(fold([...sure, ...unsure]) - fold(sure)),
  })
  return {
    count: bounded(({ length }) => length),
    sum: bounded((values) => values.reduce((sum, value) => sum + value)),
    min: bounded((values) => Math.min(...values)),
    max: bounded((values) => Math.max(...values)),
  }
}

/** Selects blocks above a number, in one generation or in any. */
interface Wanted {
  readonly above: number
  readonly generation?: number | undefined
}

/** Lists the members that responded and serve a matching snapshot, each with its latest such snapshot. */
export function snapshotHolders(
  members: readonly Known[],
  answers: Answers,
  wanted: Wanted,
): (Offer & { readonly name: string })[] {
  return members.flatMap(({ owner, card: { name, snapshots = [] } }) => {
    const offer = snapshots.find(
      ({ block, generation }) => block > wanted.above && generation === (wanted.generation ?? generation),
    )
    return offer !== undefined && answers.has(owner) ? { name, ...offer } : []
  })
}

/** Lists the replicas that have the full state at a matching block. */
export function holders(members: readonly Known[], answers: Answers, wanted: Wanted): Known[] {
  return members.filter(({ owner, card }) => {
    const { head = -1, generation } = answers.get(owner) ?? {}
    return card.state === 'whole' && head > wanted.above && generation === (wanted.generation ?? generation)
  })
}

/** Lists the members that have neither left nor responded. */
export function silentIn(members: readonly Known[], answers: Answers): Known[] {
  return members.filter(({ owner, health }) => health !== 'left' && !answers.has(owner))
}
