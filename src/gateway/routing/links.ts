/**
 * Connection manager for the links to all replicas and masters in the directory: it connects, validates the
 * handshake, and reconnects with exponential backoff. A member's first stream is at its address in the
 * directory, and its handshake reports how many more it has. A draining stream is retired at once, because
 * its replacement listens at the same address; requests in flight may still finish on it.
 *
 * The first member determines the cluster, chain, genesis and generation. Members of another cluster are
 * rejected, because their feed positions are meaningless here. Only the gateways of a group accept several
 * feeds of one chain. A replica is also rejected if it differs in an option that affects its head.
 */
import type { BufferPool } from '#lib/buffer-pool.ts'
import { Fault, messageOf } from '#lib/fault.ts'
import { type Link, type LinkEvents, openLink } from '#link/client.ts'
import { anySignal } from '#lib/abort.ts'
import type { Clock } from '#io/clock.ts'
import type { Directory, MemberRole } from '#link/directory.ts'
import type { MemoryGuard } from '#io/memory-guard.ts'
import type { Logger } from '#io/logger.ts'
import type { Random } from '#io/random.ts'
import type { Scope } from '#lib/scope.ts'
import type { Connection, Transport } from '#io/net/transport.ts'
import type { Member } from '#link/codec/hello.ts'
import { streamAddress } from '#link/codec/link.ts'
import type { SharedChoice } from '#gateway/shared-choice.ts'

/** Timeout for connecting to a replica or master. */
const CONNECT_TIMEOUT_MS = 1_000
/** How long a draining member may take to finish its requests. Longer than a replica's own drain. */
const DRAIN_TIMEOUT_MS = 30_000
const PAUSE_MS_FIRST = 25
const PAUSE_MS_MAX = 1_000
/**
 * About ten seconds of failures with exponential backoff. A member's first start on a busy machine takes up
 * to eight.
 */
const WARN_AFTER_FAILURES = 15

/** The read-only methods of {@link Links}. */
export type LinksView = Pick<Links, 'get' | 'all' | 'members' | 'nameOf' | 'identity'>

/** Returns the name of a member's feed: `CLUSTER/GENERATION`. */
export function feedOf({ cluster, generation }: Identity): string {
  return `${cluster}/${generation}`
}

export type Identity = Pick<Member, 'cluster' | 'chainId' | 'genesisHash' | 'generation'>

export interface LinksOptions {
  /** The gateway's name in handshakes. */
  readonly gateway: string
  readonly secret: string | undefined
  readonly feeds?: 'one' | 'several'
}

export interface LinksDeps extends Omit<LinkEvents, 'onOpen'> {
  readonly directory: Directory
  readonly transport: Transport
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  /** Buffer pool for collecting responses. */
  readonly chunks: BufferPool
  readonly memory?: MemoryGuard
  readonly onLost: (link: Link) => void
  /** Set in a worker: the first member that connected to any worker. */
  readonly chain?: SharedChoice<Identity> | undefined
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

/** The gateway's links. It follows the directory, and keeps every stream connected until `scope` is closed. */
export class Links {
  readonly #options: LinksOptions
  readonly #deps: LinksDeps
  readonly #scope: Scope
  readonly #isOneFeed: boolean
  readonly #links = new Map<string, Link>()
  /**
   * By member address: the abort controller of each stream, in stream order. An address may change its role.
   */
  readonly #streams: Record<MemberRole, Map<string, AbortController[]>> = {
    replica: new Map(),
    master: new Map(),
  }
  readonly #members: Record<MemberRole, readonly string[]> = { replica: [], master: [] }
  /** The identity from each member's last handshake, by address. */
  readonly #knownMembers = new Map<string, Member>()
  #identity: Identity | undefined

  constructor(options: LinksOptions, deps: LinksDeps, scope: Scope) {
    this.#options = options
    this.#deps = deps
    this.#scope = scope
    this.#isOneFeed = options.feeds !== 'several'
    for (const role of ['replica', 'master'] as const)
      scope.defer(deps.directory.watch(role, (addresses) => this.#follow(role, addresses)))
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
          (_, n) => this.#links.get(streamAddress(group, n)) ?? [],
        ),
      )
      .filter(({ member }) => member.role === role)
  }

