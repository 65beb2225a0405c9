/**
 * Service discovery: finds replicas, masters, state and snapshot servers, and the feed in the *records* that
 * other members gossip about themselves.
 *
 * A member's *link address* is where it serves its role, and `owner` is its gossip address. A member is
 * *failing* if several members have voted that they cannot reach it, or if it has been silent for too long. A
 * *state server* is a replica that has the full state or is syncing it, and from which other replicas can
 * copy it.
 */
import type { JsonInteger } from '#base/lib/json-integer.ts'
import type { Members } from '#cluster/link/directory.ts'
import { isLocal } from '#base/io/net/transport.ts'
import { isGone, type KnownMember } from './health.ts'
import type { MembershipView } from './membership-view.ts'
import { parseNames } from './settings.ts'

/** Maximum number of members that a replica queries for snapshots. */
const SNAPSHOT_PEERS_MAX = 8
/** Number of state servers to query, one at a time and best first. */
const STATE_SERVERS_MAX = 4

/**
 * Returns the link addresses of the replicas and masters that a gateway should connect to.
 *
 * Failing members other than on-demand replicas stay listed until gossip forgets them, after a long silence.
 * A gateway's own link detects a failure sooner and more reliably, and a wrong vote must not take a working
 * replica out of service (docs/decisions/0021).
 */
export function directoryOf(membership: MembershipView): Members {
  const withRole = (role: string): KnownMember[] =>
    membership.members().filter(({ record }) => record.role === role && !record.isUnlisted)
  const present = (role: string): string[] =>
    linksOf(
      withRole(role).filter((member) => !isGone(member, membership.members())),
      membership,
    )

  // If all masters have left, keep listing them, because calls wait for a restarting master only while one is listed.
  const master = present('master')
  return {
    replica: present('replica'),
    master: master.length > 0 ? master : linksOf(withRole('master'), membership),
  }
}

/**
 * Lists the other replicas that can serve state, best first. The criteria, in order: being alive, offering no
 * snapshot, having the full state, and a low load. Members that have left are included, because they may
 * return.
 */
export function stateServers(membership: MembershipView): KnownMember[] {
  const load = ({ facts }: KnownMember): number => facts.report?.value.load ?? 0
  // A lower rank is better, and each penalty outweighs all later ones together.
  const rank = ({ health, record }: KnownMember): number =>
    (health === 'alive' ? 0 : 4) + (record.snapshots ? 2 : 0) + (record.state === 'full' ? 0 : 1)

  const { link } = membership.own.record
  return membership
    .members()
    .filter(({ record }) => record.state !== undefined && record.link !== link)
    .sort((a, b) => rank(a) - rank(b) || load(a) - load(b))
}

/** Returns the link addresses of the other live replicas. */
export function otherReplicas(membership: MembershipView): string[] {
  const replicas = membership.others('alive').filter(({ record }) => record.role === 'replica')
  return linksOf(replicas, membership)
}

/** Returns the link addresses of the other live replicas that have the full state. */
export function completeReplicas(membership: MembershipView): string[] {
  const complete = membership.others('alive').filter(({ record }) => record.isComplete)
  return linksOf(complete, membership)
}

/**
 * Returns the link addresses of the best state servers (`servers`), and of the best among those that are
 * alive, have the full state and offer no snapshot (`full`).
 */
export function bestStateServers(membership: MembershipView): { servers: string[]; full: string[] } {
  const servers = stateServers(membership)
  const full = servers.filter(
    ({ health, record }) => health === 'alive' && record.state === 'full' && !record.snapshots,
  )
  const best = (members: KnownMember[]): string[] => linksOf(members, membership).slice(0, STATE_SERVERS_MAX)
  return { servers: best(servers), full: best(full) }
}

/**
 * Returns the link addresses of live members that serve a snapshot, best first. The best server of each
 * generation is listed before all other servers, so that the limit on the list's length drops no generation.
 */
