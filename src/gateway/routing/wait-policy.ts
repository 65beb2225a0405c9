/**
 * Decides whether a request that no replica can serve yet should keep waiting.
 *
 * A request waits until its own deadline for what is known to be on its way: a stalled replica that is still
 * connected, or a block that exists. If replicas are unreachable or the gateway has no head, requests wait only for
 * the first seconds of that outage, which covers a restart. After that they fail quickly, so that callers can use
 * another endpoint.
 */
import { covers, type NeededPart } from '#chain/part.ts'
import type { Clock } from '#io/clock.ts'
import type { Link } from '#link/client.ts'
import type { HeadView } from '#gateway/head/head.ts'
import { feedPositionOf } from '#gateway/head/leases/messages.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { HeadContext } from '#chain/block/head-context.ts'
import { STATUS_TIMEOUT_MS } from '#gateway/head/machine/liveness.ts'
import { STATUS_INTERVAL_MS } from '#link/codec/link.ts'
import type { RoundTripView } from '#net/round-trip.ts'
import { distanceMs, isFarther, SAME_DISTANCE_MS } from '#net/distance.ts'
import type { Balancer } from './balancer.ts'
import { feedOf, type Links } from './links.ts'

const OUTAGE_WAIT_MS = gatewayLimits.outageWaitMaxMs.value
const LEASE_WAIT_MS = gatewayLimits.leaseWaitMaxMs.value
const STAND_IN_DELAY_MS = gatewayLimits.standInDelayMs.value
/** A replica that falls silent with this many requests in flight is more likely busy than stalled. */
export const BUSY_REQUESTS_MIN = 64
const BUSY_WAIT_MS = 3_000

interface Deps {
  readonly head: Pick<HeadView, 'served' | 'outages' | 'withoutLeaseMs'>
  readonly links: Pick<Links, 'all'>
  readonly balancer: Pick<Balancer, 'holding'>
  readonly clock: Clock
}

export class WaitPolicy {
  readonly #deps: Deps
  /** When a request first found that the gateway has no head yet. */
  #headlessSinceMs: number | undefined
  /** The requests that were in flight when replicas fell silent, and since when they are counted. */
  #unanswered = { count: 0, sinceMs: Number.NEGATIVE_INFINITY }
  /** When a request for this position was first about to go to a far replica. */
  #sentFar = { position: -1, sinceMs: 0 }

  constructor(deps: Deps) {
    this.#deps = deps
  }

  /** Returns how long no replica has had this part at the served head, or undefined if one has it. */
  absentMs(part: NeededPart): number | undefined {
    const { head, balancer, clock } = this.#deps
    const parts = part === 'all' ? (['state', 'index'] as const) : [part]
    if (parts.every((each) => balancer.holding(each).length > 0)) return undefined
    return Math.max(0, clock.nowMs() - head.outages.sinceMs(part))
  }

