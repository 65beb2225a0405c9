/**
 * Creates the built-in control store among gateways that know only each other's addresses, and keeps its
 * voters in line with that list. Each *listed* gateway embeds one Raft member. A *topology* is a member's
 * report of the store's members and leader. Its `leader` is 0 if it knows of none.
 *
 * Only the gateway with the lowest address creates a store, with itself as the one member, and only after
 * every other listed gateway has responded that it belongs to none. All other gateways start empty and add
 * themselves through Raft. Two gateways that list each other therefore never create two stores, however the
 * list grows, shrinks or is reordered.
 */
import type { Clock } from '#base/io/clock.ts'
import { createProblemLog, type Logger } from '#base/io/logger.ts'
import type { MemberAddress } from '#cluster/control/codec/raft-messages.ts'
import type { Random } from '#base/io/random.ts'
import { Fault } from '#base/lib/fault.ts'
import type { MemberSpec, Topology } from './requests.ts'

/** Interval between attempts to create or join the store. */
const RETRY_MS = 250
/** Interval at which a member that needs no membership change checks again. */
const RECHECK_MS = 5_000
/** Interval between attempts to join, once they have failed for `QUIET_MS`. */
const SLOW_RETRY_MS = 1_000
/**
 * How long a gateway waits for the other gateways before it logs the problem, because they start in any
 * order.
 */
const QUIET_MS = 2_000
/** Number of voters, provided that at least this many gateways are listed. */
const VOTERS = 3
/**
 * Member ids are random nine-digit numbers, so a gateway is unlikely to draw one that has been used before.
 */
const ID_MIN = 100_000_000
const ID_COUNT = 900_000_000

/** A gateway that embeds a member of the control store. */
export interface Candidate {
  /** This gateway's advertised address. */
  readonly address: string
  /** The addresses of all gateways that embed a member, including this one. */
  readonly listed: readonly string[]
}

export interface BootstrapDeps {
  /** Sends one request to the member at `address`, without following a redirect. @throws Fault */
  readonly ask: (
    address: string,
    request:
      | { readonly kind: 'members' }
      | { readonly kind: 'changeMembers'; readonly assignments: readonly MemberSpec[] },
  ) => Promise<Topology>
  readonly clock: Clock
  readonly log: Logger
}

/**
 * Returns a member's id and, if it is to create the store, the initial members. A member with an empty data directory may
 * have to wait for the other gateways.
 */
export async function identifyMember(
  { storedId, ...candidate }: Candidate & { readonly storedId: number | undefined },
  deps: BootstrapDeps & { readonly random: Random },
  signal: AbortSignal,
): Promise<{ readonly id: number; readonly initialMembers: readonly MemberAddress[] }> {
  if (storedId !== undefined) return { id: storedId, initialMembers: [] }

  const id = drawMemberId(deps.random)
  if (!(await shouldCreateStore(candidate, deps, signal))) return { id, initialMembers: [] }

  deps.log.info('creating the control store', { gateways: candidate.listed })
  return { id, initialMembers: [{ id, address: candidate.address }] }
}

/** Draws the id of a new member. */
export function drawMemberId(random: Random): number {
  return ID_MIN + Math.floor(random.unit() * ID_COUNT)
}

/**
 * Returns whether this member may discard its files and rejoin. That is safe if the other members have a
 * leader and a responsive majority, because they then have every committed entry.
 *
 * A standalone member runs in a process of its own instead of a gateway. It can rejoin only by replacing a
 * member with the same address, so the store must list such a member.
 */
export async function canRejoin(
  { address, listed, isStandalone }: Candidate & { readonly isStandalone: boolean },
  deps: BootstrapDeps,
): Promise<boolean> {
  try {
    const { topology } = await findLeader(
      listed.filter((other) => other !== address),
      deps,
    )
    if (isStandalone && !topology.members.some((member) => member.address === address)) return false

    const voters = topology.members.filter(({ as }) => as === 'voter')
    const responsiveOthers = voters.filter((voter) => voter.isResponsive && voter.address !== address)
    return 2 * responsiveOthers.length > voters.length
  } catch (error) {
    if (error instanceof Fault) return false
    throw error
  }
}

/**
 * Returns true if this gateway has the lowest listed address, and no other gateway belongs to a store. Waits
 * until another gateway reports a store, or all of them have responded.
 */
async function shouldCreateStore(
  { address, listed }: Candidate,
  deps: BootstrapDeps,
  signal: AbortSignal,
): Promise<boolean> {
  const { clock, log } = deps
  if (!listed.includes(address) || listed.some((other) => other < address)) return false

  const others = listed.filter((other) => other !== address)
  const waiting = createProblemLog(log, {
    message: 'waiting for the other gateways: the control store is created once all of them have started',
    resolved: 'the other gateways have responded',
  })
  const sinceMs = clock.nowMs()

  for (;;) {
    const responses = await askAll(others, deps)
    const exists = responses.some((response) => !(response instanceof Fault) && response.store !== undefined)
    const errors = responses.filter((response) => response instanceof Fault)
    if (exists || errors.length === 0) {
      waiting.resolved()
      return !exists
    }

    if (clock.nowMs() - sinceMs > QUIET_MS)
      waiting.report({
        gateways: others.filter((_, i) => responses[i] instanceof Fault),
        error: errors[0]?.message,
      })
    await clock.sleep(RETRY_MS, signal)
  }
}

/**
 * Makes a running member a voter if the store needs it, now or later. Runs until `signal` is aborted.
 *
 * @param onSettled called whenever the store has a leader and needs no change from this member
 * @param plan chooses the membership change to request. The default is `planChange`, the rule for gateways.
 */
