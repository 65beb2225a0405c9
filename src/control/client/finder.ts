/**
 * Discovers the members of the control store and their leader, and routes requests to them.
 *
 * A refresh queries all known addresses in parallel, waits for a majority plus a short grace period, and uses
 * the most recent topology. Neither a dead member nor a nearby stale one can therefore decide the result.
 */
import { Fault } from '#lib/fault.ts'
import { type ControlCall, type LineParts, Lines } from './connections.ts'
import type { Answers, Request, Topology } from './requests.ts'

const GRACE_MS = 5
/** Without a failure to trigger a refresh, a client discovers new members after this time. */
const TOPOLOGY_AGE_MAX_MS = 30_000

export interface KnownMembers {
  readonly store: string | undefined
  readonly addresses: readonly string[]
}

export interface FinderParts extends LineParts {
  /**
   * Persistent member list, so that a client can start even after all its seed addresses have been replaced.
   */
  readonly kept?: { read(): KnownMembers | undefined; write(known: KnownMembers): void }
}

type Heard = readonly [address: string, Topology]

export type Whom = 'leader' | 'follower'

export class Finder {
  readonly lines: Lines
  readonly #seeds: readonly string[]
  readonly #parts: FinderParts
  #known: KnownMembers
  #chosen: Record<Whom, string> | undefined
  /** Identity of the store. Once discovered, it never changes for this client. */
  #store: string | undefined
  #refreshedMs = 0
  #refreshing: Promise<Record<Whom, string>> | undefined

  constructor(seeds: readonly string[], call: ControlCall, parts: FinderParts) {
    this.#seeds = seeds
    this.#parts = parts
    this.#known = parts.kept?.read() ?? { store: undefined, addresses: [] }
    this.lines = new Lines(() => ({ ...call, cluster: this.#store }), parts)
  }

  /**
   * Makes one attempt at a request. If it fails, the next attempt follows the redirect or refreshes first.
   */
  async ask<R extends Request>(whom: Whom, request: R, timeoutMs: number): Promise<Answers[R['kind']]> {
    if (this.#parts.clock.nowMs() - this.#refreshedMs > TOPOLOGY_AGE_MAX_MS) this.#chosen = undefined
    const chosen =
      this.#chosen ??
      (await (this.#refreshing ??= this.#refresh(timeoutMs).finally(() => (this.#refreshing = undefined))))
    try {
      const answer = await this.lines.ask(chosen[whom], request, timeoutMs)
      if (request.kind === 'changeMembers') this.#remember(answer as Topology, [])
      return answer
    } catch (thrown) {
      if (!(thrown instanceof Fault)) throw thrown
      const { leader } = thrown.detail
      const isRedirect = typeof leader === 'string' && this.#known.addresses.includes(leader)
      const isRightMember = thrown.code.startsWith('control/') && thrown.code !== 'control/no-leader'
      if (this.#chosen === chosen && !isRightMember)
        this.#chosen = isRedirect ? { ...chosen, leader } : undefined
      throw thrown
    }
  }

  async #refresh(timeoutMs: number): Promise<Record<Whom, string>> {
    const { clock, random } = this.#parts
    const heard = await this.#askAll(timeoutMs)
    const [address, freshest] = freshestOf(heard)
    if (heard.some(([, { store }]) => store !== freshest.store))
      throw new Fault(
        'control/store-mismatch',
        'the addresses belong to different control stores: check --control',
      )
    this.#store = freshest.store
    const { leader, members } = freshest
    this.#remember(freshest, hasMajority(heard) ? [] : this.#known.addresses)
    const leading = members.find(({ id }) => id === leader)?.address
    const followers = heard.filter(
      ([at, its]) => at !== leading && its.leader === leader && this.#known.addresses.includes(at),
    )
    const [follower] = followers[Math.floor(random.unit() * followers.length)] ?? [address]
    this.#refreshedMs = clock.nowMs()
    this.#chosen = { leader: leading ?? address, follower }
    return this.#chosen
  }

  #remember({ store, members }: Topology, alsoKept: readonly string[]): void {
    const known = { store, addresses: [...new Set([...alsoKept, ...members.map(({ address }) => address)])] }
    if (JSON.stringify(known) !== JSON.stringify(this.#known)) this.#parts.kept?.write(known)
    this.#known = known
  }

  async #askAll(timeoutMs: number): Promise<Heard[]> {
    const heard: Heard[] = []
    const enough = Promise.withResolvers<void>()
    const asking = [...new Set([...this.#seeds, ...this.#known.addresses])].map(async (address) => {
      const topology = await this.lines.ask(address, { kind: 'members' }, timeoutMs)
      // A cached address may belong to another store by now.
      const isOurs =
        (this.#store === undefined && this.#seeds.includes(address)) || topology.store === this.#known.store
      if (!isOurs || topology.members.length === 0)
        throw new Fault('control/no-leader', `${address} is not a member of this control store`)
      heard.push([address, topology])
      if (hasMajority(heard)) enough.resolve()
    })
    await Promise.any(asking).catch(({ errors }: AggregateError) => {
      // A wrong secret is a more useful error than a member that is down, unless only a cached address
      // rejects it.
      const ofSeeds = (errors as Fault[]).slice(0, new Set(this.#seeds).size)
      throw ofSeeds.find(({ code }) => code === 'handshake/secret') ?? errors[0]
    })
    await Promise.race([
      Promise.allSettled(asking),
      enough.promise.then(() => this.#parts.clock.sleep(GRACE_MS)),
    ])
    return heard
  }
}

function freshestOf(heard: readonly Heard[]): Heard {
  return heard.reduce((best, next) => (isFresher(next[1], best[1]) ? next : best))
}

function hasMajority(heard: readonly Heard[]): boolean {
  const voters = freshestOf(heard)[1].members.filter(({ as }) => as === 'voter')
  return 2 * voters.filter(({ id }) => heard.some(([, its]) => its.id === id)).length > voters.length
}

function isFresher(a: Topology, b: Topology): boolean {
  return (a.commit - b.commit || a.term - b.term || a.leader - b.leader) > 0
}
