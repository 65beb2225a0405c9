/**
 * Aggregates the responses to a gossip query, which asks every member for its current health report (head,
 * generation and load). A member that did not respond may be dead or just slow, and the error bounds cover
 * both cases.
 */
import type { SnapshotOffer, HealthReport } from '#cluster/gossip/codec/facts.ts'
import type { KnownMember } from './health.ts'

/** The current health report of each member that responded in time, by address. */
export type QueryResponses = ReadonlyMap<string, HealthReport>

/** A value, and how far the true value may be from it. */
export interface Bounded {
  readonly value: number
  readonly error: number
}

/**
 * Computes the count, sum, minimum and maximum of one field of the health reports.
 *
 * `value` covers the members that responded. `error` is how far it would move if the members that did not
 * respond were included with their last known report. Returns undefined if no response has the field.
 */
export function aggregate(
  members: readonly KnownMember[],
  responses: QueryResponses,
  of: 'head' | 'load',
): Record<'count' | 'sum' | 'min' | 'max', Bounded> | undefined {
  const confirmed = members.flatMap(({ owner }) => responses.get(owner)?.[of] ?? [])
  if (confirmed.length === 0) return undefined

  const unconfirmed = nonResponders(members, responses).flatMap(({ facts }) => facts.report?.value[of] ?? [])
  const bounded = (reduce: (values: number[]) => number): Bounded => ({
    value: reduce(confirmed),
    error: Math.abs(reduce([...confirmed, ...unconfirmed]) - reduce(confirmed)),
  })

  return {
    count: bounded(({ length }) => length),
    sum: bounded((values) => values.reduce((sum, value) => sum + value)),
    min: bounded((values) => Math.min(...values)),
    max: bounded((values) => Math.max(...values)),
  }
}

/** Selects blocks above a number, in one generation or in any. */
interface BlockFilter {
  readonly above: number
  readonly generation?: number | undefined
}

/** Lists the members that responded and serve a matching snapshot, each with its latest such snapshot. */
export function snapshotHolders(
  members: readonly KnownMember[],
  responses: QueryResponses,
  filter: BlockFilter,
): (SnapshotOffer & { readonly name: string })[] {
  return members.flatMap(({ owner, record: { name, snapshots = [] } }) => {
    const offer = snapshots.find(({ block, generation }) => matches(filter, block, generation))
    if (offer === undefined || !responses.has(owner)) return []
    return { name, ...offer }
  })
}

/** Lists the replicas that have the full state, and whose response reports a head that matches the filter. */
export function holders(
  members: readonly KnownMember[],
  responses: QueryResponses,
  filter: BlockFilter,
): KnownMember[] {
  return members.filter(({ owner, record }) => {
    const { head = -1, generation } = responses.get(owner) ?? {}
    return record.state === 'full' && matches(filter, head, generation)
  })
}

function matches(filter: BlockFilter, block: number, generation: number | undefined): boolean {
  return block > filter.above && (filter.generation === undefined || generation === filter.generation)
}

/** Lists the members that have neither left nor responded. */
export function nonResponders(members: readonly KnownMember[], responses: QueryResponses): KnownMember[] {
  return members.filter(({ owner, health }) => health !== 'left' && !responses.has(owner))
}