export async function maintainMembership(
  self: Candidate & { readonly id: number },
  deps: BootstrapDeps & { readonly onSettled: () => void; readonly plan?: typeof planChange },
  signal: AbortSignal,
): Promise<never> {
  const { ask, clock, log, onSettled, plan = planChange } = deps
  const failing = createProblemLog(log, {
    job: 'control-join',
    message: 'cannot join the control store yet',
    resolved: 'joined the control store',
  })

  let hasSettled = false
  let sinceMs = clock.nowMs()
  const pauseMs = (): number => {
    if (hasSettled) return RECHECK_MS
    return clock.nowMs() - sinceMs > QUIET_MS ? SLOW_RETRY_MS : RETRY_MS
  }

  for (;;) {
    try {
      const { address, topology } = await findLeader([...new Set([...self.listed, self.address])], deps)
      const assignments = plan(self, topology)
      if (assignments.length > 0) {
        if (hasSettled) sinceMs = clock.nowMs()
        hasSettled = false
        await ask(address, { kind: 'changeMembers', assignments })
      }

      failing.resolved()
      hasSettled = true
      onSettled()
    } catch (error) {
      if (!(error instanceof Fault) || signal.aborted) throw error
      // Log failures only while joining. If the store loses its leader later, the running member reports
      // that.
      if (!hasSettled && clock.nowMs() - sinceMs > QUIET_MS) failing.report({ error: error.message })
    }

    await clock.sleep(pauseMs(), signal)
  }
}

/**
 * Returns the membership change that this member should request from the leader, which is empty if it needs
 * none.
 *
 * The first three listed gateways vote. If fewer are listed, only the first votes, because a second voter
 * would add a point of failure. A voter keeps its vote as long as it is listed or responsive.
 */
function planChange(
  { id, address, listed }: Candidate & { readonly id: number },
  { members }: Topology,
): MemberSpec[] {
  // If this member has moved, update its address first.
  const own = members.find((member) => member.id === id)
  if (own !== undefined && own.address !== address) return [{ id, as: own.as, address }]

  // A member is gone if this one has taken over its address, or if it is neither listed nor responsive.
  const isGone = (member: (typeof members)[number]): boolean =>
    member.id !== id &&
    (member.address === address || (!listed.includes(member.address) && member.isResponsive === false))
  const voters = members.filter((member) => member.as === 'voter')
  const remaining = voters.filter((voter) => !isGone(voter))

  // Fill the vacancies with the first listed gateways that do not vote yet.
  const vacancies = (listed.length < VOTERS ? 1 : VOTERS) - remaining.length
  const successors = listed
    .filter((other) => !remaining.some((voter) => voter.address === other))
    .slice(0, Math.max(0, vacancies))
  if (own?.as === 'voter' || !successors.includes(address)) return []

  // Remove this gateway's former ids. A gateway returns with a new id if it has lost its disk, or was
  // restarted before the leader could reach it. If no former id is a voter, also remove one voter that is
  // gone.
  const former = members.filter((member) => member.id !== id && member.address === address)
  const gone = former.some(({ as }) => as === 'voter') ? [] : voters.filter(isGone).slice(0, 1)
  const removals = [...former, ...gone].map((member) => ({ id: member.id, as: 'removed' }) as const)
  return [{ id, as: 'voter', address }, ...removals]
}

/**
 * Returns the change with which a member replaces the members that had its address before, if there are any.
 */
export function planReplacement({ id, address }: MemberAddress, { members }: Topology): MemberSpec[] {
  const former = members.filter((member) => member.id !== id && member.address === address)
  if (former.length === 0) return []

  const as = former.some((member) => member.as === 'voter') ? 'voter' : 'learner'
  return [{ id, as, address }, ...former.map((member) => ({ id: member.id, as: 'removed' }) as const)]
}

/**
 * Finds the leader by querying the listed addresses. Returns its topology and the address at which it
 * responded, which is newer than its address in the store if it has moved.
 *
 * @throws Fault control/no-leader, or the error of a request to the leader
 */
async function findLeader(
  listed: readonly string[],
  deps: BootstrapDeps,
): Promise<{ address: string; topology: Topology }> {
  const responses = await askAll(listed, deps)
  const reports = listed.flatMap((address, i) => {
    const topology = responses[i]
    if (topology === undefined || topology instanceof Fault || topology.leader === 0) return []
    return [{ address, topology }]
  })

  // Use the report with the highest term, and prefer the leader's own.
  const [newest] = reports.toSorted(
    (a, b) => b.topology.term - a.topology.term || Number(isLeader(b)) - Number(isLeader(a)),
  )
  if (newest !== undefined && isLeader(newest)) return newest

  // The report is a follower's, so query the leader that it names.
  const address = newest?.topology.members.find(({ id }) => id === newest.topology.leader)?.address
  if (address !== undefined) {
    const found = { address, topology: await deps.ask(address, { kind: 'members' }) }
    if (isLeader(found)) return found
  }

  const silent = listed.filter((_, i) => responses[i] instanceof Fault)
  throw new Fault(
    'control/no-leader',
    `the control store has no leader${silent.length > 0 ? `; no response from ${silent.join(', ')}` : ''}`,
  )
}

function isLeader({ topology }: { readonly topology: Topology }): boolean {
  return topology.leader === topology.id
}

/** Requests the topology from each address in parallel. A failed request yields its Fault. */
function askAll(addresses: readonly string[], { ask }: BootstrapDeps): Promise<(Topology | Fault)[]> {
  const keepFault = (error: unknown): Fault => {
    if (error instanceof Fault) return error
    throw error
  }
  return Promise.all(addresses.map((address) => ask(address, { kind: 'members' }).catch(keepFault)))
}
