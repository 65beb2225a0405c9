/**
 * Code shared by the `drover snapshot` commands: their options, access to the feed and to the *repository*,
 * the location that stores the snapshots, and scheduled runs.
 *
 * With `--interval`, a command becomes a *scheduler*, which starts each run of its *job* in a child process.
 * The job `create` takes a snapshot, and `retain` trims the feed.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { FEED_ADDRESS_HELP } from '#service/options/roles/feed.ts'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { feedOpener, feedOptions, type FeedSettings } from '#service/runtime/feed.ts'
import { runTask } from '#service/runtime/lifecycle/task.ts'
import { loggerFor, logOptions, type LogSettings } from '#service/runtime/output/logging.ts'
import { forkRun } from './forked-run.ts'
import { createRunMetrics, serveMetrics } from './metrics.ts'
import { openSingleLocation, type LocationSettings } from './locations.ts'
import { createProgressCallback, printLine, formatSize } from './progress.ts'
import { anySignal } from '#base/lib/abort.ts'
import { Fault } from '#base/lib/fault.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Compressor } from '#base/io/compress.ts'
import type { JobOutcome, Logger } from '#base/io/logger.ts'
import { createProcessMeter } from '#base/telemetry/node/process-meter.ts'
import type { OptionTable } from '#base/lib/options.ts'
import type { Random } from '#base/io/random.ts'
import type { TrimmableLog } from '#base/io/record-log/record-log.ts'
import { type Origins, remembered } from './remembered.ts'
import { openScope, type Scope } from '#base/lib/scope.ts'
import { type MetricsOptions, metricsOptions } from '#base/telemetry/metrics/options.ts'
import { repositoryOptions } from '#cluster/snapshot/options.ts'
import type { Repository } from '#cluster/snapshot/repository/repository.ts'
import { createRetry, type Retry } from '#cluster/snapshot/repository/retry.ts'
import { claimRun, type Schedule } from '#cluster/snapshot/repository/schedule.ts'
import type { ProgressCallback } from '#cluster/snapshot/repository/verify.ts'
import type { Manifest } from '#store/chunks/manifest.ts'
import { scheduleOptions } from '#service/options/roles/snapshot.ts'
import { lockRepository } from '#cluster/snapshot/repository/lock.ts'
import { prune, type PruneOptions } from '#cluster/snapshot/repository/prune.ts'
import { probeWrites } from '#cluster/snapshot/repository/probe.ts'
import { Channel, type NoMethods } from '#base/io/channel.ts'
import { createProcessMailbox } from '#base/io/node/process/mailbox.ts'
import type { JobState, JobSupervisorMethods } from '#service/runtime/telemetry/failing-jobs.ts'

/** The pause after a scheduled run has failed. */
const RETRY_MS = 600_000
/**
 * The pause after a failed probe of write access to the repository. It is shorter, because a probe costs
 * little.
 */
const PROBE_RETRY_MS = 60_000
/**
 * The time that two runs take on mainnet, at 18 hours each. A job that hangs or is postponed counts as
 * failing once it has not succeeded for two intervals plus this time.
 */
const TWO_RUNS_MS = 36 * 3_600_000
/**
 * Matches the faults that only postpone a run. They are normal in a new cluster, which has neither the full
 * state nor a snapshot for hours.
 */
const NOT_YET = /^(snapshot\/(not-ready|none)|store\/not-found)$/
/** Matches the faults that end the scheduler, because every later run would repeat them. */
const FATAL = /^(options\/|thread\/release-mismatch$)/

export const commonOptions = { ...repositoryOptions, ...feedOptions, ...logOptions }

export const feedAndScheduleOptions = {
  feed: { flag: 'feed', type: 'text', address: 'feed', value: 'address', help: FEED_ADDRESS_HELP },
  everyMs: scheduleOptions.everyMs,
  ...metricsOptions,
} as const satisfies OptionTable

/** The repository and the services that one run of a snapshot command uses. */
export interface SnapshotTask {
  readonly repository: Repository
  /** Closes at the end of each run. */
  readonly scope: Scope
  readonly step: ProgressCallback
  readonly retry: Retry
  readonly compress: Compressor
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
}