export function snapshotServers(membership: MembershipView): string[] {
  const { self, own } = membership
  const servers = membership
    .others('alive')
    .filter(({ record }) => record.snapshots !== undefined && record.link !== own.record.link)
    .sort((a, b) => compareSnapshotServers(a, b, self))

  const generationsOf = ({ record }: KnownMember): number[] =>
    record.snapshots?.map(({ generation }) => generation) ?? []
  const bestOfEach = [...new Set(servers.flatMap(generationsOf))]
    .map((generation) => servers.find((server) => generationsOf(server).includes(generation)))
    .filter((server) => server !== undefined)

  return linksOf([...bestOfEach, ...servers], membership).slice(0, SNAPSHOT_PEERS_MAX)
}

/** Orders two snapshot servers for the member at address `self`. The result is negative if `a` is the better one. */
function compareSnapshotServers(a: KnownMember, b: KnownMember, self: string): number {
  // Prefer a server that is not a replica, because it serves no callers.
  const isReplica = ({ record }: KnownMember): boolean => record.role === 'replica'
  if (isReplica(a) !== isReplica(b)) return isReplica(a) ? 1 : -1

  // Then prefer the newer snapshot.
  const blockOf = ({ record }: KnownMember): number => record.snapshots?.[0]?.block ?? 0
  if (blockOf(a) !== blockOf(b)) return blockOf(b) - blockOf(a)

  // Break ties by address, starting at `self` and wrapping around, which spreads new replicas over the servers.
  const isBeforeSelf = ({ owner }: KnownMember): boolean => owner < self
  if (isBeforeSelf(a) !== isBeforeSelf(b)) return isBeforeSelf(a) ? 1 : -1
  return a.owner < b.owner ? -1 : 1
}

/**
 * Returns the feed address, chain id and genesis hash that the masters announce, or undefined if no master is
 * known. Live masters take precedence.
 *
 * @param own the feed that this replica's store has been reading. It is kept while a live master announces
 *   it, even if a new generation exists.
 */
export function discoverChain(
  membership: MembershipView,
  own?: string,
):
  | { readonly feed: string | undefined; readonly chainId: JsonInteger; readonly genesis: string | undefined }
  | undefined {
  const all = (['alive', 'failing', 'left'] as const).flatMap((health) => membership.others(health))
  const masters = all.flatMap(({ owner, record }) =>
    record.feed === undefined ? [] : { owner, ...record.feed, genesis: record.genesis },
  )
  if (masters[0] === undefined) return undefined

  // Prefer the store's own feed, then a master's feed that this machine can reach, then the link of a feed host.
  const isOwnAnnounced =
    own !== undefined && membership.others('alive').some(({ record }) => record.feed?.address === own)
  const reachable = masters.find(({ address, owner }) => reaches(membership.self, owner, address))
  const announced = isOwnAnnounced ? own : reachable?.address
  const feedHosts = all.filter(({ record }) => record.role === 'feed host')
  const [hosted] = linksOf(feedHosts, membership)

  return {
    feed: announced ?? hosted,
    chainId: masters[0].chainId,
    genesis: masters.find(({ genesis }) => genesis)?.genesis,
  }
}

/**
 * Returns the members' link addresses that are reachable from this machine. Members that an operator has
 * named in the cluster-wide setting `avoid` are omitted, unless no live, started member would remain.
 */
export function linksOf(members: readonly KnownMember[], { self, settings }: MembershipView): string[] {
  const reachable = members.filter(
    ({ owner, record }) => record.link !== undefined && reaches(self, owner, record.link),
  )

  const avoided = parseNames(settings.get('avoid'))
  const preferred = reachable.filter(({ record }) => !avoided.includes(record.name))
  const canPreferredServe = preferred.some(({ health, record }) => health === 'alive' && !record.isStarting)

  const listed = canPreferredServe ? preferred : reachable
  return [...new Set(listed.flatMap(({ record }) => record.link ?? []))]
}

/** Returns the host of a `host:port` address, or `127.0.0.1` for a Unix socket. */
export function hostOf(address: string): string {
  return address.startsWith('unix:') ? '127.0.0.1' : address.slice(0, address.lastIndexOf(':'))
}

/**
 * Returns true if `self` can reach an address that `owner` announced. A local address (loopback or a Unix
 * socket) is valid only on its owner's machine.
 */
function reaches(self: string, owner: string, address: string): boolean {
  const firstBroker = /^kafka:\/\/([^,/]+)/.exec(address)?.[1]
  return !isLocal(firstBroker ?? address) || isLocal(owner) || hostOf(owner) === hostOf(self)
}
