/**
 * Computes request rates, latencies and resource usage from the `/metrics` of the gateway, replicas and
 * masters.
 */
import type { ResourceUsage, MethodLoad, Traffic } from '#dashboard/contract.ts'
import { bucketsOf, quantileMs, type MetricsWindow } from './metrics-window.ts'

const METHODS_MAX = 8

export type Load = Omit<Traffic, 'perSecond' | 'failed'>

/** Returns the busiest methods, and the p50 and p99 latency, over all gateways among the scraped processes. */
export function loadOf(processes: readonly MetricsWindow[]): Load {
  const edge = bucketsOf(ratesOf(processes, 'drover_gateway_request_duration_seconds_bucket'))
  return {
    methods: methodsOf(processes)
      .filter(({ perSecond }) => perSecond > 0)
      .sort((a, b) => b.perSecond - a.perSecond)
      .slice(0, METHODS_MAX),
    p50Ms: quantileMs(edge, 0.5),
    p99Ms: quantileMs(edge, 0.99),
  }
}

function methodsOf(processes: readonly MetricsWindow[]): readonly MethodLoad[] {
  const series = ratesOf(processes, 'drover_gateway_call_duration_seconds_bucket')
  return [...Map.groupBy(series, ([labels]) => methodIn(labels))].map(([method, own]) => {
    const buckets = bucketsOf(own)
    const perSecond = buckets.get(Number.POSITIVE_INFINITY) ?? 0
    return { method, perSecond, p50Ms: quantileMs(buckets, 0.5), p99Ms: quantileMs(buckets, 0.99) }
  })
}

/** Returns the increase per second of each series. The window of a process that has restarted is shorter. */
function ratesOf(
  processes: readonly MetricsWindow[],
  name: string,
): (readonly [labels: string, rate: number])[] {
  return processes.flatMap((metrics) =>
    [...metrics.increaseByLabels(name)].map(
      ([labels, increase]) => [labels, increase / Math.max(1, metrics.seconds())] as const,
    ),
  )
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
