/** Collapses the timeline's rows of many healthy replicas into one for each kind, so that the others stand out. */

/** @import { BlockTimeline, Member } from '../src/cluster/status/contract.ts' */

/** Fewer replicas of a kind keep their own rows. */
const COLLAPSED_MIN = 4

/**
 * Merges the replicas of a kind that have been at the head since the first of `blocks`. Their row has a block once all
 * of them have it.
 * @param {readonly Member[]} members
 * @param {readonly BlockTimeline[]} blocks
 */
export function collapseReplicas(members, blocks) {
  const start = blocks[0]?.firstSeenAt ?? 0
  const healthy = members.filter(
    ({ role, state, active, outages }) =>
      role === 'replica' &&
      state === 'at head' &&
      active &&
      outages.every(({ to }) => to !== null && to <= start),
  )
  const groups = [
    healthy.filter(({ isOnDemand }) => !isOnDemand),
    healthy.filter(({ isOnDemand }) => isOnDemand),
  ]
    .filter((group) => group.length >= COLLAPSED_MIN)
    .map((group) => ({ id: `${group[0]?.id} +${group.length - 1}`, group }))

  return {
    members: members.flatMap((member) => {
      const row = groups.find(({ group }) => group.includes(member))
      if (row === undefined) return member
      return row.group[0] === member ? { ...member, id: row.id } : []
    }),
    blocks: blocks.map((block) => {
      const arrivals = groups.flatMap(({ id, group }) => {
        const at = Math.max(...group.map((member) => block.applied[member.id] ?? Infinity))
        return at === Infinity ? [] : [/** @type {const} */ ([id, at])]
      })
      return { ...block, applied: { ...block.applied, ...Object.fromEntries(arrivals) } }
    }),
  }
}
