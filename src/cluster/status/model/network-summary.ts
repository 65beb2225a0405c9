/** Says in a bounded number of sentences what is unreachable from where. A lost host takes one, whatever it ran. */
import { isDnsOutage } from '#base/lib/network-error.ts'
import type { Role, UnreachablePath } from '#cluster/status/contract.ts'
import { listNames } from '#cluster/status/problems.ts'
import type { NetworkFacts } from '#cluster/status/verdict.ts'
import { hostOfPeer, type Reachability } from './reachability.ts'

const SENTENCES_MAX = 8

/** Describes the lost hosts, then the paths that are cut although both ends are up, then the peers that are down. */
export function summarizeNetwork(reachability: Reachability): NetworkFacts & { readonly summary: string[] } {
  const { peers, unreachable, targets, lostHosts, idleHosts, isolatedHost, feed, control } = reachability
  const label = (role: Role, id: string): string => {
    if (role === 'client') return 'its node'
    if (role === 'control') return `${control?.kind === 'etcd' ? 'etcd' : 'control'} member ${id}`
    if (role !== 'feed') return id
    return id === 'feed' ? 'the feed' : feed?.kind === 'kafka' ? `broker ${id}` : `the feed host ${id}`
  }
  /** Names those that have tried. The observer is no member, and matters only if no member has. */
  const sourcesOf = (paths: readonly UnreachablePath[]): string[] => {
    const names = paths.flatMap(({ fromRole, from }) => {
      if (fromRole === 'operator') return []
      return fromRole === 'feed' ? 'the feed host' : label(fromRole, from)
    })
    return names.length > 0 ? [...new Set(names)] : ['this machine']
  }
  /** Groups the targets that the same members cannot reach. */
  const group = (paths: readonly UnreachablePath[]) => {
    const byTarget = [...Map.groupBy(paths, ({ toRole, to }) => label(toRole, to))]
    return [...Map.groupBy(byTarget, ([, all]) => sourcesOf(all).join())].map(([, all]) => ({
      from: sourcesOf(all[0]?.[1] ?? []),
      to: all.map(([target]) => target),
    }))
  }
  const hosts = lostHosts.map((host) => {
    const there = peers.filter((peer) => hostOfPeer(peer) === host)
    const names = there.map(({ role, id }) => label(role, id))
    return `Host ${host} is unreachable, with ${listNames(names, 6)}`
  })
  const isCut = (path: UnreachablePath): boolean => (targets.get(path)?.state ?? 'up') === 'up'
  const cutSentences = (paths: readonly UnreachablePath[]): string[] =>
    group(paths).map(({ from, to }) => capitalize(`${listNames(from)} cannot reach ${listNames(to)}`))
  const cuts = cutSentences(unreachable.filter((path) => isCut(path) && path.toRole !== 'client'))
  const clients = unreachable
    .filter(({ toRole }) => toRole === 'client')
    .flatMap((path) => cutSentences([path]))
  const downSentences = (...roles: readonly Role[]): string[] =>
    group(
      unreachable.filter(
        (path) => !isCut(path) && roles.includes(path.toRole) && !lostHosts.includes(path.toHost ?? ''),
      ),
    ).map(({ from, to }) =>
      capitalize(`${listNames(to)} ${to.length === 1 ? 'is' : 'are'} unreachable from ${listNames(from)}`),
    )
  const services = downSentences('feed', 'control')
  const unresolved = group(unreachable.filter(({ error }) => isDnsOutage(error))).map(
    ({ from, to }) => `DNS fails: ${listNames(from)} cannot resolve ${listNames(to)}`,
  )
  const all = [
    ...unresolved,
    ...hosts,
    ...cuts,
    ...clients,
    ...services,
    ...downSentences('master', 'replica', 'gateway'),
  ]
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
    damage: [
      ...peers.flatMap(({ id, report }) => (report?.damage ? `Damage on ${id}, in ${report.damage}.` : [])),
      // Kafka sends no report of its own.
      ...(peers.some(({ report }) => report?.conditions.includes('feed/damaged'))
        ? ['The feed has a damaged record: repair it, or start a new generation.']
        : []),
    ],
    badFrames: describeBadFrames(peers),
    lowDisks: peers.flatMap(({ role, id, report }) =>
      report?.lowDisk ? { ...report.lowDisk, role, owner: role === 'feed' ? 'the feed' : id } : [],
    ),
    summary: more > 1 ? [...all.slice(0, SENTENCES_MAX), `${more} more failures are listed by --json`] : all,
  }
}

/** Capitalizes a sentence, unless it begins with a member's name. */
function capitalize(text: string): string {
  return text.replace(/^(broker|control|the) /, (word) => `${word.charAt(0).toUpperCase()}${word.slice(1)}`)
}

function describeBadFrames(peers: Reachability['peers']): string[] {
  const sentences = peers.flatMap(({ report }) => {
    const { number, producer } = report?.badFrame ?? {}
    if (number === undefined || producer === undefined) return []
    return `Master ${producer} published the bad frame of block ${number.toLocaleString('en')}.`
  })
  return [...new Set(sentences)]
}
