/**
 * A simulated cluster for tests of `drover status`, by default on three hosts, in which the network path
 * between any two processes can be cut. It derives each member's report from what that member reaches, and
 * collects the reports with the production code, in virtual time.
 */
import { aborted } from '#base/lib/abort.ts'
import { Fault } from '#base/lib/fault.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import type { Service } from '#cluster/status/contract.ts'
import type { GatewayReport } from '#cluster/status/gateway-report.ts'
import { statusFromReports } from '#cluster/status/model/view-model.ts'
import { type CollectDeps, collectReports } from '#cluster/status/reports/collect.ts'
import type { MemberAddress, MemberReport, PeerReport } from '#cluster/status/reports/member-report.ts'
import type { ClientPhase } from '#cluster/status/states.ts'
import { gatewayReport } from './reports.ts'

export const AT_MS = 1_700_000_000_000
const CUT_SECONDS = 20
const PORTS = { g: 8610, r: 8556, m: 8641, f: 8650, k: 9092, e: 2379, n: 8546 }
const ROLES = { g: 'gateway', r: 'replica', m: 'master', f: 'feed', k: 'feed', e: 'control' } as const

/**
 * The description of a test cluster. Each name is a letter followed by the number of its host: g for a
 * gateway, r for a replica, m for a master, f for the feed host, k for a Kafka broker, e for an etcd member,
 * and n for a master's node. The gateways embed the built-in control store, and g1 coordinates unless it is
 * stopped.
 */
export interface CutCluster {
  readonly hosts?: number
  /** Kafka and etcd replace the feed host and the built-in control store. */
  readonly isExternal?: boolean
  /** Returns true if `from` cannot open a connection to `to`. */
  readonly isCut?: (from: string, to: string) => boolean
  readonly stopped?: readonly string[]
  /** Hosts refuse connections to their stopped processes, instead of dropping the packets. */
  readonly refuses?: boolean
  /** The members that the cluster file lists, but that have never started. */
  readonly missing?: readonly string[]
  /** The members that are running, but accept no link because they are still reading the feed. */
  readonly starting?: readonly string[]
  /** Additional conditions that members report, by name. */
  readonly conditions?: Readonly<Record<string, readonly ConditionCode[]>>
  readonly roundTripMs?: number
  /** Overrides a gateway's status. */
  readonly gateways?: Readonly<Record<string, Partial<GatewayReport>>>
}

export const hostOfName = (name: string): string => `10.0.0.${name.slice(1)}`
export const addressOf = (name: string): string =>
  `${hostOfName(name)}:${PORTS[name[0] as keyof typeof PORTS]}`

