/**
 * Handles an operator's changes to the control store's Raft membership, and leadership transfers. Each
 * request states a target. The leader takes one step towards it and returns `control/busy` until it is
 * reached, so a request is safe to repeat, even on the next leader. It then returns the *topology*: the
 * members and their leader.
 */
import { controlLimits } from '#cluster/control/client/limits.ts'
import {
  type ErrorReply,
  errorReply,
  type MemberSpec,
  type Topology,
} from '#cluster/control/client/requests.ts'
import {
  applyMembershipChange,
  type Membership,
  membersOf,
  reachedByQuorum,
  memberRoleOf,
} from '#cluster/control/raft/membership.ts'
import { propose } from '#cluster/control/raft/proposals.ts'
import { type Member, redirect } from '#cluster/control/server/member/member.ts'
import { quotaOf } from '#cluster/control/server/member/writes.ts'
import { entryData } from '#cluster/control/server/store/store.ts'

/**
 * A learner may be promoted once it lags by at most this many entries, because it will not delay commits for
 * long (Raft thesis §4.2.1).
 */
const LAG_ENTRIES_MAX = 16

const invalid = (reason: string): ErrorReply => errorReply('control/members', reason)
const notYet = (reason: string): ErrorReply => errorReply('control/busy', reason)

/** Returns the membership and the leader, as this member sees them. */
export function topologyOf(member: Member): Topology {
  const { raft, store, dataDir } = member
  const members = membersOf(raft.membership).flatMap((id) => {
    const address = store.addresses.get(id)
    if (address === undefined) return []
    return [{ id, address, as: memberRoleOf(raft.membership, id), ...healthOf(member, id) }]
  })

  return {
    id: raft.options.id,
    store: dataDir.identity.store,
    term: raft.term,
    commit: raft.log.commit,
    leader: raft.leader,
    members,
  }
}

/**
 * Returns the index up to which member `id` has stored the log, and whether it has acknowledged a recent
 * heartbeat. Returns undefined if this member is not the leader or `id` is unknown.
 */
function healthOf(
  { raft, clock, settings }: Member,
  id: number,
): { match: number; isResponsive: boolean } | undefined {
  const progress = raft.role.kind === 'leader' ? raft.role.progress.get(id) : undefined
  if (progress === undefined) return undefined

  const isResponsive = id === settings.id || progress.leaseUntilMs > clock.nowMs()
  return { match: progress.match, isResponsive }
}

/** Checks whether member `id` is responsive and has nearly caught up, so that it can vote or lead. */
function isReady(member: Member, id: number): boolean {
  const health = healthOf(member, id)
  return (
    health?.isResponsive === true &&
    health.match > 0 &&
    health.match + LAG_ENTRIES_MAX >= member.raft.log.commit
  )
}

/** Returns another voter that is ready to take over from this leader, or undefined if there is none. */
export function successorOf(member: Member): number | undefined {
  return member.raft.membership.voters.find((id) => id !== member.settings.id && isReady(member, id))
}

/** Starts to transfer leadership. Returns the topology once `to` leads, and an error until then. */
export function transferLeadership(member: Member, to: number): Topology | ErrorReply {
  const { raft } = member
  if (raft.role.kind !== 'leader') return redirect(member)
  if (to === raft.leader) return topologyOf(member)
  if (memberRoleOf(raft.membership, to) !== 'voter')
    return invalid(`member ${to} is not a voter: see \`drover control members\``)
  if (!isReady(member, to)) return notYet(`member ${to} is unresponsive or behind`)

  member.step({ kind: 'transfer', member: to })
  return notYet(`leadership transfer to member ${to} is in progress`)
}