  /** Returns the addresses that are currently in the directory. */
  members(role: MemberRole): readonly string[] {
    return this.#members[role]
  }

  /** Returns how the member at this address described itself when it last connected. */
  memberAt(address: string): Member | undefined {
    return this.#knownMembers.get(address)
  }

  /**
   * Returns the name that the member at this address had when it last connected, or the address if it never
   * has.
   */
  nameOf(address: string): string {
    return this.#knownMembers.get(address)?.name ?? address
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
      members: (role) => this.members(role).filter((address) => fits(this.#knownMembers.get(address))),
      nameOf: (address) => this.nameOf(address),
      identity: () => [...this.#knownMembers.values()].find(fits),
    }
  }

  #follow(role: MemberRole, next: readonly string[]): void {
    const before = this.#members[role]
    this.#members[role] = next
    for (const address of before) {
      if (next.includes(address)) continue
      this.#keepStreams(role, address, 0)
      this.#knownMembers.delete(address)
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
      const address = streamAddress(group, kept.length)
      const leave = new AbortController()
      kept.push(leave)
      const stream = { role, group, address, left: leave.signal }
      this.#scope.spawn(`link to ${address}`, (signal) =>
        keepConnected(stream, () => this.#runStream(stream, signal), { ...this.#deps, signal }),
      )
    }
  }

  /**
   * Connects a stream, and resolves when it is lost or retired.
   *
   * @throws Fault if it could not be opened
   */
  async #runStream(stream: Stream, signal: AbortSignal): Promise<void> {
    const deps = this.#deps
    const { role, address, left } = stream
    const connection = await deps.transport.connect(address, { timeoutMs: CONNECT_TIMEOUT_MS })
    // No listener was attached if the abort happened while connecting.
    if (signal.aborted || left.aborted) return connection.close()
    const close = (): void => connection.close()
    const over = Promise.withResolvers<'over'>()
    const leave = (): void => over.resolve('over')
    signal.addEventListener('abort', close)
    left.addEventListener('abort', leave)
    let link: Link | undefined
    let retired = false
    try {
      link = await this.#handshake(connection, stream, leave)
      const cause = await Promise.race([link.ended, over.promise])
      retired = cause === 'over'
      if (retired) void retire(link, close, { ...deps, signal })
      else if (!signal.aborted)
        deps.log.warn(`lost connection to ${role}`, {
          address,
          name: link.member.name,
          cause: cause === undefined ? 'connection closed' : messageOf(cause),
        })
    } finally {
      left.removeEventListener('abort', leave)
      if (!retired) {
        signal.removeEventListener('abort', close)
        connection.close()
      }
      if (link !== undefined && this.#links.get(address) === link) {
        this.#links.delete(address)
        deps.onLost(link)
      }
    }
  }

  #handshake(connection: Connection, stream: Stream, onDraining: () => void): Promise<Link> {
    const { address, group } = stream
    const { gateway, secret } = this.#options
    const cluster = this.#isOneFeed ? this.#identity?.cluster : undefined
    return openLink(
      connection,
      { address, group, name: gateway, cluster, secret },
      {
        ...this.#deps,
        onOpen: (opened) => this.#accept(opened, stream),
        onStatus: (from, status) => {
          if (this.#links.get(address) !== from) return // it is retired
          this.#deps.onStatus(from, status)
          if (status.phase === 'draining') onDraining()
        },
      },
    )
  }

  /** @throws Fault gateway/foreign-member if the member does not match the others */
  #accept(link: Link, { role, left }: Stream): void {
    const ours = this.#identity ?? this.#firstMember(link.member)
    const reason =
      foreign(link.member, ours, role) ??
      (this.#isOneFeed ? otherFeed(link.member, ours) : undefined) ??
      otherOption(link, this.#links.values())
    if (reason !== undefined)
      throw new Fault('gateway/foreign-member', `${link.member.name} at ${link.address} ${reason}`)
    if (left.aborted) return // the address may have another stream already
    this.#identity = ours
    this.#links.set(link.address, link)
    this.#knownMembers.set(link.group, link.member)
    this.#deps.log.info(`connected to ${role}`, { address: link.address, name: link.member.name })
    if (link.address === link.group) this.#keepStreams(role, link.group, link.member.streams)
  }

  /** @throws Fault net/unreachable until the primary has chosen, so that the stream reconnects */
  #firstMember(member: Identity): Identity {
    const { chain } = this.#deps
    if (chain === undefined) return member
    const chosen = chain.get()
    if (chosen !== undefined) return chosen
    chain.propose(member)
    throw new Fault('net/unreachable', "the gateway's primary has not chosen a chain yet")
  }
}

