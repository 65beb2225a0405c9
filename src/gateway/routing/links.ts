/**
 * The links to all replicas and masters in the *directory*, which lists their addresses from the options or
 * from gossip. This module keeps them connected, and validates each handshake.
 *
 * A member may have several *streams*: one connection for each of its RPC threads. The first is at the
 * member's address in the directory, and its handshake reports how many there are. A stream that is draining,
 * as before a restart, is *retired* at once: it gets no new requests, but those in flight may finish. The
 * gateway then reconnects, because its replacement listens at the same address.
 *
 * The first member determines the cluster, chain, genesis and generation. Members of another cluster are
 * rejected, because their feed positions are meaningless here. Only the gateways of a group accept several
 * feeds of one chain.
 */
import { orAborted } from '#base/lib/abort.ts'
import type { BufferPool } from '#base/lib/buffer-pool.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { createLink, type Link, type LinkEvents, linkTarget } from '#cluster/link/client.ts'
import { type DialDeps, keepConnected } from '#cluster/net/dial.ts'
import type { ServerInfo } from '#cluster/net/handshake-machine.ts'
import type { PeerConnection } from '#cluster/net/heartbeat.ts'
import type { Directory, MemberRole } from '#cluster/link/directory.ts'
import type { SoleReplica } from '#cluster/link/sole-replica.ts'
import type { MemoryGuard } from '#base/io/memory-guard.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { Member } from '#cluster/link/codec/hello.ts'
import { threadAddress } from '#base/io/net/transport.ts'

/** How long a draining member may take to finish its requests. Longer than a replica's own drain. */
const DRAIN_TIMEOUT_MS = 30_000
const DRAIN_CHECK_MS = 1_000
/**
 * How long a member may be unreachable before that is logged. Its first start on a busy machine takes up to
 * eight seconds.
 */
const WARN_AFTER_MS = 10_000
const FEED_ID_CHARACTERS = 8

/** The read-only methods of {@link Links}. */
export type LinksView = Pick<Links, 'get' | 'all' | 'members' | 'nameOf' | 'identity'>

/**
 * Returns the name of a member's feed: `CLUSTER/GENERATION@ID`. The id sets a feed that was created again apart from
 * its predecessor, whose positions mean nothing in it.
 */
export function feedOf({ cluster, generation, feed }: Identity): string {
  return `${cluster}/${generation}${feed ? `@${feed.slice(-FEED_ID_CHARACTERS)}` : ''}`
}

export type Identity = Pick<Member, 'cluster' | 'chainId' | 'genesisHash' | 'generation' | 'feed'>

export interface LinksOptions {
  /** The gateway's name in handshakes. */
  readonly gateway: string
  readonly secret: string | undefined
  /** Whether members of several feeds are accepted, as in a gateway group. Default: `one`. */
  readonly feeds?: 'one' | 'several'
}

export interface LinksEvents extends Omit<LinkEvents, 'onOpen'> {
  readonly onLost: (link: Link) => void
  /** Called when a request on any link has become slow, with the time for which it has waited. */
  readonly onWaiting?: (waitedMs: number) => void
}

export interface LinksDeps extends DialDeps {
  readonly directory: Directory
  /** The only member of the gateway behind a replica's own port. It needs no connection. */
  readonly sole?: Pick<SoleReplica, 'connect'> | undefined
  readonly log: Logger
  /** Buffer pool for collecting responses. */
  readonly chunks: BufferPool
  readonly memory?: MemoryGuard | undefined
  /** Set in a worker: the identity that its main thread chooses. No stream connects before that. */
  readonly identity?: Promise<Identity>
}

/** One stream that the gateway keeps connected. */
interface Stream {
  readonly role: MemberRole
  readonly address: string
  /** The member's address in the directory. */
  readonly group: string
  /** Aborted when the member leaves the directory, or has fewer streams than before. */
  readonly left: AbortSignal
}

/** The gateway's links. After `connect`, it keeps every stream connected until `scope` is closed. */
export class Links {
  readonly #options: LinksOptions
  readonly #deps: LinksDeps
  readonly #scope: Scope
  readonly #isOneFeed: boolean

