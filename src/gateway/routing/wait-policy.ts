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
import type { Head } from '#gateway/head/head.ts'
import { gatewayLimits } from '#gateway/limits.ts'
import type { Balancer } from './balancer.ts'
import type { Links } from './links.ts'

const OUTAGE_WAIT_MS = gatewayLimits.outageWaitMaxMs.value
const STAND_IN_DELAY_MS = gatewayLimits.standInDelayMs.value
/** A replica that falls silent with this many requests in flight is more likely busy than stalled. */
export const BUSY_REQUESTS_MIN = 64
const BUSY_WAIT_MS = 3_000
const SILENT_MS = gatewayLimits.statusTimeoutMs.value

interface Deps {
  readonly head: Pick<Head, 'served' | 'holders'>
  readonly links: Pick<Links, 'all'>
  readonly balancer: Pick<Balancer, 'holding'>
  readonly clock: Clock
}

export class WaitPolicy {
  readonly #deps: Deps
  /** When each part was first missed among `#holders`. */
  readonly #absentSinceMs = new Map<NeededPart, number>()
  #holders: readonly string[] = []
  /** When a request first found no head to bind to, while this position was served. */
  #unbound: { readonly position: number | undefined; readonly sinceMs: number } | undefined
  /** The requests that were in flight when replicas fell silent, and since when they are counted. */
  #unanswered = { count: 0, sinceMs: Number.NEGATIVE_INFINITY }

  constructor(deps: Deps) {
    this.#deps = deps
  }

  /** Returns how long no replica has had this part at the served head, or undefined if one has it. */
  absentMs(part: NeededPart): number | undefined {
    const { head, balancer, clock } = this.#deps
    const parts = part === 'all' ? (['state', 'index'] as const) : [part]
    if (parts.every((each) => balancer.holding(each).length > 0)) return undefined
    if (this.#holders !== head.holders()) this.#absentSinceMs.clear()
    this.#holders = head.holders()
    const nowMs = clock.nowMs()
    const sinceMs = this.#absentSinceMs.get(part) ?? nowMs
    this.#absentSinceMs.set(part, sinceMs)
    return nowMs - sinceMs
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
    if (this.#unbound === undefined || this.#unbound.position !== served?.position)
      this.#unbound = { position: served?.position, sinceMs: clock.nowMs() }
    return clock.nowMs() - this.#unbound.sinceMs < OUTAGE_WAIT_MS
  }

  /**
   * Returns true if a member has a block with this number. An announcement counts only without a master to ask,
   * because it outlives a reorg to a shorter chain.
   */
  exists(number: number): boolean {
    const { links } = this.#deps
    const masters = links.all('master')
    return [...masters, ...links.all('replica')].some((link) => {
      const status = link.lastStatus()?.status
      if (status === undefined) return false
      if (status.kind === 'masterStatus') return status.client.number >= number
      return (
        status.head.head.number >= number || (masters.length === 0 && (status.announcedNumber ?? 0) >= number)
      )
    })
  }
}

/** Returns true for a replica that is connected and was ready, but whose status is overdue. */
export function isStalled(link: Link, clock: Clock): boolean {
  const last = link.lastStatus()
  return last?.status.phase === 'ready' && clock.nowMs() - last.atMs > SILENT_MS
}
