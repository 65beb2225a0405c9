/**
 * Handles an operator's membership changes and leadership transfers. Each request states a target. The leader
 * takes one step towards it and returns `control/busy` until it is reached, so a request is safe to repeat,
 * even on the next leader.
 */
import { controlLimits } from '#control/client/limits.ts'
import { type Refusal, refusal, type SeatWish, type Topology } from '#control/client/requests.ts'
import { changed, type Membership, membersOf, reachedByQuorum, seatOf } from '#control/raft/membership.ts'
import { propose } from '#control/raft/proposals.ts'
import { type Member, redirect } from '#control/server/member/member.ts'
import { quotaOf } from '#control/server/member/writes.ts'
import { entryData } from '#control/server/store/store.ts'

/**
 * A learner may be promoted once it lags by at most this many entries, because it will not delay commits for
 * long (Raft thesis §4.2.1).
 */
const LAG_ENTRIES_MAX = 16

const wrong = (why: string): Refusal => refusal('control/members', why)
const notYet = (why: string): Refusal => refusal('control/busy', why)

export function topologyOf(member: Member): Topology {
  const { raft, store, folder } = member
  const members = membersOf(raft.membership).flatMap((id) => {
    const address = store.addresses.get(id)
    return address === undefined
      ? []
      : [{ id, address, as: seatOf(raft.membership, id), ...healthOf(member, id) }]
  })
  return {
    id: raft.options.id,
    store: folder.identity.store,
    term: raft.term,
    commit: raft.log.commit,
    leader: raft.leader,
    members,
  }
}

function healthOf(
  { raft, clock, settings }: Member,
  id: number,
): { match: number; answers: boolean } | undefined {
  const progress = raft.role.kind === 'leader' ? raft.role.progress.get(id) : undefined
  return (
    progress && {
      match: progress.match,
      answers: id === settings.id || progress.loyalUntilMs > clock.nowMs(),
    }
  )
}

function isReady(member: Member, id: number): boolean {
  const health = healthOf(member, id)
  return (
    health?.answers === true && health.match > 0 && health.match + LAG_ENTRIES_MAX >= member.raft.log.commit
  )
}

export function successorOf(member: Member): number | undefined {
  return member.raft.membership.voters.find((id) => id !== member.settings.id && isReady(member, id))
}

export function handOver(member: Member, to: number): Topology | Refusal {
  const { raft } = member
  if (raft.role.kind !== 'leader') return redirect(member)
  if (to === raft.leader) return topologyOf(member)
  if (seatOf(raft.membership, to) !== 'voter')
    return wrong(`member ${to} is not a voter: see \`drover control members\``)
  if (!isReady(member, to)) return notYet(`member ${to} is unresponsive or behind`)
  member.step({ kind: 'transfer', member: to })
  return notYet(`leadership transfer to member ${to} is in progress`)
}

export function seat(member: Member, wishes: readonly SeatWish[]): Topology | Refusal {
  const { role, membership, log } = member.raft
  if (role.kind !== 'leader') return redirect(member)
  if (role.changeIndex > log.applied || membership.outgoing.length > 0)
    return notYet('a membership change is in progress')
  const goal = changed(membership, { way: 'through', seats: wishes })
  if (typeof goal === 'string') return wrong('cannot remove the last voter')
  const objection = objectionTo(wishes, { ...goal, outgoing: [] }, member)
  if (objection !== undefined) return wrong(objection)
  const open = wishes.filter(({ id, as }) => seatOf(membership, id) !== as)
  if (open.length === 0) return topologyOf(member)
  const newcomers = open.filter(({ id }) => seatOf(membership, id) === 'removed')
  if (newcomers.length > 0)
    return change(
      member,
      newcomers.map((wish) => ({ ...wish, as: 'learner' })),
    )
  const late = open.find(({ id, as }) => as === 'voter' && !isReady(member, id))
  if (late !== undefined)
    return notYet(
      `member ${late.id} remains a learner until it responds and has caught up: start it and try again`,
    )
  if (reachedByQuorum(goal, (id) => Number(isReady(member, id))) === 0)
    return notYet('too few of the remaining voters are responsive: remove dead members first')
  const successor = goal.voters.includes(member.settings.id)
    ? undefined
    : membership.voters.find((id) => goal.voters.includes(id) && isReady(member, id))
  return successor === undefined ? change(member, open) : handOver(member, successor)
}

function objectionTo(
  wishes: readonly SeatWish[],
  goal: Membership,
  { raft, store }: Member,
): string | undefined {
  const membersMax = controlLimits.controlMembersMax.value
  const present = new Set([...membersOf(raft.membership), ...membersOf(goal)])
  if (present.size > membersMax) return `a store has at most ${membersMax} members`
  if (new Set(wishes.map(({ id }) => id)).size < wishes.length) return 'a member is listed twice'
  for (const { id, as, address } of wishes) {
    const known = store.addresses.get(id)
    if (known === undefined) {
      if (as === 'removed' || address === undefined) return `there is no member ${id}`
      const owner = membersOf(goal).find((other) => store.addresses.get(other) === address)
      if (owner !== undefined) return `${address} is already the address of member ${owner}`
    } else if (as !== 'removed' && seatOf(raft.membership, id) === 'removed')
      return `id ${id} has been used before: choose a new one`
    else if ((address ?? known) !== known)
      return `member ${id} has the address ${known}: a new address needs a new id`
  }
  return undefined
}

function change(member: Member, wishes: readonly SeatWish[]): Refusal {
  const orders = wishes.flatMap(({ id, address }) =>
    address === undefined ? [] : [JSON.stringify({ kind: 'address', id, address })],
  )
  const seats = wishes.map(({ id, as }) => ({ id, as }))
  propose(member.raft, {
    data: entryData(quotaOf(member), orders),
    change: { way: seats.length > 1 ? 'through' : 'direct', seats },
  })
  member.wake()
  return notYet('membership change started')
}