  /** The connected streams, by address. */
  readonly #links = new Map<string, Link>()
  /**
   * The abort controller of each stream, by member address and in stream order. There is a map for each role,
   * because an address may change its role.
   */
  readonly #streams: Record<MemberRole, Map<string, AbortController[]>> = {
    replica: new Map(),
    master: new Map(),
  }
  /** The addresses in the directory. */
  readonly #members: Record<MemberRole, readonly string[]> = { replica: [], master: [] }
  /** The last link to each member, by address. It may be closed. */
  readonly #lastLinks = new Map<string, Link>()

  #identity: Identity | undefined
  /** The value of `LinksDeps.identity`. */
  #chosen: Identity | undefined
  #events!: LinksEvents

  constructor(options: LinksOptions, deps: LinksDeps, scope: Scope) {
    this.#options = options
    this.#deps = deps
    this.#scope = scope
    this.#isOneFeed = options.feeds !== 'several'
  }

  /** Starts to follow the directory. Call it once, when the components that receive the events exist. */
  connect(events: LinksEvents): void {
    this.#events = events
    for (const role of ['replica', 'master'] as const)
      this.#scope.defer(this.#deps.directory.watch(role, (addresses) => this.#follow(role, addresses)))
    this.#deps.sole?.connect({ ...events, onOpen: (link) => this.#adopt(link) })
  }

  /** Returns the link to this address, if it is connected. */
  get(address: string): Link | undefined {
    return this.#links.get(address)
  }

  /** Returns all connected streams of a role, in directory order. */
  all(role: MemberRole): Link[] {
    return this.#members[role]
      .flatMap((group) =>
        (this.#streams[role].get(group) ?? []).flatMap(
          (_, n) => this.#links.get(threadAddress(group, n)) ?? [],
        ),
      )
      .filter(({ member }) => member.role === role)
  }

  /** Returns the last link to each member that is in the directory, but no longer connected. */
  lost(role: MemberRole): Link[] {
    const connected = new Set(this.all(role).map(({ group }) => group))
    return this.#members[role]
      .filter((group) => !connected.has(group))
      .flatMap((group) => this.#lastLinks.get(group) ?? [])
  }

  /** Returns the addresses that are currently in the directory. */
  members(role: MemberRole): readonly string[] {
    return this.#members[role]
  }

  /** Returns how the member at this address described itself when it last connected. */
  memberAt(address: string): Member | undefined {
    return this.#lastLinks.get(address)?.member
  }

  /**
   * Returns the name that the member at this address had when it last connected, or the address if it never
   * has.
   */
  nameOf(address: string): string {
    return this.memberAt(address)?.name ?? address
  }

  /** Returns the cluster, chain, genesis and generation of the first member that connected. */
  identity(): Identity | undefined {
    return this.#identity
  }

  /** Returns a view without the members that belonged to another feed when they last connected. */
  within(feed: string): LinksView {
    const fits = (member: Member | undefined): boolean => member === undefined || feedOf(member) === feed
    return {
      get: (address) => this.get(address),
      all: (role) => this.all(role).filter(({ member }) => fits(member)),
      members: (role) => this.members(role).filter((address) => fits(this.memberAt(address))),
      nameOf: (address) => this.nameOf(address),
      identity: () => [...this.#lastLinks.values()].find(({ member }) => fits(member))?.member,
    }
  }

  /** Makes a link that is already open the only one. */
  #adopt(link: Link): void {
    const { address, member } = link
    this.#identity = member
    this.#members.replica = [address]
    this.#streams.replica.set(address, [new AbortController()])
    this.#links.set(address, link)
    this.#lastLinks.set(address, link)
  }

  /** Applies a change of the directory: disconnects the members that have left, and connects to the new ones. */
  #follow(role: MemberRole, next: readonly string[]): void {
    const before = this.#members[role]
    this.#members[role] = next

    for (const address of before) {
      if (next.includes(address)) continue
      this.#keepStreams(role, address, 0)
      this.#lastLinks.delete(address)
    }

    for (const address of next) if (!before.includes(address)) this.#keepStreams(role, address, 1)
  }

  /** Adjusts the number of streams to a member, which may have more or fewer after a restart. */
  #keepStreams(role: MemberRole, group: string, count: number): void {
    const kept = this.#streams[role].get(group) ?? []
    this.#streams[role].set(group, kept)

    while (kept.length > count) kept.pop()?.abort()
    if (count === 0) this.#streams[role].delete(group)

    while (kept.length < count) {
      const address = threadAddress(group, kept.length)
      const leave = new AbortController()
      kept.push(leave)
      const stream = { role, group, address, left: leave.signal }
      this.#scope.spawn(`link to ${address}`, (signal) => this.#keepConnected(stream, signal))
    }
  }

  /** Connects a stream, and reconnects it until it is removed. Each kind of failure is logged only once in a row. */
  async #keepConnected(stream: Stream, signal: AbortSignal): Promise<void> {
    const { role, address, left } = stream
    const { gateway: name, secret } = this.#options
    const { identity, log } = this.#deps
    let logged: string | undefined

    if (identity !== undefined) this.#chosen ??= await orAborted(identity, signal)

    return keepConnected(
      () => {
        const cluster = this.#isOneFeed ? this.#identity?.cluster : undefined
        return linkTarget({ address, peerRole: role, name, cluster, secret })
      },
      {
        ...this.#deps,
        until: left,
        take: (connection, host) => {
          const ended = this.#open(stream, { connection, host }, signal)
          logged = undefined
          return ended
        },
        onFailure({ code, message: error }, failingMs) {
          const isRejected = /^(gateway|handshake)\//.test(code)
          if (isRejected) {
            if (error !== logged) log.error(`${role} rejected`, { address, error })
            logged = error
          } else if (failingMs >= WARN_AFTER_MS && logged !== 'unreachable') {
            // The processes of a cluster start in any order, so log only a persistent failure, and only once.
            log.warn(`cannot connect to ${role}`, { address, error })
            logged = 'unreachable'
          }
        },
      },
      signal,
    )
  }

  /**
   * Opens the link on a new connection. The promise resolves when it is lost or retired.
   *
   * @throws Fault link/malformed, gateway/foreign-member, net/unreachable
   */
  #open(
    stream: Stream,
    { connection, host }: { readonly connection: PeerConnection; readonly host: ServerInfo },
    signal: AbortSignal,
  ): Promise<void> {
    const deps = this.#deps
    const events = this.#events
    const { role, address, group, left } = stream
    const retired = Promise.withResolvers<'retired'>()
    const leave = (): void => retired.resolve('retired')

    // Ignore the events of a retired link, because they would recreate state that `onLost` has dropped.
    const isCurrent = (from: Link): boolean => this.#links.get(address) === from
    const onMove: LinkEvents['onMove'] = (move, from) => {
      if (isCurrent(from)) events.onMove?.(move, from)
    }
    const link = createLink(
      connection,
      host,
      { address, group },
      {
        ...deps,
        onWaiting: (waitedMs) => events.onWaiting?.(waitedMs),
        onOpen: (opened) => this.#accept(opened, stream),
        onStatus: (from, status) => {
          if (!isCurrent(from)) return
          events.onStatus(from, status)
          if (status.phase === 'draining') leave()
        },
        onFeedEnd: (nonce, next, from) => {
          if (isCurrent(from)) events.onFeedEnd(nonce, next, from)
        },
        onPending: (from, batch) => {
          if (isCurrent(from)) events.onPending?.(from, batch)
        },
        ...(events.onMove && { onMove }),
      },
    )

    if (left.aborted) leave()
    left.addEventListener('abort', leave)
    return Promise.race([link.ended, retired.promise]).then((cause) => {
      left.removeEventListener('abort', leave)
      if (cause === 'retired') void retire(link, deps, signal)
      else if (!signal.aborted)
        deps.log.warn(`lost connection to ${role}`, {
          address,
          name: link.member.name,
          cause: cause === undefined ? 'connection closed' : messageOf(cause),
        })

      if (!isCurrent(link)) return
      this.#links.delete(address)
      events.onLost(link)
    })
  }

  /**
   * Validates the handshake of a new link, and adds the link to those in use.
   *
   * @throws Fault gateway/foreign-member if the member does not match the others
   */
  #accept(link: Link, { role, left }: Stream): void {
    const ours = this.#identity ?? this.#chosen ?? link.member
    const reason =
      foreign(link.member, ours, role) ?? (this.#isOneFeed ? otherFeed(link.member, ours) : undefined)
    if (reason !== undefined)
      throw new Fault('gateway/foreign-member', `${link.member.name} at ${link.address} ${reason}`)

    // Do not use the link if its stream was removed during the handshake, because the address may have a new
    // one by now.
    if (left.aborted) return

    if (this.#isOneFeed && link.member.feed !== ours.feed)
      this.#deps.log.warn(
        'member follows a new feed: restart this gateway, unless that feed is a copy of the old one',
        { address: link.address, name: link.member.name },
      )

    this.#identity = ours
    this.#links.set(link.address, link)
    this.#lastLinks.set(link.group, link)
    this.#deps.log.info(`connected to ${role}`, { address: link.address, name: link.member.name })

    // A member's first stream reports how many streams there are.
    if (link.address === link.group) this.#keepStreams(role, link.group, link.member.streams)
  }
}

