/**
 * Load balancer over the holders of the served head, the replica streams that can serve it. It picks the less
 * loaded of two candidates (Mitzenmacher, "The Power of Two Choices in Randomized Load Balancing", 2001),
 * because the least loaded of all would get the requests of all gateways at once. A holder with an open
 * circuit breaker receives only probes, and requests that no other holder can serve.
 */
import { covers, type NeededPart } from '#chain/part.ts'
import type { Link } from '#link/client.ts'
import type { Clock } from '#io/clock.ts'
import { CircuitBreaker } from './circuit-breaker.ts'
import type { Links } from './links.ts'
import type { Requirements } from './requirements.ts'

/** One stream to a replica, with this gateway's circuit breaker and load count for it. */
export interface Holder {
  readonly link: Link
  readonly breaker: CircuitBreaker
  /** Number of heavy bodies that this gateway has in flight on the stream. */
  heavy: number
}

export interface BalancerDeps {
  readonly head: { holders(): readonly string[] }
  readonly links: Pick<Links, 'get'>
  readonly clock: Clock
}

export class Balancer {
  readonly #deps: BalancerDeps
  readonly #known = new WeakMap<Link, Holder>()
  /** Cache, derived from `#addresses`. */
  readonly #byPart = new Map<NeededPart, readonly Holder[]>()
  #addresses: readonly string[] = []
  #turn = 0

  constructor(deps: BalancerDeps) {
    this.#deps = deps
  }

  /**
   * Picks a holder for a body, or returns undefined if none qualifies.
   *
   * @param fits an additional filter on the holders
   */
  pick({ part, lane }: Requirements, fits?: (link: Link) => boolean): Holder | undefined {
    const all = this.holding(part)
    const able = fits === undefined ? all : all.filter(({ link }) => fits(link))
    // Replicas that each store one part share such a body (referral.ts). It goes to the index even if that is
    // slow or busy, because only the index can check a transaction hash.
    if (able.length === 0 && part === 'all')
      return this.pick({ part: this.holding('index').length > 0 ? 'index' : 'state', lane }, fits)
    if (able.length === 0) return undefined
    const chosen = this.#ofTwo(able, lane)
    if (!chosen.breaker.isOpen || chosen.breaker.admits(this.#deps.clock.nowMs())) return chosen
    const closed = able.filter(({ breaker }) => !breaker.isOpen)
    return closed.length === 0 ? chosen : this.#ofTwo(closed, lane)
  }

  holding(part: NeededPart): readonly Holder[] {
    const addresses = this.#deps.head.holders()
    if (addresses !== this.#addresses) this.#byPart.clear()
    this.#addresses = addresses
    return this.#byPart.get(part) ?? this.#list(part)
  }

  #list(part: NeededPart): readonly Holder[] {
    const holders = this.#addresses.flatMap((address) => {
      const link = this.#deps.links.get(address)
      if (link === undefined || !covers(link.member.holds ?? 'all', part)) return []
      const holder = this.#known.get(link) ?? { link, breaker: new CircuitBreaker(), heavy: 0 }
      this.#known.set(link, holder)
      return holder
    })
    this.#byPart.set(part, holders)
    return holders
  }

  /**
   * Picks the less loaded of two holders. The first candidate is chosen round-robin, so that idle holders
   * take turns, and the second by Fibonacci hashing.
   */
  #ofTwo(holders: readonly Holder[], lane: Requirements['lane']): Holder {
    const { length } = holders
    if (length === 1) return holders[0] as Holder
    const turn = (this.#turn = (this.#turn + 1) & 0xfffffff)
    const distance = 1 + ((Math.imul(turn, 0x9e3779b1) >>> 16) % (length - 1))
    const first = holders[turn % length] as Holder
    const second = holders[(turn + distance) % length] as Holder
    return loadOf(second, lane) < loadOf(first, lane) ? second : first
  }
}

/**
 * Estimates a holder's load. Heavy calls give way to light reads, so they do not count for light reads. For
 * heavy calls, the load that the replica reports from all gateways is added.
 */
export function loadOf({ link, heavy }: Holder, lane: Requirements['lane']): number {
  if (lane === 'light') return link.inFlight() - heavy
  const status = link.lastStatus()?.status
  return link.inFlight() + (status?.kind === 'status' ? status.inFlight : 0)
}
