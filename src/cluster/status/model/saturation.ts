/**
 * Describes in one sentence what is saturated, and what to add. A member's *saturation ratio* is the share of
 * the last 10 s for which its busiest kind of thread was busy.
 *
 * A *pool* is the set of members of one kind, such as all gateways, which share the same traffic. Adding a
 * member is advised only if its pool is saturated on average.
 */
import type { Load, ReplicaLoad } from '#cluster/status/contract.ts'
import { listNames } from '#cluster/status/problems.ts'
import { sum } from './traffic.ts'

/** The saturation ratio from which a member counts as saturated, because requests then wait noticeably. */
export const SATURATED_MIN = 0.8

interface Gauge {
  readonly name: string
  readonly pool: ReplicaLoad['kind'] | 'gateway' | 'master'
  /** The member's `drover_<role>_saturation_ratio`, if it has one. */
  readonly ratio: number | null | undefined
}

const POOLS = {
  gateway: { noun: 'gateway', remedy: 'add a gateway, or raise --rpc-threads if cores are idle' },
  complete: {
    noun: 'complete replica',
    remedy: 'add a complete replica, or on-demand ones for calls that read the same state',
  },
  'on demand': { noun: 'on-demand replica', remedy: 'add an on-demand replica' },
  index: { noun: 'index replica', remedy: 'add an index replica' },
  syncing: { noun: 'syncing replica', remedy: 'add a replica' },
  unknown: { noun: 'replica', remedy: 'add a replica' },
  master: { noun: 'master', remedy: 'reduce the calls that need the node, or give the master faster cores' },
} satisfies Record<Gauge['pool'], { readonly noun: string; readonly remedy: string }>

/**
 * Describes the most saturated pool if its mean ratio reaches `SATURATED_MIN`, or else the busiest member.
 * Returns null if no member reports a ratio.
 */
export function describeSaturation(gauges: readonly Gauge[]): Load['saturation'] {
  const members = gauges
    .flatMap(({ ratio, ...member }) => (ratio == null ? [] : { ...member, ratio }))
    .sort((a, b) => b.ratio - a.ratio)
  const [fullest] = [...Map.groupBy(members, ({ pool }) => pool)]
    .map(([pool, all]) => ({ pool, all, ratio: sum(all.map(({ ratio }) => ratio)) / all.length }))
    .sort((a, b) => b.ratio - a.ratio)
  const [busiest] = members
  if (fullest === undefined || busiest === undefined) return null

  if (fullest.ratio >= SATURATED_MIN) {
    const { noun, remedy } = POOLS[fullest.pool]
    const names = listNames(fullest.all.map(({ name }) => name).sort())
    const subject = fullest.all.length === 1 ? `${nameWith(noun, names)} is` : `${noun}s ${names} are`
    return { isSaturated: true, text: `The ${subject} saturated, at ${percent(fullest.ratio)}: ${remedy}.` }
  }

  const member = nameWith(POOLS[busiest.pool].noun, busiest.name)
  if (busiest.ratio >= SATURATED_MIN) {
    const remedy = 'others of its kind have room, so check its machine and how the load is spread'
    return { isSaturated: true, text: `The ${member} is saturated, at ${percent(busiest.ratio)}: ${remedy}.` }
  }

  return {
    isSaturated: false,
    text: `Nothing is saturated. The busiest is the ${member}, at ${percent(busiest.ratio)}.`,
  }
}

/**
 * Returns a noun with a name, such as `gateway g1`. It avoids `gateway gateway` for a member named after its
 * role.
 */
function nameWith(noun: string, name: string): string {
  return name === noun ? noun : `${noun} ${name}`
}

function percent(ratio: number): string {
  return `${Math.round(100 * ratio)} %`
}
