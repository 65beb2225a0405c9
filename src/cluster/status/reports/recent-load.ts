/**
 * Computes a member's load over the last minute from its own metrics, for its report to the cluster's status.
 * The member keeps the earlier samples itself, so that a single report has rates. `drover status`, which asks
 * only once, therefore shows the same figures as the dashboard and Prometheus.
 */
import type { MetricsSnapshot } from '#base/telemetry/metrics/meter-registry.ts'
import type { LoadReport } from './member-report.ts'

const WINDOW_MS = 60_000
const SAMPLE_EVERY_MS = 10_000

/** Totals since the process started. */
interface Sample {
  readonly atMs: number
  readonly cpuSeconds: number
  readonly calls: number
  readonly lookups: Readonly<Record<string, number>>
  readonly clientRequests: Readonly<Record<string, number>>
}

/** The samples of one process. */
export class RecentLoad {
  readonly #readMetrics: () => MetricsSnapshot
  /** The samples of the last minute, oldest first. */
  #samples: readonly Sample[] = []

  /** @param readMetrics returns the metrics of all threads and child processes */
  constructor(readMetrics: () => MetricsSnapshot) {
    this.#readMetrics = readMetrics
  }

  /** Takes a sample if one is due. Call it every few seconds. */
  tick(nowMs: number): void {
    if (nowMs < (this.#samples.at(-1)?.atMs ?? -Infinity) + SAMPLE_EVERY_MS) return

    const recent = this.#samples.filter(({ atMs }) => nowMs - atMs <= WINDOW_MS - SAMPLE_EVERY_MS)
    this.#samples = [...recent, sampleOf(this.#readMetrics(), nowMs)]
  }

  /** Returns the rates since the oldest sample, or undefined if no time has passed since. */
  report(metrics: MetricsSnapshot, nowMs: number): LoadReport | undefined {
    const [first] = this.#samples
    if (first === undefined || nowMs <= first.atMs) return undefined

    const last = sampleOf(metrics, nowMs)
    const rateOf = (read: (sample: Sample) => number | undefined): number =>
      (1_000 * Math.max(0, (read(last) ?? 0) - (read(first) ?? 0))) / (nowMs - first.atMs)

    const hits = rateOf(({ lookups }) => lookups['hit'])
    const misses = rateOf(({ lookups }) => lookups['miss'])
    const causes = Object.keys(last.clientRequests)
    const saturations = seriesOf(metrics, /^drover_\w+_saturation_ratio$/).map(({ value }) => value)

    return {
      cores: rateOf(({ cpuSeconds }) => cpuSeconds),
      callsPerSecond: rateOf(({ calls }) => calls),
      queuedCalls: totalOf(metrics, /^drover_replica_heavy_calls_queued$/),
      hitRatio: hits + misses > 0 ? hits / (hits + misses) : undefined,
      saturation: saturations.length > 0 ? Math.max(...saturations) : undefined,
      clientRequestsPerSecond: Object.fromEntries(
        causes.map((cause) => [cause, rateOf(({ clientRequests }) => clientRequests[cause])]),
      ),
    }
  }
}

function sampleOf(metrics: MetricsSnapshot, atMs: number): Sample {
  return {
    atMs,
    cpuSeconds: totalOf(metrics, /^process_cpu_seconds_total$/),
    calls: totalOf(metrics, /^drover_(gateway|replica)_calls_total$/),
    lookups: totalsBy('outcome', seriesOf(metrics, /^drover_replica_partial_state_calls_total$/)),
    clientRequests: totalsBy('cause', seriesOf(metrics, /^drover_master_client_requests_total$/)),
  }
}

type Series = MetricsSnapshot[number]['series']

function seriesOf(metrics: MetricsSnapshot, names: RegExp): Series {
  return metrics.flatMap(({ name, series }) => (names.test(name) ? series : []))
}

function totalOf(metrics: MetricsSnapshot, names: RegExp): number {
  return seriesOf(metrics, names).reduce((total, { value }) => total + value, 0)
}

function totalsBy(label: string, series: Series): Record<string, number> {
  const totals: Record<string, number> = {}
  for (const { labels, value } of series) {
    const key = labels[label] ?? ''
    totals[key] = (totals[key] ?? 0) + value
  }
  return totals
}
