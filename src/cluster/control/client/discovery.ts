/**
 * Discovers the members of the control store and their leader, and routes requests to them.
 *
 * A *topology* is one member's report of the members and the leader. A *refresh* requests it from all known
 * addresses in parallel, waits for a majority plus a short grace period, and uses the most recent one.
 * Neither a dead member nor a nearby stale one can therefore decide the result.
 */
import { Fault } from '#base/lib/fault.ts'
import { distanceMs } from '#cluster/net/distance.ts'
import { type ControlCredentials, type ConnectionPoolDeps, ConnectionPool } from './connections.ts'
import type { ResponseMap, ControlRequest, Topology } from './requests.ts'

/** How long a refresh waits for further reports once a majority has responded. */
const GRACE_MS = 5
/**
 * Round trips by which an attempt's timeout is extended: one to the member, and about one from there to a
 * majority.
 */
const REQUEST_ROUND_TRIPS = 2
/** Without a failure to trigger a refresh, a client discovers new members after this time. */
const TOPOLOGY_AGE_MAX_MS = 30_000

/** The identity of the store and the addresses of its members, as last discovered. */
export interface KnownMembers {
  readonly store: string | undefined
  readonly addresses: readonly string[]
}

export interface DiscoveryDeps extends ConnectionPoolDeps {
  /**
   * Persistent member list, so that a client can start even after all its seed addresses have been replaced.
   */
  readonly cache?: { read(): KnownMembers | undefined; write(known: KnownMembers): void }
}

type TopologyReport = readonly [address: string, Topology]

export type Target = 'leader' | 'follower'

/** Sends each request to the leader or a follower, and discovers them again after a failure. */
export class MemberDiscovery {
  readonly pool: ConnectionPool
  readonly #seeds: readonly string[]
  readonly #deps: DiscoveryDeps

  #known: KnownMembers
  /** The addresses that receive requests. Undefined if the next request must refresh them first. */
  #chosen: Record<Target, string> | undefined
  /** Identity of the store. Once discovered, it never changes for this client. */
  #store: string | undefined
  #refreshedMs = 0
  /** The last leader at which a request timed out. Cleared when that member responds to a refresh. */
  #unresponsive: { readonly address: string; readonly fault: Fault } | undefined
  #refreshing: Promise<Record<Target, string>> | undefined

