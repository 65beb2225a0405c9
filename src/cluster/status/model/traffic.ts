/** The counters in the members' reports, and the request rates, latencies and resource usage that follow from them. */
import type { ResourceUsage, Traffic } from '#cluster/status/contract.ts'
import type { Counters } from '#cluster/status/reports/member-report.ts'
import { COARSE_LATENCY_BUCKETS, LATENCY_BUCKETS } from '#base/telemetry/metrics/latency-buckets.ts'
import type { MetricsSnapshot } from '#base/telemetry/metrics/meter-registry.ts'

const METHODS_MAX = 8
const WINDOW_MS = 60_000

/** Extracts a member's counters from the metrics of all its threads. */
export function countersOf(metrics: MetricsSnapshot): Counters {
  const seriesOf = (...names: string[]) =>
    metrics.flatMap(({ name, series }) => (names.includes(name) ? series : []))
  const total = (name: string): number => sum(seriesOf(name).map(({ value }) => value))

  const latency: Record<string, number[]> = {}
  const durations = seriesOf(
    'drover_gateway_request_duration_seconds',
    'drover_gateway_call_duration_seconds',
  )
  for (const { labels, counts } of durations) {
    const { method = '' } = labels
    latency[method] = counts.map((count, i) => count + (latency[method]?.[i] ?? 0))
  }

  return {
    cpuSeconds: total('process_cpu_seconds_total'),
    memoryBytes: total('drover_memory_anonymous_bytes'),
    diskBytes: total('drover_datadir_size_bytes') || undefined,
    rollbacks: total('drover_gateway_head_rollbacks_total'),
    latency,
  }
}

/** One process's counters over the last minute, oldest first. */
export type CounterWindow = readonly (Counters & { readonly at: number })[]

/**
 * Returns the window with a new sample and without the expired ones. All earlier samples are dropped if the
 * process has restarted.
 */
export function addSample(window: CounterWindow, counters: Counters, at: number): CounterWindow {
  const hasRestarted = counters.cpuSeconds < (window.at(-1)?.cpuSeconds ?? 0)
  return [...window.filter((sample) => !hasRestarted && at - sample.at <= WINDOW_MS), { ...counters, at }]
}

/** Returns how fast a counter has grown per second, or null with fewer than two samples. */
function rateOf(window: CounterWindow, read: (counters: Counters) => number): number | null {
  const first = window[0]
  const last = window.at(-1)
  if (first === undefined || last === undefined || last.at <= first.at) return null
  return (1_000 * (read(last) - read(first))) / (last.at - first.at)
}

/** Returns the CPU, memory and disk usage of a process, or null if it has reported none. */
export function costOf(window: CounterWindow = []): ResourceUsage | null {
  const { memoryBytes, diskBytes = null } = window.at(-1) ?? {}
  if (!memoryBytes) return null
  return { cores: rateOf(window, ({ cpuSeconds }) => cpuSeconds), memoryBytes, diskBytes }
}

/** Returns the busiest methods, and the p50 and p99 latency, over all gateways. */
export function loadOf(windows: readonly CounterWindow[]): Omit<Traffic, 'perSecond' | 'failed'> {
  const summarize = (method: string, bounds: readonly number[]) => {
    // Sum the rate of each histogram bucket over all gateways.
    const rates = [...bounds, Infinity].map((_, i) =>
      sum(windows.map((window) => rateOf(window, ({ latency }) => latency?.[method]?.[i] ?? 0) ?? 0)),
    )
    return {
      method,
      perSecond: sum(rates),
      p50Ms: quantileMs(bounds, rates, 0.5),
      p99Ms: quantileMs(bounds, rates, 0.99),
    }
  }

  // The histogram of whole requests is stored under the empty method name.
  const { p50Ms, p99Ms } = summarize('', LATENCY_BUCKETS)
  const methods = [...new Set(windows.flatMap((window) => Object.keys(window.at(-1)?.latency ?? {})))]
    .filter((method) => method !== '')
    .map((method) => summarize(method, COARSE_LATENCY_BUCKETS))
    .filter(({ perSecond }) => perSecond > 0)
    .sort((a, b) => b.perSecond - a.perSecond)
  return { methods: methods.slice(0, METHODS_MAX), p50Ms, p99Ms }
}

/** Quantile estimates stay within this relative error, where the buckets are narrow enough to allow it. */
const ERROR_MAX = 0.24

/**
 * Estimates a quantile of a latency histogram, in milliseconds, or returns null if there are no samples.
 *
 * Interpolates linearly within a bucket, as Prometheus does. The true value may be anywhere in that bucket,
 * so the estimate is then moved inwards until it is within `ERROR_MAX` of both edges.
 *
 * @param bounds the upper bounds of the buckets, in seconds
 * @param counts the samples in each bucket, and finally those above the last bound
 * @param share the quantile, such as 0.99
 */
export function quantileMs(
  bounds: readonly number[],
  counts: readonly number[],
  share: number,
): number | null {
  let wanted = sum(counts) * share
  if (wanted === 0) return null

  for (const [i, bound] of bounds.entries()) {
    const count = counts[i] ?? 0
    const lower = bounds[i - 1] ?? 0
    if (count >= wanted) {
      const linear = lower + ((bound - lower) * wanted) / count
      const lowest = bound * (1 - ERROR_MAX)
      const highest = lower * (1 + ERROR_MAX)
      return (lowest > highest ? linear : Math.min(Math.max(linear, lowest), highest)) * 1_000
    }
    wanted -= count
  }

  return (bounds.at(-1) ?? 0) * 1_000
}

/** Adds up numbers. */
export function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0)
}
