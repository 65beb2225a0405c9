/** Metrics of the snapshot commands that run on a schedule, served on `--metrics-port`. */
import { httpServerFor } from '#service/runtime/ports/http.ts'
import { urlOf } from '#base/lib/url-format.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Meter, ScrapableMeter } from '#base/io/meter.ts'
import { createMetricsHandler } from '#base/telemetry/metrics/endpoints.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { MetricsOptions } from '#base/telemetry/metrics/options.ts'
import type { Job } from '#cluster/snapshot/repository/lock.ts'
import type { Repository } from '#cluster/snapshot/repository/repository.ts'

/**
 * Serves metrics until the scope closes. Does nothing without `--metrics-port`.
 *
 * @throws Fault net/port-in-use, net/listen-failed
 */
export async function serveMetrics(
  { metricsHost: host = '127.0.0.1', metricsPort: port, vhosts = [] }: Partial<MetricsOptions>,
  { meter, log, scope }: { readonly meter: ScrapableMeter; readonly log: Logger; readonly scope: Scope },
): Promise<void> {
  if (port === undefined) return

  const listener = await httpServerFor({ vhosts }).listen(
    { kind: 'metrics', host, port, bodyBytesMax: 0 },
    createMetricsHandler(() => meter.render()),
  )
  scope.defer(() => listener.close({ graceMs: 0 }))
  log.info('serving metrics', { metrics: urlOf(listener) })
}

/** Registers the metrics for scheduled runs and for the newest snapshot. */
export function createRunMetrics(meter: Meter) {
  const runs = meter.counter('drover_snapshot_runs_total', 'Scheduled snapshot runs, by outcome.', {
    outcome: ['succeeded', 'failed'],
  })
  const block = meter.gauge('drover_snapshot_latest_block', 'Block of the latest verified snapshot.')
  const time = meter.gauge(
    'drover_snapshot_latest_timestamp_seconds',
    'Time of the latest verified snapshot, as a Unix timestamp, or 0 if there is none.',
  )
  const interval = meter.gauge(
    'drover_snapshot_task_interval_seconds',
    'Interval of the scheduled job, from --interval.',
    { task: ['create', 'retain'] },
  )
  const lastSuccess = meter.gauge(
    'drover_snapshot_task_last_success_timestamp_seconds',
    'Last success of the scheduled job, on any machine, as a Unix timestamp. Until there is one, the start of this process.',
    { task: ['create', 'retain'] },
  )

  return {
    runs,
    /** Updates the gauges from which an alert can tell that a job is overdue, even while a run hangs. */
    setSchedule(
      task: Job,
      { everyMs, lastAtMs }: { readonly everyMs: number; readonly lastAtMs: number },
    ): void {
      interval.set(everyMs / 1_000, { task })
      lastSuccess.set(Math.floor(lastAtMs / 1_000), { task })
    },
    /**
     * Updates the gauges of the newest snapshot from the stored snapshots, so that a stale one stays visible
     * after a restart.
     */
    async measureNewest(repository: Repository): Promise<void> {
      const { found, faults } = await repository.list()
      const [newest] = found
      // Leave the gauges as they are if the manifests, which describe the snapshots, are all unreadable. The
      // run itself reports those faults.
      if (newest === undefined && faults.length > 0) return

      block.set(newest?.block.number ?? 0)
      time.set(Math.floor((newest?.takenAtMs ?? 0) / 1_000))
    },
  }
}
