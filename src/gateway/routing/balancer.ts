/**
 * Load balancer over the replicas. A replica has one connection, or *stream*, for each RPC thread, and the
 * streams that can serve the served head are called *holders*. A request body is in the `light` *lane* if
 * each of its calls reads one block or account, and otherwise in the `heavy` one. It needs a *part* of the
 * chain: the `state`, the `index` of transactions, receipts and logs, `all`, or only `headers`.
 *
 * The *local* holder, which runs in this thread, gets every request whose data it has, because sending a light read
 * elsewhere costs more than serving it. Heavy requests spill over if it has a queue and another holder is much less busy.
 * Traces have no such preference.
 *
 * Otherwise, among the nearest holders, it picks the less loaded of two candidates (Mitzenmacher, "The Power of Two
 * Choices in Randomized Load Balancing", 2001), because the least loaded of all would get the requests of all
 * gateways at once. A request spills over to a farther holder if that should respond sooner, because of the
 * queue at the near one.
 *
 * A holder without the full state receives the requests that suit it, such as most EVM calls and reads of one
 * block. It receives others only while the complete replicas are saturated. To even out the load, it gets a
 * larger share of the heavy requests that suit it.
 *
 * A holder's *circuit breaker* opens when it keeps failing. It then receives only occasional requests that
 * test whether it has recovered, and those that no other holder can serve.
 */
import { covers, type NeededPart } from '#ethereum/chain/part.ts'
import type { Link } from '#cluster/link/client.ts'
import type { Clock } from '#base/io/clock.ts'
import { distanceMs, splitByDistance } from '#cluster/net/distance.ts'
import type { RoundTripView } from '#cluster/net/round-trip.ts'
import { CircuitBreaker } from './circuit-breaker.ts'
import type { Links } from './links.ts'
import { routingLimits } from './limits.ts'
import { fetchesState } from './members.ts'
import type { Requirements } from './requirements.ts'

type Lane = Requirements['lane']

/**
 * How much longer a round trip within a LAN or a zone may be than one within a host. Between zones it is
 * usually more.
 */
const SAME_ZONE_MS = 0.3
/** The initial estimate of a service time, and its lower bound. */
const SERVICE_MS_FIRST = 0.1
const SERVICE_MS_MIN = 0.001
/** The factor by which one response moves the estimate of a service time. */
const SERVICE_STEP = 1.25
/** The limit of `#heavyDeficit`, so that only recent traffic counts. */
const HEAVY_DEFICIT_MAX = 64

/**
 * One stream to a replica that has the served head, with this gateway's circuit breaker and load count for
 * it.
 */
export interface Holder {
  readonly link: Link
  readonly breaker: CircuitBreaker
  /** Number of heavy bodies that this gateway has in flight on the stream. */
  heavy: number
  /** The median time that one request in flight adds to the response time of the next. */
  readonly serviceMs: Record<Lane, number>
}

export interface BalancerDeps {
  readonly head: { holders(): readonly string[] }
  readonly links: Pick<Links, 'get'>
  readonly clock: Clock
}

export class Balancer {
  readonly #deps: BalancerDeps

  /** The state of each stream, which is kept while the stream is temporarily without the served head. */
  readonly #known = new WeakMap<Link, Holder>()
  /** The holders of each part, cached until `#addresses` changes. */
  readonly #byPart = new Map<NeededPart, readonly Holder[]>()
  #addresses: readonly string[] = []

  /** The round-robin counter. */
  #turn = 0
  /** How many fewer heavy requests the holders without the full state have received than in an even spread. */
  #heavyDeficit = 0
  /** True if a holder lacked the full state when the holders were last listed. */
  hasOnDemand = false

  constructor(deps: BalancerDeps) {
    this.#deps = deps
  }

