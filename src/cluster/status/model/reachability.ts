/**
 * Works out who reaches whom from the members' reports.
 *
 * A member is up if its report has arrived, or if another member is connected to it. So one that is cut off from one place
 * is not down. Only the connections that members keep open count as paths; gossip dials at random.
 */
import type { Endpoint, Network, Role, UnreachablePath } from '#cluster/status/contract.ts'
import type { GatewayReport } from '#cluster/status/gateway-report.ts'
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
/** Bounds the status document. The verdict uses all paths. */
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
  /** The address stands in for a name that is unknown. */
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
  unheard?: 'refused' | 'silent'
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
  find(role: Peer['role'], address: string, name?: string): Peer | undefined
}

interface Path {
  readonly from: Peer | undefined
  readonly to: Peer | 'client' | 'feed'
  readonly service: string
  readonly isConnected: boolean
  readonly since: number | null
  readonly error: string | null
}

/** Combines the observations into the state of each peer and of the paths between them. */
export function assessReachability(observations: Observations): Reachability {
  const directory = listPeers(observations)
  const { peers } = directory
  const paths = peers.flatMap((peer) => pathsFrom(peer, directory, observations))
  const unheard = new Map(observations.unheard.map((one) => [one.address, one]))
  for (const peer of peers) {
    const request = peer.report ? undefined : unheard.get(peer.address ?? '')
    if (request !== undefined) peer.unheard = request.isRefused ? 'refused' : 'silent'
    // A member of the built-in control store runs in the gateway at its address.
    if (peer.role === 'gateway' && directory.find('control', peer.address)?.state === 'up') peer.state = 'up'
  }
  const current = paths.filter(({ from }) => from?.state === 'up')
  const targets = new Map<UnreachablePath, Peer>()
  const unreachable = [
    ...cutsIn(current, observations.at),
    ...failedRequests(current, directory, observations),
  ].map((cut) => {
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

class Directory {
  readonly peers: Peer[] = []
  readonly #byKey = new Map<string, Peer>()

  /** Finds a peer by its address or else by its name, because others may know it under another address. */
  readonly find = (role: Peer['role'], address?: string | null, name?: string): Peer | undefined =>
    this.#byKey.get(`${role} at ${address}`) ?? this.#byKey.get(`${role} ${name}`)

  ensure(role: Peer['role'], address: string, name?: string): Peer {
    const peer = this.find(role, address, name) ?? this.add(role, address, name)
    this.alias(peer, address)
    return peer
  }

  alias(peer: Peer, address: string): void {
    this.#byKey.set(`${peer.role} at ${address}`, peer)
  }

  add(role: Peer['role'], address: string | null, name: string | undefined): Peer {
    // The names of feed hosts and control members are not unique, and mean little to an operator.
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
    const control = report.control && directory.ensure('control', report.address)
    if (control !== undefined) control.state = 'up'
    for (const alias of report.aliases ?? [])
      for (const same of [peer, control ?? peer]) directory.alias(same, alias)
    Object.assign(peer, { report, state: 'up', gateway: report.gateway })
  }
  const known = reports.flatMap(({ members }) => members)
  for (const { role, address, name } of [...withoutRemoved(known, expected), ...remembered])
    directory.ensure(role, address, name)
  for (const address of reports.flatMap(({ control }) => control?.members ?? []))
    directory.ensure('control', address)
  const seen = new Set([...known, ...reports].map(({ role, name }) => `${role} ${name}`))
  for (const { role, address, name } of expected) {
    const isNew = directory.find(role, address, name) === undefined && !seen.has(`${role} ${name}`)
    const peer = directory.ensure(role, address, name)
    if (isNew && reports.length > 0) peer.state = 'missing'
  }
  return directory
}

/**
 * Drops the members that were removed. Some remember a member long after it has left, because they missed its last
 * message or still have it as a voter. One that responds, or that another still dials, is listed anyway.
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

/** Lists the paths that a peer reports, and notes what they show about the peers at their ends. */
function pathsFrom(from: Peer, directory: Directory, { at }: Observations): Path[] {
  const paths: Path[] = []
  const add = (path: Omit<Path, 'from'>): void => {
    paths.push({ from, ...path })
    if (typeof path.to !== 'object') return
    if (path.isConnected) path.to.state = 'up'
    else if (path.since !== null) path.to.downSince = Math.max(path.to.downSince ?? path.since, path.since)
  }
  const { peers = [], conditions = [], clientError = null } = from.report ?? {}
  for (const { service, role, address, name, isConnected, forMs, error = null } of peers) {
    const isLink = service === 'link' && from.gateway !== undefined // the gateway's status is more recent
    if (address === undefined || isLink || OCCASIONAL_SERVICES.includes(service)) {
      const peer = directory.find(role, address, name)
      if (isConnected && peer !== undefined) peer.state = 'up'
      continue
    }
    const to = directory.ensure(role, address, name)
    if (EXTERNAL_SERVICES.includes(service)) to.external = service
    add({ to, service, isConnected, since: at - forMs, error })
  }
  // A feed that is connected and rejects requests is no matter of the network, so the condition must speak for itself.
  const hasFeedPath = paths.some(({ to }) => typeof to === 'object' && to.role === 'feed')
  const unknown = { isConnected: false, since: null, error: null }
  if (conditions.includes('feed/unreachable') && !hasFeedPath)
    add({ to: 'feed', service: 'feed', ...unknown })
  if (conditions.includes('master/client-unreachable'))
    add({ to: 'client', service: 'client', ...unknown, error: clientError })
  if (from.gateway === undefined) return paths

  const status = from.gateway
  const errors = new Map(peers.map(({ service, address, error }) => [`${service} ${address}`, error]))
  const link = (to: Peer, address: string, isConnected: boolean, seconds: number | null): void => {
    const since = seconds === null ? null : at - 1_000 * seconds
    add({ to, service: 'link', isConnected, since, error: errors.get(`link ${address}`) ?? null })
  }
  for (const { address, id, phase, phaseSeconds } of status.replicas)
    link(directory.ensure('replica', address, id), address, phase !== 'unreachable', phaseSeconds)
  for (const { address, id, client, clientSeconds } of status.masters) {
    const master = directory.ensure('master', address, id)
    link(master, address, client !== 'unlinked', clientSeconds)
    if (client !== 'silent' && client !== 'unreachable') continue
    const since = at - 1_000 * (clientSeconds ?? 0)
    paths.push({
      from: master,
      to: 'client',
      service: 'client',
      ...unknown,
      since,
      error: master.report?.clientError ?? null,
    })
  }
  return paths
}

/** Returns one failed path for each pair. A peer that is reached under another address is not cut off. */
function cutsIn(paths: readonly Path[], at: number): Path[] {
  const pairOf = ({ from, to }: Path): string =>
    `${from?.role} ${from?.id} ${typeof to === 'object' ? `${to.role} ${to.id}` : to}`
  const working = new Set(
    paths.flatMap((path) => (path.isConnected ? `${path.service} ${pairOf(path)}` : [])),
  )
  const cuts = new Map<string, Path>()
  for (const path of paths) {
    const { to, since, isConnected } = path
    if (isConnected || working.has(`${path.service} ${pairOf(path)}`)) continue
    // That member is of no use, and counts as down, but the path to it works.
    if (path.service === 'etcd' && path.error?.endsWith('no leader')) continue
    if (path.service === 'link' && typeof to === 'object' && isStarting(to)) continue
    const isBrief = since !== null && at - since < CUT_MS_MIN && (typeof to !== 'object' || to.state === 'up')
    if (!isBrief && cuts.get(pairOf(path))?.since == null) cuts.set(pairOf(path), path)
  }
  return [...cuts.values()]
}

/** Returns true if a replica or master reports that it is still reading the feed, and so may accept no link yet. */
export function isStarting({ role, report }: Peer): boolean {
  if (report === undefined) return false
  return role === 'master' ? report.head === undefined : report.conditions.includes('replica/catching-up')
}

/** Lists the failed requests for the report of each peer that is down, and that no member tries to connect to. */
function failedRequests(paths: readonly Path[], directory: Directory, collected: Observations): Path[] {
  const dialled = new Set(paths.map(({ to }) => to))
  const unheard = new Map(collected.unheard.map(({ address, failures }) => [address, failures]))
  return directory.peers.flatMap((to) => {
    if (to.state === 'up' || dialled.has(to)) return []
    return (unheard.get(to.address ?? '') ?? [{ from: null, error: null }]).map(({ from, error }) => ({
      from: directory.peers.find(({ report }) => report?.address === from),
      to,
      service: 'status',
      isConnected: false,
      since: to.downSince,
      error,
    }))
  })
}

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

/** Finds the hosts of several processes that are all down. One process that is down says nothing about its host. */
function assessHosts(
  peers: readonly Peer[],
  expected: readonly ExpectedMember[],
): Pick<Reachability, 'lostHosts' | 'idleHosts' | 'isolatedHost'> {
  const own = expected.flatMap(({ address, isLocal }) => (isLocal ? hostOf(address) : []))
  const hosts = [...Map.groupBy(peers, hostOfPeer)].flatMap(([host, all]) =>
    host === null
      ? []
      : {
          host,
          responds:
            own.includes(host) || all.some(({ state, unheard }) => state === 'up' || unheard === 'refused'),
          isDown:
            new Set(all.map(({ address }) => address)).size > 1 && all.every(({ state }) => state !== 'up'),
        },
  )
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
  // A member of etcd that has no leader counts as unreachable, so one that is reachable proves a quorum.
  if (isExternal)
    return { kind: 'etcd', leader: null, hasQuorum: members.some(({ isReachable }) => isReachable), members }
  const views = peers.flatMap(({ report }) => report?.control ?? [])
  const isUp = (address: string | null): boolean =>
    members.some(({ id, isReachable }) => isReachable && id === address)
  const leader = views.find((view) => isUp(view.leader))?.leader ?? null
  const reachable = members.filter(({ isReachable }) => isReachable).length
  const hasQuorum = views.length > 0 ? leader !== null : 2 * reachable > members.length
  return { kind: 'built-in', leader, hasQuorum, members }
}

/** Returns the shortest round trip between each pair of hosts. Longer ones include a busy process. */
function roundTripsOf(peers: readonly Peer[]): Network['roundTrips'] {
  const pairs = new Map<string, Network['roundTrips'][number]>()
  for (const { report } of peers)
    for (const { address, roundTripMs, isConnected } of report?.peers ?? []) {
      if (report === undefined || address === undefined || roundTripMs === undefined || !isConnected) continue
      const [from = '', to = ''] = [hostOf(report.address), hostOf(address)].sort(compare)
      const ms = Math.min(Math.round(roundTripMs * 10) / 10, pairs.get(`${from} ${to}`)?.ms ?? Infinity)
      if (from !== to) pairs.set(`${from} ${to}`, { from, to, ms })
    }
  return [...pairs.values()].sort((a, b) => b.ms - a.ms).slice(0, PATHS_MAX)
}

/** Orders names the same way on every machine. */
export function compare(a: string, b: string): number {
  return a < b ? -1 : Number(a > b)
}

function releasesOf(peers: readonly Peer[]): Network['releases'] {
  const reporting = peers.filter(({ report }) => report !== undefined)
  const groups = Map.groupBy(reporting, ({ report }) => report?.release ?? 'unknown')
  return [...groups].map(([release, members]) => ({ release, ids: members.map(({ id }) => id) }))
}
