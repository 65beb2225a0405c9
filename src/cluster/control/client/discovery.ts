/**
 * Discovers the members of the control store and their leader, and routes requests to them.
 *
 * A refresh queries all known addresses in parallel, waits for a majority plus a short grace period, and uses
 * the most recent topology. Neither a dead member nor a nearby stale one can therefore decide the result.
 */
import { Fault } from '#base/lib/fault.ts'
import { distanceMs } from '#cluster/net/distance.ts'
import { type ControlCredentials, type ConnectionPoolDeps, ConnectionPool } from './connections.ts'
import type { ResponseMap, ControlRequest, Topology } from './requests.ts'

const GRACE_MS = 5
/** One to the member, and about one from there to a majority. An attempt's timeout is extended by them. */
const REQUEST_ROUND_TRIPS = 2
/** Without a failure to trigger a refresh, a client discovers new members after this time. */
const TOPOLOGY_AGE_MAX_MS = 30_000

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

export class MemberDiscovery {
  readonly pool: ConnectionPool
  readonly #seeds: readonly string[]
  readonly #deps: DiscoveryDeps
  #known: KnownMembers
  #chosen: Record<Target, string> | undefined
  /** Identity of the store. Once discovered, it never changes for this client. */
  #store: string | undefined
  #refreshedMs = 0
  /** The member that last let a request time out, until it responds to a refresh. */
  #silent: { readonly address: string; readonly fault: Fault } | undefined
  #refreshing: Promise<Record<Target, string>> | undefined

  constructor(seeds: readonly string[], call: ControlCredentials, deps: DiscoveryDeps) {
    this.#seeds = seeds
    this.#deps = deps
    this.#known = deps.cache?.read() ?? { store: undefined, addresses: [] }
    this.pool = new ConnectionPool(() => ({ ...call, cluster: this.#store }), deps)
  }

  /**
   * Makes one attempt at a request. If it fails, the next attempt follows the redirect or refreshes first.
   */
  async request<R extends ControlRequest>(
    target: Target,
    request: R,
    timeoutMs: number,
  ): Promise<ResponseMap[R['kind']]> {
    if (this.#deps.clock.nowMs() - this.#refreshedMs > TOPOLOGY_AGE_MAX_MS) this.#chosen = undefined
    const chosen =
      this.#chosen ??
      (await (this.#refreshing ??= this.#refresh(timeoutMs).finally(() => (this.#refreshing = undefined))))
    try {
      // The others name a lost leader until their election ends, and another timeout would outlast that.
      if (target === 'leader' && chosen.leader === this.#silent?.address) throw this.#silent.fault
      const networkMs = REQUEST_ROUND_TRIPS * this.#farthestMs()
      const response = await this.pool.request(chosen[target], request, timeoutMs + networkMs)
      if (request.kind === 'changeMembers') this.#remember(response as Topology, [])
      return response
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      if (error.code === 'net/timeout' && target === 'leader')
        this.#silent = { address: chosen.leader, fault: error }
      const { leader } = error.detail
      const isRedirect = typeof leader === 'string' && this.#known.addresses.includes(leader)
      const isRightMember = error.code.startsWith('control/') && error.code !== 'control/no-leader'
      if (this.#chosen === chosen && !isRightMember)
        this.#chosen = isRedirect ? { ...chosen, leader } : undefined
      throw error
    }
  }

  #farthestMs(): number {
    return Math.max(0, ...this.#known.addresses.map((address) => distanceMs(this.pool.roundTripTo(address))))
  }

  async #refresh(timeoutMs: number): Promise<Record<Target, string>> {
    const { clock, random } = this.#deps
    const reports = await this.#queryAll(timeoutMs)
    const [address, freshest] = freshestOf(reports)
    if (reports.some(([, { store }]) => store !== freshest.store))
      throw new Fault(
        'control/store-mismatch',
        'the addresses belong to different control stores: check --control',
      )
    this.#store = freshest.store
    const { leader, members } = freshest
    this.#remember(freshest, hasMajority(reports) ? [] : this.#known.addresses)
    const leading = members.find(({ id }) => id === leader)?.address
    const followers = reports.filter(
      ([at, its]) => at !== leading && its.leader === leader && this.#known.addresses.includes(at),
    )
    const [follower] = followers[Math.floor(random.unit() * followers.length)] ?? [address]
    this.#refreshedMs = clock.nowMs()
    this.#chosen = { leader: leading ?? address, follower }
    return this.#chosen
  }

  #remember({ store, members }: Topology, alsoKept: readonly string[]): void {
    const known = { store, addresses: [...new Set([...alsoKept, ...members.map(({ address }) => address)])] }
    if (JSON.stringify(known) !== JSON.stringify(this.#known)) this.#deps.cache?.write(known)
    this.#known = known
  }

  async #queryAll(timeoutMs: number): Promise<TopologyReport[]> {
    const reports: TopologyReport[] = []
    const enough = Promise.withResolvers<void>()
    const queries = [...new Set([...this.#seeds, ...this.#known.addresses])].map(async (address) => {
      const topology = await this.pool.request(address, { kind: 'members' }, timeoutMs)
      if (address === this.#silent?.address) this.#silent = undefined
      // A cached address may belong to another store by now.
      const isOurs =
        (this.#store === undefined && this.#seeds.includes(address)) || topology.store === this.#known.store
      if (!isOurs || topology.members.length === 0)
        throw new Fault('control/no-leader', `${address} is not a member of this control store`)
      reports.push([address, topology])
      if (hasMajority(reports)) enough.resolve()
    })
    await Promise.any(queries).catch(({ errors }: AggregateError) => {
      // A wrong secret or another store is a more useful error than a member that is down, unless only a cached
      // address has it.
      const ofSeeds = (errors as Fault[]).slice(0, new Set(this.#seeds).size)
      throw (
        ofSeeds.find(({ code }) => code === 'handshake/secret' || code === 'handshake/cluster') ?? errors[0]
      )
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

function hasMajority(reports: readonly TopologyReport[]): boolean {
  const voters = freshestOf(reports)[1].members.filter(({ as }) => as === 'voter')
  return 2 * voters.filter(({ id }) => reports.some(([, its]) => its.id === id)).length > voters.length
}

function isFresher(a: Topology, b: Topology): boolean {
  return (a.commit - b.commit || a.term - b.term || a.leader - b.leader) > 0
}