type Settings = LocationSettings &
  Partial<MetricsOptions> &
  LogSettings & {
    readonly everyMs?: number | undefined
    readonly loadPercent?: number
    readonly logName?: string
  }

/**
 * A command that `--interval` can repeat. Machines that share its repository also share its schedule, so that
 * only one of them performs each run.
 */
interface ScheduledJob<Values> {
  readonly job: Schedule['job']
  run(values: Values, task: SnapshotTask): Promise<void>
  /** Returns when the job last succeeded, in Unix milliseconds. */
  lastAtMs(repository: Repository): Promise<number | undefined>
}

/**
 * Opens the repository and calls `run` once.
 *
 * @param schedulerStop the signal with which the scheduler stops this run. It is set only in the child
 * process of a scheduled run, which logs its progress instead of drawing it, and serves no metrics
 */
export function runOnce(
  values: Settings,
  run: (task: SnapshotTask) => Promise<void>,
  schedulerStop?: AbortSignal,
): Promise<void> {
  return runTask('snapshot', async (processScope, signalled) => {
    const stop = schedulerStop === undefined ? signalled : anySignal(signalled, schedulerStop)
    const settings = schedulerStop === undefined ? values : { ...values, metricsPort: undefined }
    const { metrics: _, ...deps } = await setUp(settings, processScope, stop)
    if (stop.aborted) throw new Fault('snapshot/stopped', 'interrupted while opening the repository')

    const { loadPercent = 100 } = values
    const step = createProgressCallback(stop, { loadPercent, log: schedulerStop && deps.log })
    await using scope = openScope('round')
    await run({ ...deps, scope, step })
  })
}

/**
 * Runs a job once, or with `--interval` repeatedly until the process is stopped, each time in a child process. A
 * scheduled run that fails is logged and retried, unless the options are invalid or the package was replaced.
 */
export function runScheduled<Values extends Settings>(
  values: Values,
  scheduled: ScheduledJob<NoInfer<Values>>,
): Promise<void> {
  const { everyMs } = values
  const { job } = scheduled
  if (everyMs === undefined) return runOnce(values, (task) => scheduled.run(values, task))

  return runTask('snapshot', async (scope, stop) => {
    const { repository, metrics, clock, random, log } = await setUp(values, scope, stop)
    const supervisor = new Channel<NoMethods, JobSupervisorMethods>(createProcessMailbox(process))
    const ageMs = () => scheduled.lastAtMs(repository).then((atMs) => atMs && Date.now() - atMs)

    // Until the job has succeeded once, count from the start of this process, so that a new cluster is not overdue.
    const startedAtMs = Date.now()
    let lastAtMs = startedAtMs
    let health: 'unknown' | 'failing' | 'working' = 'unknown'

    const report = ({ isRunning }: Pick<JobState, 'isRunning'>): void => {
      const overdueAtMs = Math.max(lastAtMs, startedAtMs) + 2 * everyMs + TWO_RUNS_MS
      supervisor.notify('setState', { isRunning, failingFromMs: health === 'failing' ? 0 : overdueAtMs })
    }
    const measureSchedule = async (): Promise<void> => {
      // Keep the last known time if the repository is unreachable.
      lastAtMs = (await scheduled.lastAtMs(repository)) ?? lastAtMs
      metrics?.setSchedule(job, { everyMs, lastAtMs })
      report({ isRunning: false })
    }
    await measureSchedule()

    while (!stop.aborted) {
      let nextMs = performance.now() + everyMs
      let retryMs = PROBE_RETRY_MS
      let outcome: JobOutcome | undefined

      try {
        // Probe whether this machine can write to the repository. While other machines perform all runs, nothing
        // else would reveal that it cannot.
        if (health !== 'working') await probeWrites(repository.first, random)
        retryMs = RETRY_MS

        const claim = await claimRun(repository.first, { job, everyMs, ageMs }, { clock, random })
        if ('waitMs' in claim) {
          nextMs = performance.now() + claim.waitMs
        } else {
          await using _lock = claim
          report({ isRunning: true })
          await forkRun(job, values, stop)
          outcome = 'succeeded'
        }

        // A failing job has recovered only once a run has succeeded, here or on another machine. It is not enough
        // that another machine holds the lock, because its runs may fail too.
        if (health !== 'failing' || outcome === 'succeeded' || ((await ageMs()) ?? Infinity) < everyMs)
          health = 'working'
      } catch (error) {
        if (!(error instanceof Fault) || FATAL.test(error.code)) throw error

        health = NOT_YET.test(error.code) ? 'working' : 'failing'
        const pauseMs = Math.min(everyMs, retryMs)
        if (!stop.aborted) logFailedRun(error, pauseMs, log)
        nextMs = performance.now() + pauseMs
        outcome = 'failed'
      }
      if (stop.aborted) return

      await metrics?.measureNewest(repository)
      await measureSchedule()
      if (outcome !== undefined) metrics?.runs.add(1, { outcome })

      // The sleep rejects only if the process is stopping, which also ends the loop.
      await sleep(Math.max(0, nextMs - performance.now()), undefined, { signal: stop }).catch(() => {})
    }
  })
}

