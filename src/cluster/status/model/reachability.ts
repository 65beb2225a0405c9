/**
 * Derives which processes are up, and which network paths between them have failed, from a *collection*: a
 * round in which every member is asked for a *report* on itself and its connections.
 *
 * A member is up if its report has arrived, or if another member is connected to it, so a member that is
 * unreachable from only one place does not count as down. Only the connections that members keep open count
 * as paths. Gossip connections do not, because gossip dials at random.
 */
import type { Endpoint, Network, Role, UnreachablePath } from '#cluster/status/contract.ts'
import type { GatewayReport } from '#cluster/status/gateway-report.ts'
import { hasLostNode } from '#cluster/status/states.ts'
import { hostOf } from '#cluster/status/reports/collect.ts'
import {
  type ClusterReports,
  EXTERNAL_SERVICES,
  type ExpectedMember,
  type MemberAddress,
  type MemberReport,
  OCCASIONAL_SERVICES,
} from '#cluster/status/reports/member-report.ts'

/** A path to a member that is up is listed only after this long, because lost packets cause shorter gaps. */
const CUT_MS_MIN = 2_000
/**
 * The maximum number of paths or round trips that the cluster's status lists. Its health summary is still
 * computed from all paths.
 */
export const PATHS_MAX = 1_000

export interface Observations extends ClusterReports {
  /** When the reports were collected. */
  readonly at: number
  readonly expected: readonly ExpectedMember[]
  /** Members from an earlier collection, which are listed even if no report mentions them. */
  readonly remembered: readonly MemberAddress[]
}

/** A member, a Kafka broker or a member of etcd. */
export interface Peer {
  readonly role: MemberAddress['role']
  /** The peer's name, or its address if the name is unknown. */
  id: string
  readonly address: string | null
  /** `kafka` or `etcd`, if it is not one of Drover's processes. */
  external?: string
  /** Its own report and, for a gateway, its status. */
  report?: MemberReport | undefined
  gateway?: GatewayReport | undefined
  /** `missing`: the cluster file lists it, but no member has ever seen it. */
  state: 'up' | 'down' | 'missing'
  /** Why its report did not arrive. Only `refused` shows that it is not running. */
  reportFailure?: 'refused' | 'silent'
  /** When the last path to it failed, if known. */
  downSince: number | null
}

export interface Reachability extends Omit<Network, 'summary'> {
  readonly peers: readonly Peer[]
  /** Hosts that are up, but on which none of several members serves. */
  readonly idleHosts: readonly string[]
  /** The only host that responds, if several others do not. */
  readonly isolatedHost: string | undefined
  /** The peer at the end of each unreachable path, unless that is a node. */
  readonly targets: ReadonlyMap<UnreachablePath, Peer>
  /** Finds a peer by its address or, failing that, by its name. */
  find(role: Peer['role'], address: string, name?: string): Peer | undefined
}

/** A connection that one peer keeps, or tries to keep, to another. */
interface Path {
  /** Undefined if the path begins at the command or dashboard that collects the reports. */
  readonly from: Peer | undefined
  /** The target. `client` is a master's node, and `feed` is a feed whose address is unknown. */
  readonly to: Peer | 'client' | 'feed'
  readonly service: string
  readonly isConnected: boolean
  readonly since: number | null
  readonly error: string | null
}

/** The fields of a path that is known to have failed, but not when or why. */
const FAILED = { isConnected: false, since: null, error: null }

