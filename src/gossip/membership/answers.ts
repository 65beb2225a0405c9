/** What the answers to a query say. A member that did not answer may be dead or slow, and the errors cover both. */
import type { Offer, Pulse } from '#gossip/codec/facts.ts'
import type { Known } from './health.ts'

/** The fresh pulse of each member that answered in time, by its address. */
export type Answers = ReadonlyMap<string, Pulse>

export interface Bounded {
  readonly value: number
  readonly error: number
}

/**
 * `value` is of the members that answered. `error` is how far it moves if the others count with their last pulse.
 * Undefined if no member answered with this number.
 */
export function aggregate(
  members: readonly Known[],
  answers: Answers,
  of: 'head' | 'load',
): Record<'count' | 'sum' | 'min' | 'max', Bounded> | undefined {
  const sure = members.flatMap(({ owner }) => answers.get(owner)?.[of] ?? [])
  if (sure.length === 0) return undefined
  const unsure = silentIn(members, answers).flatMap(({ facts }) => facts.pulse?.value[of] ?? [])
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

/** A block above this one, in this generation or in any. */
interface Wanted {
  readonly above: number
  readonly generation?: number | undefined
}

/** The members that have answered and give such a snapshot, each with the newest one. */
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

/** The replicas that hold the whole state at such a block. */
export function holders(members: readonly Known[], answers: Answers, wanted: Wanted): Known[] {
  return members.filter(({ owner, card }) => {
    const { head = -1, generation } = answers.get(owner) ?? {}
    return card.state === 'whole' && head > wanted.above && generation === (wanted.generation ?? generation)
  })
}

export function silentIn(members: readonly Known[], answers: Answers): Known[] {
  return members.filter(({ owner, health }) => health !== 'left' && !answers.has(owner))
}