/** Logs the fault of a scheduled run: as a warning if it only postpones the run, and otherwise as an error. */
function logFailedRun({ code, message }: Fault, pauseMs: number, log: Logger): void {
  const fields = { code, error: message, pauseMs }
  if (NOT_YET.test(code)) log.warn('scheduled run postponed', fields)
  else log.error('scheduled run failed', fields)
}

/** Opens the repository, and serves metrics if `--metrics-port` is set. */
async function setUp(values: Settings, scope: Scope, stop: AbortSignal) {
  const clock = createClock()
  const log = loggerFor(values.logName ?? 'snapshot', values)
  installPrebuiltWasm()
  const deps = { compress: createZstd(), clock, random: createRandom(), log }

  const retry = createRetry(deps, anySignal(stop, scope.signal))
  const repository = await openSingleLocation({ ...values, retry }, scope.signal)

  const meter = createProcessMeter({ clock, log, scope })
  const metrics = values.metricsPort === undefined ? undefined : createRunMetrics(meter)
  await metrics?.measureNewest(repository)
  await serveMetrics(values, { meter, log, scope })

  return { ...deps, retry, repository, metrics }
}

/** Opens a connection to the feed that closes with the scope. */
export async function openFeed(
  { feed, ...settings }: FeedSettings & { readonly feed: string },
  { chainId, trimSecret }: { readonly chainId: bigint | string; readonly trimSecret?: string | undefined },
  scope: Scope,
): Promise<TrimmableLog> {
  const log = await feedOpener(feed, settings, { chainId: BigInt(chainId), mayCreate: false, trimSecret })()
  scope.defer(() => log.close())
  return log
}

/** Returns the snapshot with this ID prefix, or the newest one by default. @throws Fault snapshot/* */
export async function chooseSnapshot(repository: Repository, id = ''): Promise<Manifest> {
  const { found, faults } = await repository.list()
  const chosen = found.find((one) => one.id.startsWith(id))

  // Each snapshot is described by a manifest file. Throw the fault of an unreadable manifest if it may be the
  // one that was asked for: the newest, or one whose ID was not found.
  if (faults[0] !== undefined && (id === '' || chosen === undefined)) throw faults[0]
  if (chosen !== undefined) return chosen

  throw new Fault(
    'snapshot/none',
    `${repository.first.address} has no snapshot${id && ` ${id}`}: see drover snapshot list, or create one`,
  )
}

/** Returns the prefix of a snapshot's ID that commands print. */
export const shortId = ({ id }: { readonly id: string }): string => id.slice(0, 12)

/** Deletes old snapshots and their unused chunks under the repository's lock, and prints a summary. */
export async function pruneAndReport(
  { origins, ...options }: PruneOptions & Origins<'keep'>,
  task: SnapshotTask,
): Promise<void> {
  const storage = task.repository.first
  await using lock = await lockRepository(storage, 'prune', task)
  const keep = await remembered(
    'snapshots',
    { value: options.keep, origin: origins.keep },
    { ...task, storage },
  )

  const { removed, kept, freedBytes } = await prune(task.repository, { ...options, keep }, lock)
  printLine(`pruned snapshots: ${removed} removed, ${kept} kept, ${formatSize(freedBytes)} freed`)
}