/** Derives what each member of the cluster observes. */
export function observe(cluster: CutCluster) {
  const { hosts = 3, isExternal = false, stopped = [], missing = [], roundTripMs = 1 } = cluster
  const each = (letter: string, count = hosts): string[] =>
    Array.from({ length: count }, (_, at) => `${letter}${at + 1}`)
  const started = (names: string[]): string[] => names.filter((name) => !missing.includes(name))

  const gateways = started(each('g'))
  const replicas = started(each('r'))
  const masters = started(each('m', 2))
  const feeds = isExternal ? each('k', 3) : ['f1']
  const controls = each(isExternal ? 'e' : 'g', 3)
  const names = [...gateways, ...replicas, ...masters, ...(isExternal ? [] : feeds)]

  const reaches = (from: string, to: string): boolean =>
    ![...stopped, ...missing].includes(to) && (from === to || cluster.isCut?.(from, to) !== true)
  const reachesNode = (master: string): boolean => reaches(master, `n${master.slice(1)}`)
  const coordinator = gateways.find((name) => !stopped.includes(name)) as string
  const leader = controls.find(
    (name) => controls.filter((other) => reaches(name, other) && reaches(other, name)).length > 1,
  )
  const identity = (name: string): MemberAddress => ({
    name,
    role: ROLES[name[0] as keyof typeof ROLES],
    address: addressOf(name),
  })

  function serviceOf(name: string): Service {
    const hasReplica = replicas.some((replica) => reaches(name, replica))
    if (!reaches(name, coordinator)) return hasReplica ? 'finalized blocks only' : 'refusing'
    if (hasReplica) return 'serving'
    return masters.some((master) => reaches(name, master)) ? 'through the node' : 'refusing'
  }

  function conditionsOf(name: string): ConditionCode[] {
    const readsFeed = 'rm'.includes(name[0] as string)
    const conditions: ConditionCode[] = []
    if (readsFeed && !feeds.some((feed) => reaches(name, feed))) conditions.push('feed/unreachable')
    if (masters.includes(name) && !reachesNode(name)) conditions.push('master/client-unreachable')
    return [...conditions, ...(cluster.conditions?.[name] ?? [])]
  }

  function statusOf(id: string): GatewayReport {
    const isLinked = (name: string): boolean => reaches(id, name) && !cluster.starting?.includes(name)
    const clientPhaseOf = (master: string): ClientPhase => {
      if (!isLinked(master)) return 'unlinked'
      return reachesNode(master) ? 'connected' : 'silent'
    }
    const entryOf = (name: string) => ({
      id: name,
      address: addressOf(name),
      conditions: reaches(id, name) ? conditionsOf(name) : [],
    })
    const service = serviceOf(id)

    return gatewayReport({
      id,
      service,
      notReadyReason: service === 'serving' || service === 'through the node' ? undefined : 'it cannot serve',
      group: { isCoordinator: id === coordinator },
      replicas: replicas.map((name) => ({
        ...entryOf(name),
        phase: isLinked(name) ? 'ready' : 'unreachable',
        phaseSeconds: CUT_SECONDS,
        lag: 0,
        routable: isLinked(name),
      })),
      masters: masters.map((name) => ({
        ...entryOf(name),
        client: clientPhaseOf(name),
        clientSeconds: CUT_SECONDS,
        behind: 0,
      })),
      ...cluster.gateways?.[id],
    })
  }

  /** Lists the connections that a member keeps open, as the name and the role of the peer and the service. */
  function dialsOf(name: string): (readonly [string, PeerReport['role'], string])[] {
    if (name[0] === 'f') return []
    if (name[0] !== 'g') return feeds.map((feed) => [feed, 'feed', isExternal ? 'kafka' : 'feed'])
    return [
      ...[...replicas, ...masters].map((to) => [to, identity(to).role, 'link'] as const),
      ...(name === coordinator ? [] : [[coordinator, 'gateway', 'head-switch'] as const]),
      ...controls.map((to) => [to, 'control', isExternal ? 'etcd' : 'control'] as const),
    ]
  }

  function reportOf(name: string): MemberReport {
    const peers = dialsOf(name).map(([to, role, service]) => ({
      service,
      role,
      address: addressOf(to),
      isConnected: reaches(name, to),
      forMs: 1_000 * CUT_SECONDS,
      roundTripMs,
    }))

    const knownLeader = leader !== undefined && reaches(name, leader) ? addressOf(leader) : null
    return {
      ...identity(name),
      conditions: conditionsOf(name),
      peers,
      head: cluster.starting?.includes(name) ? undefined : 7,
      members: names.map((member) => ({ ...identity(member), hasLeft: false })),
      ...(gateways.includes(name) && { gateway: statusOf(name) }),
      ...(controls.includes(name) && { control: { leader: knownLeader, members: controls.map(addressOf) } }),
    }
  }

  const expected = [...names, ...missing].map(identity)
  return { names, gateways, expected, reaches, serviceOf, dialsOf, reportOf }
}

/**
 * Runs `drover status` on the machine of the member named `side`.
 *
 * @param entry `file` starts from all addresses, as with a cluster file, and `member` only from that of
 *   `side`
 */
export async function statusFrom(cluster: CutCluster, side: string, entry: 'file' | 'member' = 'member') {
  const { names, expected, reaches, reportOf } = observe(cluster)
  const clock = createVirtualClock()

  const nameAt = (address: string | undefined) => names.find((name) => addressOf(name) === address)
  const request: CollectDeps['request'] = async ({ address, via }, signal) => {
    const to = nameAt(address) ?? ''
    const relay = nameAt(via)
    const isOpen =
      to !== '' && (relay === undefined ? reaches(side, to) : reaches(side, relay) && reaches(relay, to))
    if (cluster.refuses && cluster.stopped?.includes(to))
      throw new Fault(
        'net/unreachable',
        'refused',
        {},
        { cause: Object.assign(new Error(), { code: 'ECONNREFUSED' }) },
      )

    // Packets are dropped silently, and a request takes five round trips on each leg.
    if (!isOpen) await aborted(signal)
    await clock.sleep((relay === undefined ? 5 : 10) * (cluster.roundTripMs ?? 1), signal).catch(() => {})
    if (signal.aborted) throw new Fault('net/timeout', 'no response')
    return reportOf(to)
  }

  const seeds = entry === 'file' ? expected.map(({ address }) => address) : [addressOf(side)]
  let tookMs = Number.POSITIVE_INFINITY
  const collecting = collectReports({ seeds }, { clock, request }).finally(() => {
    tookMs = clock.nowMs() - startMs
  })
  const startMs = clock.nowMs()

  await clock.advance(10_000)
  const reports = await collecting
  return { ...statusFromReports(reports, AT_MS, entry === 'file' ? expected : []), reports, tookMs }
}