  /**
   * Picks a holder for a body, or returns undefined if none qualifies.
   *
   * @param fits an additional filter on the holders
   */
  pick(needs: Requirements, fits?: (link: Link) => boolean): Holder | undefined {
    const all = this.holding(this.partFor(needs.part))
    const able = fits === undefined ? all : all.filter(({ link }) => fits(link))
    if (able.length === 0) return undefined

    const chosen = this.#choose(able, needs)
    if (!chosen.breaker.isOpen || chosen.breaker.admits(this.#deps.clock.nowMs())) return chosen

    // The chosen holder's circuit breaker is open, so choose another one if there is any.
    const closed = able.filter(({ breaker }) => !breaker.isOpen)
    return closed.length === 0 ? chosen : this.#choose(closed, needs)
  }

  /** Returns true if the local holder is the first choice for a body. */
  prefersLocal(needs: Requirements): boolean {
    return preferredLocal(this.holding(needs.part), needs) !== undefined
  }

  /**
   * Returns the part of the chain by which a body is routed. If the body needs all parts and no replica
   * stores them all, it goes to a replica with the index first, because only that can check a transaction
   * hash.
   */
  partFor(needed: NeededPart): NeededPart {
    if (needed !== 'all' || this.holding('all').length > 0) return needed
    return this.holding('index').length > 0 ? 'index' : 'headers'
  }

  /** Returns the holders that store a part of the chain. */
  holding(part: NeededPart): readonly Holder[] {
    const addresses = this.#deps.head.holders()
    if (addresses !== this.#addresses) {
      this.#byPart.clear()
      this.#addresses = addresses
      this.hasOnDemand = this.#list('headers').some(({ link }) => fetchesState(link))
    }
    return this.#byPart.get(part) ?? this.#list(part)
  }

  #list(part: NeededPart): readonly Holder[] {
    const holders: Holder[] = []
    for (const address of this.#addresses) {
      const link = this.#deps.links.get(address)
      if (link === undefined || !covers(link.member.holds ?? 'all', part)) continue

      const holder = this.#known.get(link) ?? createHolder(link)
      this.#known.set(link, holder)
      holders.push(holder)
    }

    this.#byPart.set(part, holders)
    return holders
  }

  #choose(holders: readonly Holder[], needs: Requirements): Holder {
    // Do not advance the counter for a single candidate. That is often all that is left for a request's
    // second attempt, which would otherwise use up a turn and skew the round-robin.
    if (holders.length === 1) return holders[0] as Holder

    const local = preferredLocal(holders, needs)
    if (local !== undefined) return needs.lane === 'light' ? local : this.#spill(local, holders, needs)

    this.#turn = (this.#turn + 1) & 0xfffffff
    const chosen = this.hasOnDemand
      ? this.#chooseByState(holders, needs)
      : soonest(holders, needs.lane, this.#turn)
    return needs.usesTraceCache ? tracingFirst(holders, chosen, this.#turn) : chosen
  }

  /**
   * Chooses between the local holder and the others for a heavy request. Another one must halve the wait, because its load
   * is only known from its last status, and threads that are equally busy gain nothing by exchanging requests.
   */
  #spill(local: Holder, holders: readonly Holder[], needs: Requirements): Holder {
    const load = loadOf(local, 'heavy')
    if (load < routingLimits.localHeavyLoadMax.value) return local

    const other = this.#choose(
      holders.filter((holder) => holder !== local),
      needs,
    )
    if (fetchesState(other.link) && !needs.suitsOnDemand && !fetchesState(local.link)) return local

    const savedMs = (load - 2 * loadOf(other, 'heavy')) * local.serviceMs.heavy
    return savedMs > distanceMs(other.link.roundTrip) ? other : local
  }

  /**
   * Chooses between the holders that have the full state and those that fetch it on demand. A request that
   * suits both goes to whichever should respond sooner, and any other to a complete replica unless that is
   * saturated.
   *
   * Each heavy request that bypasses the on-demand holders adds to `#heavyDeficit`. While there is a deficit,
   * heavy requests that suit them go to them first.
   */
  #chooseByState(holders: readonly Holder[], { lane, suitsOnDemand, needsComplete }: Requirements): Holder {
    const turn = this.#turn
    const reducesDeficit = lane === 'heavy' && this.#heavyDeficit >= 1
    if (suitsOnDemand && !reducesDeficit) return soonest(holders, lane, turn)

    const { complete, fetching } = Object.groupBy(holders, ({ link }) =>
      fetchesState(link) ? 'fetching' : 'complete',
    )
    if (complete === undefined || fetching === undefined) return soonest(holders, lane, turn)

    const withState = soonest(complete, lane, turn)
    const onDemand = soonest(fetching, lane, turn)

    // Reduce the deficit with a request that suits an on-demand replica, unless that replica would be slower.
    if (suitsOnDemand) {
      if (delayMs(onDemand, lane) > delayMs(withState, lane) + SAME_ZONE_MS) return withState
      this.#heavyDeficit--
      return onDemand
    }

    // Any other request goes to a complete replica, unless that has much more load than the on-demand one. A
    // request that `needsComplete` stays with the complete replica however busy it is.
    const excess = loadOf(withState, lane) - loadOf(onDemand, lane)
    if (!needsComplete && excess > routingLimits.completeExcessLoadMax.value) return onDemand

    // In an even spread, the on-demand holders would get this many heavy requests for each one that the
    // complete holders get. Add them to the deficit.
    const skipped = lane === 'heavy' ? fetching.length / complete.length : 0
    this.#heavyDeficit = Math.min(HEAVY_DEFICIT_MAX, this.#heavyDeficit + skipped)
    return withState
  }
}

/** Returns the local holder, unless the body is a trace, or another holder has state for it that the local one lacks. */
function preferredLocal(holders: readonly Holder[], needs: Requirements): Holder | undefined {
  if (needs.usesTraceCache || needs.isBackfill) return undefined

  const local = holders.find(({ link }) => link.isLocal)
  if (local === undefined || needs.suitsOnDemand || !fetchesState(local.link)) return local
  return holders.every(({ link }) => fetchesState(link)) ? local : undefined
}