/** Takes the next step towards the membership in `specs`. Returns the topology once it is reached. */
export function changeMembers(member: Member, specs: readonly MemberSpec[]): Topology | ErrorReply {
  const { role, membership, log } = member.raft
  if (role.kind !== 'leader') return redirect(member)

  // Allow one change at a time. The last one is under way until its log entry (at or below `changeIndex`) is
  // applied, and until joint consensus with the old voters (`outgoing`) has ended.
  if (role.changeIndex > log.applied || membership.outgoing.length > 0)
    return notYet('a membership change is in progress')

  const target = applyMembershipChange(membership, { transition: 'through', assignments: specs })
  if (typeof target === 'string') return invalid('cannot remove the last voter')
  const problem = validateChange(specs, { ...target, outgoing: [] }, member)
  if (problem !== undefined) return invalid(problem)

  // Change addresses before roles.
  const moved = specs.find(
    ({ id, address }) =>
      address !== undefined && member.store.addresses.has(id) && member.store.addresses.get(id) !== address,
  )
  if (moved !== undefined) return proposeAddress(member, moved)

  const outstanding = specs.filter(({ id, as }) => memberRoleOf(membership, id) !== as)
  if (outstanding.length === 0) return topologyOf(member)

  // Add new members as learners first, so that they do not count towards a quorum while they catch up.
  const newMembers = outstanding.filter(({ id }) => memberRoleOf(membership, id) === 'removed')
  if (newMembers.length > 0) {
    const learners = newMembers.map((spec): MemberSpec => ({ ...spec, as: 'learner' }))
    return proposeChange(member, learners)
  }

  // Wait until the new voters, and a quorum of the target membership, are ready.
  const lagging = outstanding.find(({ id, as }) => as === 'voter' && !isReady(member, id))
  if (lagging !== undefined)
    return notYet(
      `member ${lagging.id} remains a learner until it responds and has caught up: start it and try again`,
    )
  if (reachedByQuorum(target, (id) => (isReady(member, id) ? 1 : 0)) === 0)
    return notYet('too few of the remaining voters are responsive: remove dead members first')

  // If the change takes this leader's vote, first transfer leadership to a voter that stays.
  if (!target.voters.includes(member.settings.id)) {
    const successor = membership.voters.find((id) => target.voters.includes(id) && isReady(member, id))
    if (successor !== undefined) return transferLeadership(member, successor)
  }
  return proposeChange(member, outstanding)
}

/** Returns the reason why a membership change is invalid, or undefined if it is valid. */
function validateChange(
  specs: readonly MemberSpec[],
  target: Membership,
  { raft, store }: Member,
): string | undefined {
  const membersMax = controlLimits.controlMembersMax.value
  const present = new Set([...membersOf(raft.membership), ...membersOf(target)])
  if (present.size > membersMax) return `a store has at most ${membersMax} members`
  if (new Set(specs.map(({ id }) => id)).size < specs.length) return 'a member is listed twice'

  for (const { id, as, address } of specs) {
    const known = store.addresses.get(id)
    if (known === undefined) {
      if (as === 'removed' || address === undefined) return `there is no member ${id}`
    } else if (as !== 'removed' && memberRoleOf(raft.membership, id) === 'removed') {
      return `id ${id} has been used before: choose a new one`
    }

    const owner = membersOf(target).find((other) => other !== id && store.addresses.get(other) === address)
    if (address !== undefined && owner !== undefined)
      return `${address} is already the address of member ${owner}`
  }
  return undefined
}

/**
 * Proposes a new address for a member. Refuses if the member still responds at its old address, because the
 * process at the new one must then be a copy of it.
 */
function proposeAddress(member: Member, { id, address }: MemberSpec): ErrorReply {
  if (id !== member.settings.id && healthOf(member, id)?.isResponsive)
    return invalid(`member ${id} still responds at ${member.store.addresses.get(id)}: stop it there first`)

  propose(member.raft, {
    data: entryData(quotaOf(member), [JSON.stringify({ kind: 'address', id, address })]),
  })
  member.wake()
  return notYet('address change started')
}

/**
 * Proposes a membership change, in one entry with the addresses that `specs` contain. A change of several
 * members passes `through` joint consensus, whereas that of a single member is `direct`.
 */
function proposeChange(member: Member, specs: readonly MemberSpec[]): ErrorReply {
  const operations = specs
    .filter(({ address }) => address !== undefined)
    .map(({ id, address }) => JSON.stringify({ kind: 'address', id, address }))
  const assignments = specs.map(({ id, as }) => ({ id, as }))

  propose(member.raft, {
    data: entryData(quotaOf(member), operations),
    change: { transition: assignments.length > 1 ? 'through' : 'direct', assignments },
  })
  member.wake()
  return notYet('membership change started')
}
