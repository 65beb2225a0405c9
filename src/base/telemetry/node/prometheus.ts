/**
 * Prometheus exposition through `@prometheus-io/client`. It aggregates the *snapshots* (copies of the metric
 * values) of all threads, adds the standard `process_*` and `nodejs_*` series, and
 * renders the text format.
 *
 * Only the main thread loads the library, and only at the first scrape, so a process that nobody monitors pays
 * neither for loading it nor for its sampling timers.
 */
import { createRequire } from 'node:module'
import type * as Client from '@prometheus-io/client'
import { type MetricsSnapshot, samplesOf } from '#base/telemetry/metrics/meter-registry.ts'

/**
 * How often the library samples the event loop's lag. Its defaults would wake an idle process 110 times a
 * second.
 */
const SAMPLE_INTERVAL_MS = 500
/**
 * Matches the lag metrics from which the sample interval must be subtracted, because Node measures the whole
 * time between two samples.
 */
const LAG_METRIC = /^nodejs_eventloop_lag_(min|max|mean|p\d+)_seconds$/

export type PrometheusRenderer = (snapshots: readonly MetricsSnapshot[]) => Promise<string>

/**
 * Loads the library and starts its collectors, which run until the process exits.
 *
 * @param hasStandardSeries false if another member of the cluster, in the same process, exports those
 */
export function loadPrometheusRenderer(
  { hasStandardSeries } = { hasStandardSeries: true },
): PrometheusRenderer {
  // Load it with require(), which unlike import() can be retried after a failure, such as a lack of file
  // descriptors.
  const { collectDefaultMetrics, Registry } = createRequire(import.meta.url)(
    '@prometheus-io/client',
  ) as typeof Client

  const standard = new Registry()
  if (hasStandardSeries) {
    const cpuBefore = process.cpuUsage()
    collectDefaultMetrics({
      register: standard,
      eventLoopUtilizationTimeout: 2 * SAMPLE_INTERVAL_MS,
      eventLoopMonitoringPrecision: SAMPLE_INTERVAL_MS,
    })
    addCpuTime(standard, cpuBefore)
  }

  return async (snapshots) => {
    const threads = snapshots.map((snapshot) =>
      snapshot.map((metric) => ({ ...metric, values: samplesOf(metric) })),
    )

    const own = (await standard.getMetricsAsJSON()).map((metric) => ({
      ...metric,
      values: metric.values.map((value) => ({
        metricName: metric.name,
        ...value,
        value: withoutSampleInterval(metric.name, value.value),
      })),
      aggregator: 'first',
    }))
    return Registry.aggregate([own, ...threads]).metrics()
  }
}

/** Subtracts the sample interval from the value of a lag metric. Returns any other value unchanged. */
function withoutSampleInterval(name: string, value: number): number {
  return LAG_METRIC.test(name) ? Math.max(0, value - SAMPLE_INTERVAL_MS / 1_000) : value
}

/**
 * Returns the process's CPU and memory series, without loading the library.
 */
export function standardSnapshot(): MetricsSnapshot {
  const { user, system } = process.cpuUsage()
  const values = {
    process_cpu_user_seconds_total: user / 1e6,
    process_cpu_system_seconds_total: system / 1e6,
    process_cpu_seconds_total: (user + system) / 1e6,
    process_resident_memory_bytes: process.memoryUsage.rss(),
  }

  return Object.entries(values).map(([name, value]) => ({
    name,
    help: name,
    type: name.endsWith('_total') ? 'counter' : 'gauge',
    aggregator: 'sum',
    series: [{ labels: {}, value, counts: [] }],
  }))
}

/** Makes the CPU counters start with the process. The library only counts from when its collectors start. */
function addCpuTime(registry: Client.Registry, { user, system }: NodeJS.CpuUsage): void {
  const microseconds = {
    process_cpu_user_seconds_total: user,
    process_cpu_system_seconds_total: system,
    process_cpu_seconds_total: user + system,
  }
  for (const [name, value] of Object.entries(microseconds))
    (registry.getSingleMetric(name) as Client.Counter).inc(value / 1e6)
}
