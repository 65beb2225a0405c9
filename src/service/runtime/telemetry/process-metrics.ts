/** Process metrics that the standard `process_*` series lack: version, anonymous memory, disk usage and failing jobs. */
import { directoryBytes, ownUsage } from '#base/io/node/process/usage.ts'
import type { Clock } from '#base/io/clock.ts'
import { waitForTick } from '#base/io/ticks.ts'
import type { Meter } from '#base/io/meter.ts'
import { ownBuild } from '#service/runtime/release.ts'
import { BACKGROUND_JOBS } from '#base/io/logger.ts'
import { keepsFailing } from './failing-jobs.ts'

const READ_EVERY_MS = 1_000
/** The data directory is measured less often, because it may hold thousands of files. */
const DISK_USAGE_EVERY_MS = 15_000

/** Updates the gauges until the signal is aborted. @param dataPath the data directory, if the process has one */
export async function measureProcess(
  dataPath: string | undefined,
  { clock, meter }: { readonly clock: Clock; readonly meter: Meter },
  signal: AbortSignal,
): Promise<void> {
  const memory = meter.additiveGauge(
    'drover_memory_anonymous_bytes',
    'Anonymous resident memory: RSS without file-backed pages, such as the memory-mapped store.',
  )
  const disk = meter.gauge('drover_datadir_size_bytes', 'Data directory size on disk.')
  const failing = meter.gauge('drover_job_failing', 'Background jobs: 1 while the job keeps failing.', {
    task: BACKGROUND_JOBS,
  })

  const release = ownBuild()
  meter
    .gauge('drover_build_info', 'Drover version: always 1, with the version and commit as a label.', {
      version: [release],
    })
    .set(1, { version: release })

  let diskMeasuredMs = Number.NEGATIVE_INFINITY
  while (!signal.aborted) {
    memory.set(ownUsage().memoryBytes)
    for (const task of BACKGROUND_JOBS) failing.set(Number(keepsFailing(task, clock.wallMs())), { task })

    if (dataPath !== undefined && clock.nowMs() - diskMeasuredMs >= DISK_USAGE_EVERY_MS) {
      diskMeasuredMs = clock.nowMs()
      disk.set(await directoryBytes(dataPath))
    }

    await waitForTick(clock, READ_EVERY_MS, signal)
  }
}