type TaskDeps = Pick<LinksDeps, 'clock' | 'log' | 'random'> & { readonly signal: AbortSignal }

/** Calls `connect`, which runs as long as the stream's connection, in a loop with exponential backoff. */
async function keepConnected(
  stream: Stream,
  connect: () => Promise<void>,
  { clock, log, random, signal }: TaskDeps,
): Promise<void> {
  const { role, address } = stream
  const over = anySignal(signal, stream.left)
  let pauseMs = PAUSE_MS_FIRST
  let lastError = ''
  let failures = 0
  while (!over.aborted) {
    const sinceMs = clock.nowMs()
    try {
      await connect()
      const hasHeld = clock.nowMs() - sinceMs > PAUSE_MS_MAX
      pauseMs = hasHeld ? PAUSE_MS_FIRST : Math.min(PAUSE_MS_MAX, 2 * pauseMs)
      lastError = ''
      failures = 0
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      failures++
      const isWrong = /^(gateway|handshake)\//.test(error.code)
      if (isWrong && error.message !== lastError)
        log.error(`${role} rejected`, { address, error: error.message })
      // The processes of a cluster start in any order, so log only a persistent failure, and only once.
      if (!isWrong && failures === WARN_AFTER_FAILURES)
        log.warn(`cannot connect to ${role}`, { address, error: error.message })
      lastError = error.message
      pauseMs = Math.min(PAUSE_MS_MAX, 2 * pauseMs)
    }
    // Jitter keeps the gateways from all reconnecting to a restarted member at once.
    await clock.sleep(pauseMs * (0.5 + random.unit()), over).catch(() => {}) // aborted: the loop ends
  }
}

/**
 * Closes a link once its requests in flight have finished. After the drain timeout, they are retried
 * elsewhere.
 */
async function retire(link: Link, close: () => void, { clock, log, signal }: TaskDeps): Promise<void> {
  log.info('member is draining or has left, removed from routing', { address: link.address })
  const untilMs = clock.nowMs() + DRAIN_TIMEOUT_MS
  while (link.inFlight() > 0 && clock.nowMs() < untilMs && !signal.aborted)
    await Promise.race([link.ended, clock.sleep(PAUSE_MS_MAX, signal).catch(() => {})])
  signal.removeEventListener('abort', close)
  close()
}

function foreign(member: Member, ours: Identity, role: MemberRole): string | undefined {
  if (member.role !== role) return `is a ${member.role}: list it among the ${member.role}s`
  if (member.chainId !== ours.chainId)
    return `is on chain ${member.chainId}, but the other members are on chain ${ours.chainId}`
  if (member.genesisHash !== ours.genesisHash) return 'has a different genesis block than the other members'
  return undefined
}

function otherFeed(member: Member, ours: Identity): string | undefined {
  if (member.cluster !== ours.cluster)
    return `belongs to cluster ${member.cluster}, but the other members belong to ${ours.cluster}`
  if (member.generation !== ours.generation)
    return `belongs to generation ${member.generation}, but the other members belong to ${ours.generation}: a gateway needs --control to use both`
  return undefined
}

/**
 * Describes an option in which a new replica differs from the connected ones. Replicas with different options
 * report different heads for the same feed position. Only currently connected replicas are compared, so an
 * operator can change an option one replica at a time: the changed ones are accepted once the last unchanged
 * one has left. An option that one of the two releases lacks is not compared.
 */
function otherOption({ group, member }: Link, linked: Iterable<Link>): string | undefined {
  for (const other of linked) {
    if (member.role !== 'replica' || other.member.role !== 'replica' || other.group === group) continue
    if (feedOf(other.member) !== feedOf(member)) continue
    const theirs = other.member.headOptions
    for (const [flag, value] of Object.entries(member.headOptions))
      if (theirs[flag] !== undefined && theirs[flag] !== value)
        return `runs with --${flag} ${value}, ${other.member.name} with --${flag} ${theirs[flag]}: use the same value on all replicas`
  }
  return undefined
}