/**
 * Closes a link once its requests in flight have finished. After the drain timeout, they are retried
 * elsewhere.
 */
async function retire(link: Link, { clock, log }: LinksDeps, signal: AbortSignal): Promise<void> {
  log.info('member is draining or has left, removed from routing', { address: link.address })
  const untilMs = clock.nowMs() + DRAIN_TIMEOUT_MS
  while (link.inFlight() > 0 && clock.nowMs() < untilMs && !signal.aborted)
    await Promise.race([link.ended, clock.sleep(DRAIN_CHECK_MS, signal).catch(() => {})])
  link.close()
}

/** Returns why a member is rejected if it has the wrong role or is on another chain, and otherwise undefined. */
function foreign(member: Member, ours: Identity, role: MemberRole): string | undefined {
  if (member.role !== role) return `is a ${member.role}: list it among the ${member.role}s`
  if (member.chainId !== ours.chainId)
    return `is on chain ${member.chainId}, but the other members are on chain ${ours.chainId}`
  if (member.genesisHash !== ours.genesisHash) return 'has a different genesis block than the other members'
  return undefined
}

/** Returns why a member is rejected if it belongs to another cluster or generation, and otherwise undefined. */
function otherFeed(member: Member, ours: Identity): string | undefined {
  if (member.cluster !== ours.cluster)
    return `belongs to cluster ${member.cluster}, but the other members belong to ${ours.cluster}`
  if (member.generation !== ours.generation)
    return `belongs to generation ${member.generation}, but the other members belong to ${ours.generation}: a gateway needs --control to use both`
  return undefined
}

/** Lists the links to the replicas that follow the served feed. */
export function replicasOfFeed(links: Pick<Links, 'identity' | 'all'>): readonly Link[] {
  const identity = links.identity()
  return links
    .all('replica')
    .filter(({ member }) => identity === undefined || feedOf(member) === feedOf(identity))
}
