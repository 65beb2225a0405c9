/**
 * Summarizes, in a bounded number of sentences, what is unreachable from where. A *path* is a connection that
 * one process needs to another, and it is *cut* if it fails although both are up. A *lost* host is one on
 * which none of several processes is reachable. It takes one sentence, however many processes it ran.
 */
import { isDnsOutage } from '#base/lib/network-error.ts'
import type { Role, UnreachablePath } from '#cluster/status/contract.ts'
import { listNames } from '#cluster/status/problems.ts'
import type { NetworkFacts } from '#cluster/status/verdict.ts'
import { hostOfPeer, type Peer, type Reachability } from './reachability.ts'

const SENTENCES_MAX = 8

/** The number of processes that are named in the sentence about a lost host. */
const HOST_NAMES_MAX = 6

/** Describes the lost hosts, then the paths that are cut although both ends are up, then the peers that are down. */
export function summarizeNetwork(reachability: Reachability): NetworkFacts & { readonly summary: string[] } {
  const { peers, unreachable, targets, lostHosts, idleHosts, isolatedHost, feed, control } = reachability

  const hosts = lostHosts.map((host) => {
    const onHost = peers.filter((peer) => hostOfPeer(peer) === host)
    const names = onHost.map(({ role, id }) => labelOf(role, id, reachability))
    return `Host ${host} is unreachable, with ${listNames(names, HOST_NAMES_MAX)}`
  })

  // Describe the paths that are cut although their target is up. Each master's node (the role `client`) gets
  // its own sentence. `targets` has no entry for a node, so a path to one always counts as cut.
  const isCut = (path: UnreachablePath): boolean => (targets.get(path)?.state ?? 'up') === 'up'
  const cutSentences = (paths: readonly UnreachablePath[]): string[] =>
    groupPaths(paths, reachability).map(({ from, to }) =>
      capitalize(`${listNames(from)} cannot reach ${listNames(to)}`),
    )
  const cuts = cutSentences(unreachable.filter((path) => isCut(path) && path.toRole !== 'client'))
  const clients = unreachable
    .filter(({ toRole }) => toRole === 'client')
    .flatMap((path) => cutSentences([path]))

  // Describe the peers that are down, except those on a lost host, which are named above.
  const toDownPeers = unreachable.filter((path) => !isCut(path) && !lostHosts.includes(path.toHost ?? ''))
  const downSentences = (...roles: readonly Role[]): string[] => {
    const paths = toDownPeers.filter(({ toRole }) => roles.includes(toRole))
    return groupPaths(paths, reachability).map(({ from, to }) =>
      capitalize(`${listNames(to)} ${to.length === 1 ? 'is' : 'are'} unreachable from ${listNames(from)}`),
    )
  }
  const services = downSentences('feed', 'control')
  const members = downSentences('master', 'replica', 'gateway')

  const dnsFailures = unreachable.filter(({ error }) => isDnsOutage(error))
  const unresolved = groupPaths(dnsFailures, reachability).map(
    ({ from, to }) => `DNS fails: ${listNames(from)} cannot resolve ${listNames(to)}`,
  )

  const all = [...unresolved, ...hosts, ...cuts, ...clients, ...services, ...members]
  const more = all.length - SENTENCES_MAX
  return {
    lostHosts,
    idleHosts,
    isolatedHost,
    feed,
    control,
    hosts,
    unresolved,
    failingJobs: peers.flatMap(({ id, report }) =>
      report?.failingJobs?.length ? `${id}: ${report.failingJobs.join(', ')}` : [],
    ),
    cuts: [...cuts, ...clients],
    clients,
    services,
    damage: describeDamage(peers),
    badFrames: describeBadFrames(peers),
    lowDisks: peers.flatMap(lowDiskOf),
    summary: more > 1 ? [...all.slice(0, SENTENCES_MAX), `${more} more failures are listed by --json`] : all,
  }
}

/** Returns how a sentence names a peer, such as `r1` or `broker 10.0.0.1:9092`. */
function labelOf(role: Role, id: string, { feed, control }: Reachability): string {
  if (role === 'client') return 'its node'
  if (role === 'control') return `${control?.kind === 'etcd' ? 'etcd' : 'control'} member ${id}`
  if (role !== 'feed') return id

  if (id === 'feed') return 'the feed'
  return feed?.kind === 'kafka' ? `broker ${id}` : `the feed host ${id}`
}

/**
 * Names the members at which these paths begin. The command or dashboard that collects the reports is named, as "this
 * machine", only if no path begins at a member.
 */
function sourcesOf(paths: readonly UnreachablePath[], reachability: Reachability): string[] {
  const names = paths
    .filter(({ fromRole }) => fromRole !== 'operator')
    .map(({ fromRole, from }) =>
      fromRole === 'feed' ? 'the feed host' : labelOf(fromRole, from, reachability),
    )
  return names.length > 0 ? [...new Set(names)] : ['this machine']
}

/** Groups the targets that the same members cannot reach, so that each group needs only one sentence. */
function groupPaths(
  paths: readonly UnreachablePath[],
  reachability: Reachability,
): { from: string[]; to: string[] }[] {
  const groups = new Map<string, { from: string[]; to: string[] }>()
  const byTarget = Map.groupBy(paths, ({ toRole, to }) => labelOf(toRole, to, reachability))

  for (const [target, toTarget] of byTarget) {
    const from = sourcesOf(toTarget, reachability)
    const group = groups.get(from.join()) ?? { from, to: [] }
    group.to.push(target)
    groups.set(from.join(), group)
  }
  return [...groups.values()]
}

/** Capitalizes a sentence, unless it begins with a member's name. */
function capitalize(text: string): string {
  return text.replace(/^(broker|control|the) /, (word) => `${word.charAt(0).toUpperCase()}${word.slice(1)}`)
}

/** Returns a sentence for each damaged feed or control store. */
function describeDamage(peers: readonly Peer[]): string[] {
  const sentences: string[] = []
  for (const { id, report } of peers)
    if (report?.damage) sentences.push(`Damage on ${id}, in ${report.damage}.`)

  // Detect a damaged feed from the conditions of its readers too, because Kafka sends no report of its own.
  if (peers.some(({ report }) => report?.conditions.includes('feed/damaged')))
    sentences.push('The feed has a damaged record: repair it, or start a new generation.')
  return sentences
}

/** Returns the disk of a peer if it is low on space, and otherwise an empty list. */
function lowDiskOf({ role, id, report }: Peer): NetworkFacts['lowDisks'] {
  if (!report?.lowDisk) return []
  return [{ ...report.lowDisk, role, owner: role === 'feed' ? 'the feed' : id }]
}

/** Returns a sentence for each frame that a replica has rejected, if the master that published it is known. */
function describeBadFrames(peers: Reachability['peers']): string[] {
  const sentences = peers.flatMap(({ report }) => {
    const { number, producer } = report?.badFrame ?? {}
    if (number === undefined || producer === undefined) return []
    return `Master ${producer} published the bad frame of block ${number.toLocaleString('en')}.`
  })
  return [...new Set(sentences)]
}