  /**
   * Returns until when a request should wait for a nearer replica to reach a new head, instead of going to
   * `chosen`, or undefined if it should not. The wait ends once it has cost as much as the detour would have.
   */
  expectsNearerUntilMs(chosen: Link, at: HeadContext, part: NeededPart): number | undefined {
    const { links, balancer, clock } = this.#deps
    const farMs = distanceMs(chosen.roundTrip)
    if (farMs <= SAME_DISTANCE_MS) return undefined
    const nowMs = clock.nowMs()
    if (this.#sentFar.position !== at.position) this.#sentFar = { position: at.position, sinceMs: nowMs }
    const isNearer = ({ roundTrip }: Link): boolean => isFarther(chosen.roundTrip, roundTrip)
    const { sinceMs } = this.#sentFar
    if (nowMs >= sinceMs + farMs || balancer.holding(part).some(({ link }) => isNearer(link)))
      return undefined
    const nearer = links
      .all('replica')
      .filter((link) => isNearer(link) && covers(link.member.holds ?? 'all', part))
      .filter((link) => feedOf(link.member) === feedOf(chosen.member) && isWithin(1, link, at, clock))
    const untilMs = sinceMs + farMs - Math.min(...nearer.map(({ roundTrip }) => distanceMs(roundTrip)))
    return nowMs < untilMs ? untilMs : undefined
  }

  /** Records that a request was in flight at a replica that has fallen silent. */
  noteUnanswered(): void {
    const nowMs = this.#deps.clock.nowMs()
    if (nowMs - this.#unanswered.sinceMs >= BUSY_WAIT_MS) this.#unanswered = { count: 0, sinceMs: nowMs }
    this.#unanswered.count++
  }

  /**
   * Returns true if an execution client should serve this part. A burst can delay a replica's status too, and must
   * not move to the node, so a replica that fell silent under load gets more time.
   */
  needsStandIn(part: NeededPart): boolean {
    const { count, sinceMs } = this.#unanswered
    const isBusy = count >= BUSY_REQUESTS_MIN && this.#deps.clock.nowMs() - sinceMs < BUSY_WAIT_MS
    return (this.absentMs(part) ?? 0) >= STAND_IN_DELAY_MS && !isBusy
  }

  /** Returns true if this part has no replica, but one can be expected. */
  expectsReplica(part: NeededPart): boolean {
    const { links, clock } = this.#deps
    const absentMs = this.absentMs(part)
    if (absentMs === undefined) return false
    const mayServe = ({ member }: Link): boolean => part === 'all' || covers(member.holds ?? 'all', part)
    return (
      absentMs < OUTAGE_WAIT_MS ||
      links.all('replica').some((link) => mayServe(link) && isStalled(link, clock))
    )
  }

  /** Returns true if a head at or above `minBlock` can be expected. Call it when a request has found none. */
  expectsHead(minBlock: number): boolean {
    const { head, clock } = this.#deps
    const served = head.served()
    if (served !== undefined && served.head.number < minBlock) return this.exists(minBlock)
    if (served !== undefined) return (head.withoutLeaseMs?.() ?? 0) < LEASE_WAIT_MS
    this.#headlessSinceMs ??= clock.nowMs()
    return clock.nowMs() - this.#headlessSinceMs < OUTAGE_WAIT_MS
  }

  /**
   * Returns true if a member has a block with this number. An announcement counts only without a master to ask,
   * and a replica's head only if it is not older than the served one, because both outlive a reorg to a shorter chain.
   */
  exists(number: number): boolean {
    const { links, head } = this.#deps
    const served = head.served()
    const masters = links.all('master')
    return [...masters, ...links.all('replica')].some((link) => {
      const status = link.lastStatus()?.status
      if (status === undefined) return false
      if (status.kind === 'masterStatus') return status.client.number >= number
      if (masters.length === 0 && (status.announcedNumber ?? 0) >= number) return true
      return status.head.head.number >= number && !(served && precedes(link, status.head, served))
    })
  }
}

/** Returns true if a replica's head is older than the served one. The positions of two feeds are unrelated. */
function precedes(
  { member }: Link,
  own: HeadContext,
  served: HeadContext & { readonly feed?: string },
): boolean {
  const isSameFeed = served.feed === undefined || served.feed === feedOf(member)
  return isSameFeed && own.position < feedPositionOf(served)
}

/** Returns true for a replica that is connected and was ready, but whose status is overdue. */
export function isStalled(link: Link, clock: Clock): boolean {
  return link.lastStatus()?.status.phase === 'ready' && !isResponsive(link, clock)
}

/** Returns true for a member that has sent a status, and whose next one is not overdue. */
export function isResponsive(link: Link, clock: Clock): boolean {
  const last = link.lastStatus()
  return last !== undefined && clock.nowMs() - last.atMs <= statusTimeoutMs(link.roundTrip)
}

/**
 * Returns how long a member may go without a status before it receives no requests. Distance alone does not
 * widen the gap between two statuses, but one that TCP has to retransmit is late by a round trip and 200 ms.
 */
export function statusTimeoutMs(roundTrip: RoundTripView): number {
  return Math.min(2 * STATUS_INTERVAL_MS + roundTrip.timeoutMs(), STATUS_TIMEOUT_MS.max)
}

/** Returns true for a responsive, ready replica that is at most this many blocks behind a head. */
export function isWithin(blocks: number, link: Link, { head }: HeadContext, clock: Clock): boolean {
  const status = link.lastStatus()?.status
  const number = status?.phase === 'ready' ? status.head?.head.number : undefined
  return number !== undefined && number + blocks >= head.number && isResponsive(link, clock)
}