/** Combines the observations into the state of each peer and of the paths between them. */
export function assessReachability(observations: Observations): Reachability {
  const directory = listPeers(observations)
  const { peers } = directory
  const paths = peers.flatMap((peer) => pathsFrom(peer, directory, observations))

  const failedByAddress = new Map(observations.unheard.map((one) => [one.address, one]))
  for (const peer of peers) {
    const request = peer.report ? undefined : failedByAddress.get(peer.address ?? '')
    if (request !== undefined) peer.reportFailure = request.isRefused ? 'refused' : 'silent'

    // A gateway is up if the member of the built-in control store at its address is, because they share a process.
    if (peer.role === 'gateway' && directory.find('control', peer.address)?.state === 'up') peer.state = 'up'
  }

  // List the failed paths that begin at a peer which is up.
  const current = paths.filter(({ from }) => from?.state === 'up')
  const failed = [...cutsIn(current, observations.at), ...failedRequests(current, directory, observations)]
  const targets = new Map<UnreachablePath, Peer>()
  const unreachable = failed.map((cut) => {
    const path = describePath(cut)
    if (typeof cut.to === 'object') targets.set(path, cut.to)
    return path
  })

  return {
    peers,
    targets,
    find: directory.find,
    unreachable: unreachable.sort((a, b) => compare(a.from, b.from) || compare(a.to, b.to)),
    ...assessHosts(peers, observations.expected),
    feed: feedOf(peers),
    control: controlOf(peers),
    roundTrips: roundTripsOf(peers),
    releases: releasesOf(peers),
  }
}

/** The known peers, indexed by role and address, and by role and name. */
class Directory {
  readonly peers: Peer[] = []
  readonly #byKey = new Map<string, Peer>()

  /** Finds a peer by its address or else by its name, because others may know it under another address. */
  readonly find = (role: Peer['role'], address?: string | null, name?: string): Peer | undefined =>
    this.#byKey.get(`${role} at ${address}`) ?? this.#byKey.get(`${role} ${name}`)

  /** Finds a peer, or adds it if it is new, and records the address as one of its own. */
  ensure(role: Peer['role'], address: string, name?: string): Peer {
    const peer = this.find(role, address, name) ?? this.add(role, address, name)
    this.alias(peer, address)
    return peer
  }

  /** Makes a peer findable under a further address. */
  alias(peer: Peer, address: string): void {
    this.#byKey.set(`${peer.role} at ${address}`, peer)
  }

