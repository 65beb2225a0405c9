/**
 * Computes request rates, latencies and resource usage from the `/metrics` of the gateway, replicas and
 * masters.
 */
import type { ResourceUsage, MethodLoad, Traffic } from '#dashboard/contract.ts'
import { bucketsOf, quantileMs, type MetricsWindow } from './metrics-window.ts'

const METHODS_MAX = 8

export type Load = Omit<Traffic, 'perSecond' | 'failed'>

/**
 * Returns the busiest methods, and the gateway's p50 and p99 latency.
 *
 * @param gateway undefined if its metrics have not been scraped
 */
export function loadOf(gateway: MetricsWindow | undefined, replicas: readonly MetricsWindow[]): Load {
  const edge = bucketsOf(gateway?.increaseByLabels('drover_gateway_request_duration_seconds_bucket') ?? [])
  return {
    methods: mergeByMethod([
      ...methodsOfReplicas(replicas),
      ...(gateway === undefined ? [] : methodsOfGateway(gateway)),
    ])
      .filter(({ perSecond }) => perSecond > 0)
      .sort((a, b) => b.perSecond - a.perSecond)
      .slice(0, METHODS_MAX),
    p50Ms: quantileMs(edge, 0.5),
    p99Ms: quantileMs(edge, 0.99),
  }
}

/**
 * Merges the entries of each method. Callers may query replicas directly, so both a replica and the gateway
 * can serve one method.
 */
function mergeByMethod(loads: readonly MethodLoad[]): readonly MethodLoad[] {
  return [...Map.groupBy(loads, ({ method }) => method).values()].map((same) => ({
    ...(same[0] as MethodLoad),
    perSecond: same.reduce((sum, { perSecond }) => sum + perSecond, 0),
  }))
}

function methodsOfReplicas(replicas: readonly MetricsWindow[]): readonly MethodLoad[] {
  const calls = new Map<string, number>()
  const times = new Map<string, (readonly [string, number])[]>()
  for (const metrics of replicas) {
    const seconds = Math.max(1, metrics.seconds())
    for (const [labels, increase] of metrics.increaseByLabels('drover_replica_calls_total')) {
      const method = methodIn(labels)
      calls.set(method, (calls.get(method) ?? 0) + increase / seconds)
    }
    for (const series of metrics.increaseByLabels('drover_replica_call_duration_seconds_bucket')) {
      const method = methodIn(series[0])
      times.set(method, [...(times.get(method) ?? []), series])
    }
  }
  return [...calls].map(([method, perSecond]) => {
    const buckets = bucketsOf(times.get(method) ?? [])
    return { method, perSecond, p50Ms: quantileMs(buckets, 0.5), p99Ms: quantileMs(buckets, 0.99) }
  })
}

/**
 * Returns the rates of transactions and of calls that the gateway serves itself. They have no per-method
 * latency.
 */
function methodsOfGateway(gateway: MetricsWindow): readonly MethodLoad[] {
  const untimed = { p50Ms: null, p99Ms: null }
  const seconds = Math.max(1, gateway.seconds())
  const own = [...gateway.increaseByLabels('drover_gateway_local_calls_total')].map(([labels, increase]) => ({
    method: methodIn(labels),
    perSecond: increase / seconds,
    ...untimed,
  }))
  const sent = (gateway.increase('drover_gateway_transactions_total') ?? 0) / seconds
  return [...own, { method: 'eth_sendRawTransaction', perSecond: sent, ...untimed }]
}

function methodIn(labels: string): string {
  return /method="([^"]+)"/.exec(labels)?.[1] ?? 'other'
}

/** Returns the CPU, memory and disk usage of a process, or null if it reports no memory metric. */
export function costOf(metrics: MetricsWindow): ResourceUsage | null {
  const memoryBytes = metrics.value('drover_memory_anonymous_bytes')
  const cpuSeconds = metrics.increase('process_cpu_seconds_total')
  if (memoryBytes === null) return null
  return {
    cores: cpuSeconds === null ? null : cpuSeconds / Math.max(1, metrics.seconds()),
    memoryBytes,
    diskBytes: metrics.value('drover_datadir_size_bytes'),
  }
}
