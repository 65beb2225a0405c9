/**
 * Service discovery: finds replicas, masters, state and snapshot servers, and the feed in the records of
 * other members.
 */
import type { Members } from '#link/directory.ts'
import { isLocal } from '#io/net/transport.ts'
import type { Known } from './health.ts'
import type { Knowledge } from './knowledge.ts'
import { namesIn } from './settings.ts'

/** Gossip members that a replica queries for snapshots. */
const SNAPSHOT_PEERS_MAX = 8

/**
 * Returns the link addresses of the replicas and masters that a gateway should connect to.
 *
 * Failing members stay listed until they are forgotten. A gateway's own link detects a failure sooner and
 * more reliably, and a wrong vote must not take a working replica out of service (docs/decisions/0021).
 */
export function directoryIn(knowledge: Knowledge): Members {
  const withRole = (role: string): Known[] => knowledge.members().filter(({ card }) => card.role === role)
  const present = (role: string): string[] =>
    linksOf(
      withRole(role).filter(({ health }) => health !== 'left'),
      knowledge,
    )
  const master = present('master')
  // Calls wait for a restarting master only while one is listed, so keep those that left if there is no
  // other.
  return {
    replica: present('replica'),
    master: master.length > 0 ? master : linksOf(withRole('master'), knowledge),
  }
}

/** Returns the names of known replicas that the directory omits. They may still need the feed. */
export function unlistedReplicas(knowledge: Knowledge): string[] {
  const listed = new Set<string | undefined>(directoryIn(knowledge).replica)
  return knowledge
    .members()
    .flatMap(({ card }) => (card.role === 'replica' && !listed.has(card.link) ? card.name : []))
}

/**
 * Lists the other replicas that can serve state, best first: alive before others, then those without a
 * snapshot, then those with the full state, then by lowest load. Members that have left are included, because
 * they may return.
 */
export function stateGivers(knowledge: Knowledge): Known[] {
  const load = ({ facts }: Known): number => facts.report?.value.load ?? 0
  const rank = ({ health, card }: Known): number =>
    (health === 'alive' ? 0 : 4) + (card.snapshots ? 2 : 0) + (card.state === 'whole' ? 0 : 1)
  const { link } = knowledge.own.card
  return knowledge
    .members()
    .filter(({ card }) => card.state !== undefined && card.link !== link)
    .sort((a, b) => rank(a) - rank(b) || load(a) - load(b))
}

/**
 * Returns the link addresses of live members that serve a snapshot, best first: members that serve no users,
 * then those with a newer snapshot.
 *
 * Each member breaks ties from a different starting point, which spreads new replicas over the servers. Every
 * generation is represented.
 */
export function snapshotGivers(knowledge: Knowledge): string[] {
  const { self, own } = knowledge
  const blockOf = ({ card }: Known): number => card.snapshots?.[0]?.block ?? 0
  const givers = knowledge
    .others('alive')
    .filter(({ card }) => card.snapshots !== undefined && card.link !== own.card.link)
    .sort(
      (a, b) =>
        Number(a.card.role === 'replica') - Number(b.card.role === 'replica') ||
        blockOf(b) - blockOf(a) ||
        Number(a.owner < self) - Number(b.owner < self) ||
        (a.owner < b.owner ? -1 : 1),
    )
  const generations = new Set(
    givers.flatMap(({ card }) => card.snapshots?.map((one) => one.generation) ?? []),
  )
  const bestOfEach = [...generations].flatMap(
    (wanted) =>
      givers.find(({ card }) => card.snapshots?.some(({ generation }) => generation === wanted)) ?? [],
  )
  return linksOf([...bestOfEach, ...givers], knowledge).slice(0, SNAPSHOT_PEERS_MAX)
}

/**
 * Returns the feed address, chain id and genesis hash that the masters announce, or undefined if no master is
 * known. Live masters take precedence.
 *
 * @param own the feed that the store has been reading. It is kept while a live master announces it, even if a
 *   new generation exists.
 */
export function chainIn(
  knowledge: Knowledge,
  own?: string,
):
  | { readonly feed: string | undefined; readonly chainId: number; readonly genesis: string | undefined }
  | undefined {
  const all = (['alive', 'failing', 'left'] as const).flatMap((health) => knowledge.others(health))
  const masters = all.flatMap(({ owner, card }) =>
    card.feed === undefined ? [] : { owner, ...card.feed, genesis: card.genesis },
  )
  if (masters[0] === undefined) return undefined
  const reached = masters.filter(({ address, owner }) => reaches(knowledge.self, owner, address))
  const isOwn = knowledge.others('alive').some(({ card }) => own !== undefined && card.feed?.address === own)
  const named = isOwn ? own : reached[0]?.address
  const [hosted] = linksOf(
    all.filter(({ card }) => card.role === 'feed host'),
    knowledge,
  )
  return {
    feed: named ?? hosted,
    chainId: masters[0].chainId,
    genesis: masters.find(({ genesis }) => genesis)?.genesis,
  }
}

/**
 * Returns the members' link addresses that are reachable from this machine. Members in the `avoid` setting
 * are omitted, unless no serving member would remain.
 */
export function linksOf(members: readonly Known[], { self, settings }: Knowledge): string[] {
  const avoided = namesIn(settings.get('avoid'))
  const reached = members.filter(
    ({ owner, card }) => card.link !== undefined && reaches(self, owner, card.link),
  )
  const wanted = reached.filter(({ card }) => !avoided.includes(card.name))
  return [
    ...new Set(
      (wanted.some(({ health, card }) => health === 'alive' && !card.isStarting) ? wanted : reached).flatMap(
        ({ card }) => card.link ?? [],
      ),
    ),
  ]
}

/** Returns the host of a `host:port` address, or `127.0.0.1` for a Unix socket. */
export function hostOf(address: string): string {
  return address.startsWith('unix:') ? '127.0.0.1' : address.slice(0, address.lastIndexOf(':'))
}

/**
 * Returns true if `self` can reach an address that `owner` announced. A local address is valid only on its
 * owner's machine.
 */
function reaches(self: string, owner: string, address: string): boolean {
  const firstBroker = /^kafka:\/\/([^,/]+)/.exec(address)?.[1]
  return !isLocal(firstBroker ?? address) || isLocal(owner) || hostOf(owner) === hostOf(self)
}