  /** Adds a peer, which counts as down until a report or a connection shows that it is up. */
  add(role: Peer['role'], address: string | null, name: string | undefined): Peer {
    // Identify feed hosts and control members by address, because their names are not unique and mean little
    // to an operator.
    const isNamed = name !== undefined && name !== address && role !== 'feed' && role !== 'control'
    const id = isNamed ? name : (address ?? role)
    const peer: Peer = { role, id, address, state: 'down', downSince: null }

    this.peers.push(peer)
    if (address !== null) this.alias(peer, address)
    if (isNamed && !this.#byKey.has(`${role} ${name}`)) this.#byKey.set(`${role} ${name}`, peer)
    return peer
  }
}

/** Lists everything that a report or the cluster file mentions, beginning with the members that reported. */
function listPeers({ reports, expected, remembered }: Observations): Directory {
  const directory = new Directory()

  for (const report of reports) {
    if (report.role === 'dashboard') continue

    const peer = directory.add(report.role, report.address, report.name)
    peer.state = 'up'
    peer.report = report
    peer.gateway = report.gateway

    // A process that also runs a member of the built-in control store counts as two peers.
    const control = report.control && directory.ensure('control', report.address)
    if (control !== undefined) control.state = 'up'

    for (const alias of report.aliases ?? []) {
      directory.alias(peer, alias)
      if (control !== undefined) directory.alias(control, alias)
    }
  }

  // Add the peers that are known from gossip, from an earlier collection, or as members of the control store.
  const known = reports.flatMap(({ members }) => members)
  for (const { role, address, name } of [...withoutRemoved(known, expected), ...remembered])
    directory.ensure(role, address, name)
  for (const address of reports.flatMap(({ control }) => control?.members ?? []))
    directory.ensure('control', address)

  // Add the members of the cluster file. One that no report mentions is `missing`, provided that any report
  // arrived.
  const seen = new Set([...known, ...reports].map(({ role, name }) => `${role} ${name}`))
  for (const { role, address, name } of expected) {
    const isNew = directory.find(role, address, name) === undefined && !seen.has(`${role} ${name}`)
    const peer = directory.ensure(role, address, name)
    if (isNew && reports.length > 0) peer.state = 'missing'
  }

  return directory
}

/**
 * Filters the members that gossip knows, to drop those that were removed from the cluster. With a cluster
 * file, these are the members that it does not list. Without one, they are the members that any report marks
 * as having left.
 *
 * A member can remember another long after it has left, if it missed the farewell message or still counts it
 * as a voter. A dropped member is listed anyway if it responds or is still dialled.
 */
function withoutRemoved(
  known: MemberReport['members'],
  expected: readonly ExpectedMember[],
): MemberAddress[] {
  const left = new Set(known.flatMap(({ address, hasLeft }) => (hasLeft ? address : [])))
  const listed = new Set(expected.flatMap(({ name, address }) => [name, address]))
  return known.filter(({ name, address }) =>
    listed.size > 0 ? listed.has(name) || listed.has(address) : !left.has(address),
  )
}

/** Lists the paths that a peer reports, and updates the state of the peers at their ends. */
function pathsFrom(from: Peer, directory: Directory, { at }: Observations): Path[] {
  const paths: Path[] = []
  const { peers = [], conditions = [], clientError = null } = from.report ?? {}

  for (const { service, role, address, name, isConnected, forMs, error = null } of peers) {
    // Derive no path from an incoming connection, or from a short-lived one such as gossip's. These only show
    // that their peer is up. Skip a gateway's links too, because their paths are taken from its status, which
    // is more recent.
    const isLink = service === 'link' && from.gateway !== undefined
    const isIncoming = address === undefined
    if (isIncoming || isLink || OCCASIONAL_SERVICES.includes(service)) {
      const peer = directory.find(role, address, name)
      if (isConnected && peer !== undefined) peer.state = 'up'
      continue
    }

    const to = directory.ensure(role, address, name)
    if (EXTERNAL_SERVICES.includes(service)) to.external = service
    paths.push({ from, to, service, isConnected, since: at - forMs, error })
  }

  // Turn `feed/unreachable` into a failed path only if the report lists no connection to the feed. A feed that is
  // connected but rejects requests is not a network problem, and is reported by the condition alone.
  const hasFeedPath = paths.some(({ to }) => typeof to === 'object' && to.role === 'feed')
  if (conditions.includes('feed/unreachable') && !hasFeedPath)
    paths.push({ from, to: 'feed', service: 'feed', ...FAILED })
  if (conditions.includes('master/client-unreachable'))
    paths.push({ from, to: 'client', service: 'client', ...FAILED, error: clientError })

  if (from.gateway !== undefined) paths.push(...pathsInGatewayStatus(from, from.gateway, directory, at))

  for (const path of paths) updateTarget(path)
  return paths
}

/** Lists a gateway's links to the replicas and masters, and the failed paths from those masters to their nodes. */
function pathsInGatewayStatus(
  gateway: Peer,
  status: GatewayReport,
  directory: Directory,
  at: number,
): Path[] {
  const paths: Path[] = []
  const connections = gateway.report?.peers ?? []
  const errors = new Map(connections.map(({ service, address, error }) => [`${service} ${address}`, error]))
  const addLink = (to: Peer, address: string, isConnected: boolean, seconds: number | null): void => {
    const since = seconds === null ? null : at - 1_000 * seconds
    const error = errors.get(`link ${address}`) ?? null
    paths.push({ from: gateway, to, service: 'link', isConnected, since, error })
  }

  for (const { address, id, phase, phaseSeconds } of status.replicas)
    addLink(directory.ensure('replica', address, id), address, phase !== 'unreachable', phaseSeconds)

  // `client` is the state of a master's node as the gateway sees it: `unlinked` if the gateway cannot reach
  // the master itself.
  for (const entry of status.masters) {
    const { address, id, client, clientSeconds } = entry
    const master = directory.ensure('master', address, id)
    addLink(master, address, client !== 'unlinked', clientSeconds)

    if (hasLostNode(entry)) {
      const since = at - 1_000 * (clientSeconds ?? 0)
      const error = master.report?.clientError ?? null
      paths.push({ from: master, to: 'client', service: 'client', isConnected: false, since, error })
    }
  }
  return paths
}

/** Marks the peer at the end of a path as up if the path works, and otherwise records when the path failed. */
function updateTarget({ to, isConnected, since }: Path): void {
  if (typeof to !== 'object') return

  if (isConnected) to.state = 'up'
  else if (since !== null) to.downSince = Math.max(to.downSince ?? since, since)
}

/**
 * Returns one failed path for each pair of peers, preferring one whose time of failure is known. A failure is
 * ignored if the same service works between the pair under another address, or if its target is up and it has
 * lasted less than `CUT_MS_MIN`.
 */
function cutsIn(paths: readonly Path[], at: number): Path[] {
  const pairOf = ({ from, to }: Path): string =>
    `${from?.role} ${from?.id} ${typeof to === 'object' ? `${to.role} ${to.id}` : to}`
  const working = new Set(
    paths.filter(({ isConnected }) => isConnected).map((path) => `${path.service} ${pairOf(path)}`),
  )

  const cuts = new Map<string, Path>()
  for (const path of paths) {
    const { to, since, isConnected } = path
    if (isConnected || working.has(`${path.service} ${pairOf(path)}`)) continue

    // Skip an etcd member without a leader, which counts as down although the path to it works, and a member that is
    // starting and accepts no link yet.
    if (path.service === 'etcd' && path.error?.endsWith('no leader')) continue
    if (path.service === 'link' && typeof to === 'object' && isStarting(to)) continue

    // Skip a failure that has only just begun, unless it leads to a peer that is not up.
    const isRecent = since !== null && at - since < CUT_MS_MIN
    const isTargetDown = typeof to === 'object' && to.state !== 'up'
    if (isRecent && !isTargetDown) continue

    const hasTimedCut = cuts.get(pairOf(path))?.since != null
    if (!hasTimedCut) cuts.set(pairOf(path), path)
  }
  return [...cuts.values()]
}

/** Returns true if a replica or master reports that it is still reading the feed, and so may accept no link yet. */
export function isStarting({ role, report }: Peer): boolean {
  if (report === undefined) return false
  return role === 'master' ? report.head === undefined : report.conditions.includes('replica/catching-up')
}

/**
 * Returns the failed requests for a report as paths, for each peer that is down and that no member dials.
 * Without them, no path would show that such a peer is unreachable.
 */
function failedRequests(paths: readonly Path[], directory: Directory, collected: Observations): Path[] {
  const dialled = new Set(paths.map(({ to }) => to))
  const failuresByAddress = new Map(collected.unheard.map(({ address, failures }) => [address, failures]))

  return directory.peers.flatMap((to) => {
    if (to.state === 'up' || dialled.has(to)) return []

    const failures = failuresByAddress.get(to.address ?? '') ?? [{ from: null, error: null }]
    return failures.map(({ from, error }) => ({
      from: directory.peers.find(({ report }) => report?.address === from),
      to,
      service: 'status',
      isConnected: false,
      since: to.downSince,
      error,
    }))
  })
}

/** Converts a failed path to its form in the status document. */
function describePath({ from, to, since, error }: Path): UnreachablePath {
  const fromHost = hostOfPeer(from)
  const toRole: Role = typeof to === 'object' ? to.role : to
  return {
    from: from?.id ?? 'here',
    fromRole: from?.role ?? 'operator',
    fromHost,
    to: typeof to === 'object' ? to.id : to,
    toRole,
    toHost: typeof to === 'object' ? hostOfPeer(to) : null,
    since,
    error,
  }
}

/** Returns the host of a peer's address, or null if the address is unknown. */
export function hostOfPeer(peer: Peer | undefined): string | null {
  return peer?.address == null ? null : hostOf(peer.address)
}

/**
 * Classifies the hosts. A host is *down* if it has several processes and none is up, because a single process
 * may have failed by itself. A host *responds* if it is this machine, runs a process that is up, or has
 * refused a connection.
 *
 * - A lost host is down and does not respond, while some other host does.
 * - An idle host is down, but responds.
 * - An isolated host is the only one of three or more that responds.
 */
function assessHosts(
  peers: readonly Peer[],
  expected: readonly ExpectedMember[],
): Pick<Reachability, 'lostHosts' | 'idleHosts' | 'isolatedHost'> {
  const localHosts = expected.filter(({ isLocal }) => isLocal).map(({ address }) => hostOf(address))
  const hosts: { host: string; responds: boolean; isDown: boolean }[] = []
  for (const [host, onHost] of Map.groupBy(peers, hostOfPeer)) {
    if (host === null) continue

    // A refused connection also shows that the host itself is up.
    const responds =
      localHosts.includes(host) ||
      onHost.some(({ state, reportFailure }) => state === 'up' || reportFailure === 'refused')
    const processCount = new Set(onHost.map(({ address }) => address)).size
    const isDown = processCount > 1 && onHost.every(({ state }) => state !== 'up')
    hosts.push({ host, responds, isDown })
  }

  const namesOf = (test: (host: (typeof hosts)[number]) => boolean): string[] =>
    hosts
      .filter(test)
      .map(({ host }) => host)
      .sort(compare)
  const responding = namesOf(({ responds }) => responds)
  return {
    lostHosts: namesOf(({ isDown, responds }) => isDown && !responds && responding.length > 0),
    idleHosts: namesOf(({ isDown, responds }) => isDown && responds),
    isolatedHost: responding.length === 1 && hosts.length > 2 ? responding[0] : undefined,
  }
}

/** Lists the peers of one role, and whether they are Kafka or etcd rather than Drover's own processes. */
function endpointsOf(peers: readonly Peer[], role: Role): { members: Endpoint[]; isExternal: boolean } {
  const all = peers.filter((peer) => peer.role === role).sort((a, b) => compare(a.id, b.id))
  return {
    members: all.map(({ id, state }) => ({ id, isReachable: state === 'up' })),
    isExternal: all.some(({ external }) => external !== undefined),
  }
}

function feedOf(peers: readonly Peer[]): Network['feed'] {
  const { members, isExternal } = endpointsOf(peers, 'feed')
  return members.length === 0 ? null : { kind: isExternal ? 'kafka' : 'embedded', members }
}

function controlOf(peers: readonly Peer[]): Network['control'] {
  const { members, isExternal } = endpointsOf(peers, 'control')
  if (members.length === 0) return null

  // Any reachable member of etcd proves a quorum, because a member without a leader counts as unreachable.
  if (isExternal)
    return { kind: 'etcd', leader: null, hasQuorum: members.some(({ isReachable }) => isReachable), members }

  // The built-in store has a quorum if a member names a leader that is up. If no member has reported, assume
  // a quorum if a majority is reachable.
  const views = peers.flatMap(({ report }) => report?.control ?? [])
  const isUp = (address: string | null): boolean =>
    members.some(({ id, isReachable }) => isReachable && id === address)
  const leader = views.find((view) => isUp(view.leader))?.leader ?? null
  const reachable = members.filter(({ isReachable }) => isReachable).length
  const hasQuorum = views.length > 0 ? leader !== null : 2 * reachable > members.length
  return { kind: 'built-in', leader, hasQuorum, members }
}

/**
 * Returns the round-trip time between each pair of hosts. It is the minimum over their connections, because
 * longer times include the delay of a busy process.
 */
function roundTripsOf(peers: readonly Peer[]): Network['roundTrips'] {
  const pairs = new Map<string, Network['roundTrips'][number]>()
  for (const { report } of peers) {
    if (report === undefined) continue

    for (const { address, roundTripMs, isConnected } of report.peers) {
      if (address === undefined || roundTripMs === undefined || !isConnected) continue

      const [from = '', to = ''] = [hostOf(report.address), hostOf(address)].sort(compare)
      const ms = Math.min(Math.round(roundTripMs * 10) / 10, pairs.get(`${from} ${to}`)?.ms ?? Infinity)
      if (from !== to) pairs.set(`${from} ${to}`, { from, to, ms })
    }
  }

  return [...pairs.values()].sort((a, b) => b.ms - a.ms).slice(0, PATHS_MAX)
}

/** Compares two names by code units, so that their order does not depend on the machine's locale. */
export function compare(a: string, b: string): number {
  if (a === b) return 0
  return a < b ? -1 : 1
}

/** Groups the members that sent a report by their release. */
function releasesOf(peers: readonly Peer[]): Network['releases'] {
  const reporting = peers.filter(({ report }) => report !== undefined)
  const groups = Map.groupBy(reporting, ({ report }) => report?.release ?? 'unknown')
  return [...groups].map(([release, members]) => ({ release, ids: members.map(({ id }) => id) }))
}
