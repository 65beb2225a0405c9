/**
 * The `zones` scenario: a cluster with production timers across three zones. Each zone has one host with a
 * gateway, a replica, a control member and a caller. The first two hosts also run a master and its node,
 * and the feed has a host of its own in the first zone.
 *
 * The callers are open-loop: they send reads to their zone's gateway at a fixed mean rate, however slow the
 * responses are, and never retry.
 */
import { toHex } from '#base/lib/bytes.ts'
import { sender, SENDERS } from '#sim/client/genesis.ts'
import type { Cluster } from '#sim/cluster/cluster.ts'
import type { Network } from '#sim/net/network.ts'
import type { Host } from '#sim/net/topology.ts'
import type { Exchange, Query } from '#sim/user/exchange.ts'
import { sendBatch } from '#sim/user/user.ts'
import { SimProcess } from '#sim/world/process.ts'
import type { World } from '#sim/world/world.ts'
import type { ScenarioOptions } from './options.ts'

const HOSTS: readonly Host[] = ['a', 'b', 'c'].map((zone) => ({ name: `host-${zone}`, zone }))
const FEED_HOST: Host = { name: 'feed-host', zone: 'a' }
/** The callers start once the cluster has had time to elect its leaders. */
export const WARM_UP_MS = 8_000
/** Messages that a replica handles per second. */
export const REPLICA_CAPACITY = 250
const DEFAULTS = { roundTripMs: 80, lossPercent: 0, readsPerSecond: 20 }

/** What the callers saw. */
export interface ReadSummary {
  readonly count: number
  /** Describes each read that got an error or no response. */
  readonly failures: readonly string[]
  /** Share of the reads that took less than a round trip between zones. */
  readonly fastShare: number
  /** Share of the reads that went to a replica of another zone, if only as a hedge. */
  readonly crossZoneShare: number
  readonly latencyMs: Readonly<Record<'p50' | 'p99' | 'max', number>>
}

interface Deps {
  readonly world: World
  readonly network: Network
  readonly cluster: Cluster
  readonly onExchange: (exchange: Exchange) => void
}

/** Places the cluster's processes in the zones, and creates the callers. */
export function createZones(options: ScenarioOptions, { world, network, cluster, onExchange }: Deps) {
  const { topology } = network
  topology.roundTripMs = options.roundTripMs ?? DEFAULTS.roundTripMs
  topology.loss = (options.lossPercent ?? DEFAULTS.lossPercent) / 100
  const exchanges: Exchange[] = []
  const nowMs = (): number => world.scheduler.nowMs()
  const callers = cluster.gateways.map(({ name: gateway }, i) => {
    const rate = (i === 0 ? options.readsPerSecond : undefined) ?? DEFAULTS.readsPerSecond
    return new SimProcess(`caller-${i}`, world, async (incarnation) => {
      const { clock, random, signal } = incarnation
      const read = async (): Promise<void> => {
        const address = toHex(sender(random.between(0, SENDERS - 1)))
        const queries: Query[] = [
          { kind: 'blockNumber' },
          random.chance(0.7)
            ? { kind: 'balance', address, selector: 'latest' }
            : { kind: 'call', selector: 'latest' },
        ]
        const how = { minBlock: 0, isInBurst: false, gateway, isExplained: true }
        const exchange = await sendBatch(incarnation, { network, nowMs }, queries, how)
        exchanges.push(exchange)
        onExchange(exchange)
      }
      const sleep = (ms: number) => clock.sleep(ms, signal).catch(() => {}) // aborted: the loop ends
      const reads: Promise<void>[] = []
      for (await sleep(WARM_UP_MS); !signal.aborted; await sleep((random.unit() * 2_000) / rate))
        reads.push(read())
      await Promise.all(reads)
    })
  })
  placeInZones(cluster, callers, network)
  for (const { process } of cluster.replicas) topology.limitCapacity(process.name, REPLICA_CAPACITY)
  return { callers, summary: () => summarize(exchanges, network) }
}

/** Places the cluster and its callers, and returns the processes of each host. The feed's host is the last. */
export function placeInZones(
  cluster: Cluster,
  callers: readonly SimProcess[],
  { topology }: Network,
): SimProcess[][] {
  const processOf = ({ process }: { readonly process: SimProcess }): SimProcess => process
  const replicas = cluster.replicas.map(processOf)
  const withClients = [cluster.masters.map(processOf), cluster.clients.map(processOf)]
  const roles = [cluster.gateways, replicas, cluster.control.members, callers, ...withClients]
  const hosts = HOSTS.map((host, i) => {
    const processes = roles.flatMap((role) => role.slice(i, i + 1))
    for (const { name } of processes) topology.place(name, host)
    return processes
  })
  topology.place(cluster.feed.name, FEED_HOST)
  return [...hosts, [cluster.feed]]
}

function summarize(exchanges: readonly Exchange[], { topology }: Network): ReadSummary {
  const latencies = exchanges.map(({ sentMs, receivedMs }) => receivedMs - sentMs).sort((a, b) => a - b)
  const quantile = (q: number): number => latencies[Math.floor(q * (latencies.length - 1))] ?? 0
  const crossesZones = ({ user, route = '' }: Exchange): boolean =>
    [...route.matchAll(/sent to (\S+)/g)].some(
      ([, replica = '']) => topology.hostOf(replica)?.zone !== topology.hostOf(user)?.zone,
    )
  return {
    count: exchanges.length,
    failures: exchanges.flatMap(({ user, sentMs, outcome }) => {
      const error = outcome.kind === 'failed' ? outcome.reason : outcome.items.find((item) => 'error' in item)
      return error === undefined ? [] : `${user} at ${sentMs.toFixed(0)} ms: ${JSON.stringify(error)}`
    }),
    fastShare: latencies.filter((ms) => ms < topology.roundTripMs).length / latencies.length,
    crossZoneShare: exchanges.filter(crossesZones).length / exchanges.length,
    latencyMs: { p50: quantile(0.5), p99: quantile(0.99), max: quantile(1) },
  }
}

export function describeReads({
  count,
  failures,
  fastShare,
  crossZoneShare,
  latencyMs,
}: ReadSummary): string {
  const percent = (share: number): string => `${(100 * share).toFixed(1)} %`
  const latencies = Object.entries(latencyMs).map(([name, ms]) => `${name} ${ms.toFixed(0)} ms`)
  return `${count} reads, ${failures.length} failed, ${percent(fastShare)} within a round trip, ${percent(crossZoneShare)} sent to another zone, ${latencies.join(', ')}`
}