/**
 * Picks the holder for a trace: the nearest complete replica with the lowest name, unless it is much busier
 * than `other`, the usual choice. All gateways of a zone then fill the same replica's trace cache. They
 * cannot distribute traces by block instead, because a gateway does not know the block of a transaction.
 */
function tracingFirst(holders: readonly Holder[], other: Holder, turn: number): Holder {
  const complete = holders.filter(({ link }) => !fetchesState(link))
  if (complete.length === 0) return other

  const [near] = splitByZone(complete)
  const [name] = near.map(({ link }) => link.member.name).sort()
  const chosen = ofTwo(
    near.filter(({ link }) => link.member.name === name),
    'heavy',
    turn,
  )

  const excess = loadOf(chosen, 'heavy') - loadOf(other, 'heavy')
  return excess > routingLimits.tracingExcessLoadMax.value ? other : chosen
}

function createHolder(link: Link): Holder {
  const serviceMs = { light: SERVICE_MS_FIRST, heavy: SERVICE_MS_FIRST }
  return { link, breaker: new CircuitBreaker(), heavy: 0, serviceMs }
}

/** Picks one of the nearest holders, unless a farther one should respond sooner. */
function soonest(holders: readonly Holder[], lane: Lane, turn: number): Holder {
  const [near, far] = splitByZone(holders)
  const chosen = ofTwo(near, lane, turn)
  if (far.length === 0) return chosen

  const other = soonest(far, lane, turn)
  return delayMs(other, lane) < delayMs(chosen, lane) ? other : chosen
}

/**
 * Splits holders into the nearest ones and the rest.
 *
 * Round trips alone cannot rank the zones of one region, because jitter exceeds their differences. So the
 * near holders are narrowed down further only if one of them is on this host, and therefore known to be the
 * nearest.
 */
function splitByZone(holders: readonly Holder[]): readonly [near: readonly Holder[], far: readonly Holder[]] {
  const [near, far] = splitByDistance(holders, roundTripOf)

  let limitMs = Number.POSITIVE_INFINITY
  for (const { link } of near)
    if (link.isSameHost) limitMs = Math.min(limitMs, distanceMs(link.roundTrip) + SAME_ZONE_MS)

  const isOutside = ({ link }: Holder): boolean => !link.isSameHost && distanceMs(link.roundTrip) > limitMs
  if (!near.some(isOutside)) return [near, far]
  return [near.filter((holder) => !isOutside(holder)), [...near.filter(isOutside), ...far]]
}

/**
 * Picks the less loaded of two holders. The first candidate is chosen round-robin, so that requests are
 * spread over idle holders, and the second by Fibonacci hashing.
 */
function ofTwo(holders: readonly Holder[], lane: Lane, turn: number): Holder {
  const { length } = holders
  if (length === 1) return holders[0] as Holder

  const offset = 1 + ((Math.imul(turn, 0x9e3779b1) >>> 16) % (length - 1))
  const first = holders[turn % length] as Holder
  const second = holders[(turn + offset) % length] as Holder
  return loadOf(second, lane) < loadOf(first, lane) ? second : first
}

/**
 * Estimates what the network and the queue add to a response time. The service time counts only for queued
 * requests, so a slow holder is not avoided while it is idle.
 */
function delayMs(holder: Holder, lane: Lane): number {
  return distanceMs(holder.link.roundTrip) + loadOf(holder, lane) * holder.serviceMs[lane]
}

export function roundTripOf({ link }: Holder): RoundTripView {
  return link.roundTrip
}

/**
 * Updates a holder's service time with a response that took `tookMs`, and whose request was sent at the given
 * `load`. The estimate takes one step towards each sample, so it follows the median, and a long trace or a
 * pause moves it no more than any other response.
 */
export function observeResponse(
  { link, serviceMs }: Holder,
  lane: Lane,
  { load, tookMs }: { readonly load: number; readonly tookMs: number },
): void {
  // The sample is the response time without the network, divided among this request and those ahead of it.
  const isSlower = (tookMs - distanceMs(link.roundTrip)) / (load + 1) > serviceMs[lane]
  serviceMs[lane] = Math.max(SERVICE_MS_MIN, serviceMs[lane] * (isSlower ? SERVICE_STEP : 1 / SERVICE_STEP))
}

/**
 * Estimates a holder's load. A replica runs light reads before heavy calls, so heavy calls do not count for a
 * light read. For a heavy call, the load that the replica reports from all gateways is added.
 */
export function loadOf({ link, heavy }: Holder, lane: Lane): number {
  if (lane === 'light') return link.inFlight() - heavy
  const status = link.lastStatus()?.status
  return link.inFlight() + (status?.kind === 'status' ? status.inFlight : 0)
}