  constructor(seeds: readonly string[], credentials: ControlCredentials, deps: DiscoveryDeps) {
    this.#seeds = seeds
    this.#deps = deps
    this.#known = deps.cache?.read() ?? { store: undefined, addresses: [] }
    this.pool = new ConnectionPool(() => ({ ...credentials, cluster: this.#store }), deps)
  }

  /**
   * Makes one attempt at a request. If a member rejects it and names the leader, the next attempt goes to
   * that leader. After a network failure, or if no leader is known, the next attempt refreshes first.
   */
  async request<R extends ControlRequest>(
    target: Target,
    request: R,
    timeoutMs: number,
  ): Promise<ResponseMap[R['kind']]> {
    if (this.#deps.clock.nowMs() - this.#refreshedMs > TOPOLOGY_AGE_MAX_MS) this.#chosen = undefined
    const chosen = this.#chosen ?? (await this.#refreshOnce(timeoutMs))

    try {
      // Fail at once if this leader has already timed out. Followers keep reporting a dead leader until their
      // election ends, and a second timeout would take longer than that election.
      if (target === 'leader' && chosen.leader === this.#unresponsive?.address) throw this.#unresponsive.fault

      const networkMs = REQUEST_ROUND_TRIPS * this.#farthestMs()
      const response = await this.pool.request(chosen[target], request, timeoutMs + networkMs)
      if (request.kind === 'changeMembers') this.#remember(response as Topology, [])
      return response
    } catch (error) {
      if (error instanceof Fault) this.#onFailure(target, chosen, error)
      throw error
    }
  }

  /** Decides where the next attempt goes, after a request to `chosen[target]` has failed. */
  #onFailure(target: Target, chosen: Record<Target, string>, fault: Fault): void {
    if (fault.code === 'net/timeout' && target === 'leader')
      this.#unresponsive = { address: chosen.leader, fault }

    // Keep the addresses if the store rejected the request itself, or if another request has replaced them.
    const isRightMember = fault.code.startsWith('control/') && fault.code !== 'control/no-leader'
    if (isRightMember || this.#chosen !== chosen) return

    const { leader } = fault.detail
    const isRedirect = typeof leader === 'string' && this.#known.addresses.includes(leader)
    this.#chosen = isRedirect ? { ...chosen, leader } : undefined
  }

  /** Returns the round trip to the farthest connected member. */
  #farthestMs(): number {
    return Math.max(0, ...this.#known.addresses.map((address) => distanceMs(this.pool.roundTripTo(address))))
  }

  /** Starts a refresh, or joins the one in progress. */
  #refreshOnce(timeoutMs: number): Promise<Record<Target, string>> {
    this.#refreshing ??= this.#refresh(timeoutMs).finally(() => {
      this.#refreshing = undefined
    })
    return this.#refreshing
  }

  /** Queries the members, and chooses the leader and a random follower of it. */
  async #refresh(timeoutMs: number): Promise<Record<Target, string>> {
    const { clock, random } = this.#deps
    const reports = await this.#queryAll(timeoutMs)
    const [address, freshest] = freshestOf(reports)
    if (reports.some(([, { store }]) => store !== freshest.store))
      throw new Fault(
        'control/store-mismatch',
        'the addresses belong to different control stores: check --control',
      )

    // Forget old addresses only if a majority has responded, because a minority's member list may be stale.
    this.#store = freshest.store
    const { leader, members } = freshest
    this.#remember(freshest, hasMajority(reports) ? [] : this.#known.addresses)

    // If the leader is unknown, or none of its followers has responded, use the member with the freshest
    // report.
    const leaderAddress = members.find(({ id }) => id === leader)?.address
    const followers = reports.filter(
      ([from, topology]) =>
        from !== leaderAddress && topology.leader === leader && this.#known.addresses.includes(from),
    )
    const [follower] = followers[Math.floor(random.unit() * followers.length)] ?? [address]

    this.#refreshedMs = clock.nowMs()
    this.#chosen = { leader: leaderAddress ?? address, follower }
    return this.#chosen
  }

  /**
   * Sets the known addresses to the topology's members plus `alsoKept`, and caches them if they have changed.
   */
  #remember({ store, members }: Topology, alsoKept: readonly string[]): void {
    const known = { store, addresses: [...new Set([...alsoKept, ...members.map(({ address }) => address)])] }
    if (JSON.stringify(known) !== JSON.stringify(this.#known)) this.#deps.cache?.write(known)
    this.#known = known
  }

  /** Requests the topology from all seeds and known members. Returns at least one report, or throws. */
  async #queryAll(timeoutMs: number): Promise<TopologyReport[]> {
    const reports: TopologyReport[] = []
    const enough = Promise.withResolvers<void>()
    const queries = [...new Set([...this.#seeds, ...this.#known.addresses])].map(async (address) => {
      const topology = await this.pool.request(address, { kind: 'members' }, timeoutMs)
      if (address === this.#unresponsive?.address) this.#unresponsive = undefined

      // Check the store's identity, because a cached address may belong to another store by now. Only before
      // the first discovery is a seed trusted without this check.
      const isOurs =
        (this.#store === undefined && this.#seeds.includes(address)) || topology.store === this.#known.store
      if (!isOurs || topology.members.length === 0)
        throw new Fault('control/no-leader', `${address} is not a member of this control store`)

      reports.push([address, topology])
      if (hasMajority(reports)) enough.resolve()
    })

    await Promise.any(queries).catch(({ errors }: AggregateError) => {
      // Every query has failed. If a seed has reported a wrong secret or cluster, throw that error, because
      // it is more useful than that of a member that is down. The same error from a cached address would
      // mislead, because another process may have taken over that address.
      const seedErrors = (errors as Fault[]).slice(0, new Set(this.#seeds).size)
      const mismatch = seedErrors.find(
        ({ code }) => code === 'handshake/secret' || code === 'handshake/cluster',
      )
      throw mismatch ?? errors[0]
    })

    await Promise.race([
      Promise.allSettled(queries),
      enough.promise.then(() => this.#deps.clock.sleep(GRACE_MS)),
    ])
    return reports
  }
}

function freshestOf(reports: readonly TopologyReport[]): TopologyReport {
  return reports.reduce((best, next) => (isFresher(next[1], best[1]) ? next : best))
}

/** Checks whether a majority of the voters in the freshest topology has responded. */
function hasMajority(reports: readonly TopologyReport[]): boolean {
  const voters = freshestOf(reports)[1].members.filter(({ as }) => as === 'voter')
  const responded = voters.filter(({ id }) => reports.some(([, topology]) => topology.id === id))
  return 2 * responded.length > voters.length
}

/**
 * Compares by commit index, then by term, and then prefers the topology that knows a leader (0 means none).
 */
function isFresher(a: Topology, b: Topology): boolean {
  return (a.commit - b.commit || a.term - b.term || a.leader - b.leader) > 0
}
