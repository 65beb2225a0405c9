/**
 * Code shared by the `drover snapshot` commands: their options, access to the repository and the feed, and
 * scheduled runs.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { FEED_ADDRESS_HELP } from '#cli/feed/address.ts'
import { installCommittedWasm } from '#cli/shared/wasm.ts'
import { feedOpener, feedOptions, type FeedSettings } from '#cli/shared/feed.ts'
import { runTask } from '#cli/shared/task.ts'
import { loggerFor, logOptions, type LogSettings } from '#cli/shared/logging.ts'
import { forkRun, isForkedRun, reportRun } from '#cli/snapshot/support/forked-run.ts'
import { createRunMetrics, serveMetrics } from '#cli/snapshot/support/metrics.ts'
import { openSingleLocation, type LocationSettings } from '#cli/snapshot/support/locations.ts'
import { createProgressCallback } from '#cli/snapshot/support/progress.ts'
import { anySignal } from '#lib/abort.ts'
import { Fault } from '#lib/fault.ts'
import { createClock } from '#io/node/clock/clock.ts'
import { createZstd } from '#io/node/compress/zstd.ts'
import { createRandom } from '#io/node/random/random.ts'
import type { Clock } from '#io/clock.ts'
import type { Compressor } from '#io/compress.ts'
import type { Logger } from '#io/logger.ts'
import { createProcessMeter } from '#telemetry/node/process-meter.ts'
import type { OptionTable } from '#lib/options.ts'
import type { Random } from '#io/random.ts'
import type { TrimmableLog } from '#io/record-log/record-log.ts'
import { openScope, type Scope } from '#lib/scope.ts'
import { type MetricsOptions, metricsOptions } from '#telemetry/metrics/options.ts'
import { repositoryOptions } from '#snapshot/options.ts'
import type { Repository } from '#snapshot/repository/repository.ts'
import { createRetry, type Retry } from '#snapshot/repository/retry.ts'
import { claimRun, type Schedule } from '#snapshot/repository/schedule.ts'
import type { ProgressCallback } from '#snapshot/repository/verify.ts'
import type { Manifest } from '#store/chunks/manifest.ts'
import { scheduleOptions } from './options.ts'

const RETRY_MS = 600_000

export const commonOptions = { ...repositoryOptions, ...feedOptions, ...logOptions }

export const feedAndScheduleOptions = {
  feed: { flag: 'feed', type: 'text', address: 'feed', value: 'address', help: FEED_ADDRESS_HELP },
  everyMs: scheduleOptions.everyMs,
  ...metricsOptions,
} as const satisfies OptionTable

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
    /** Lets machines with the same `--interval` and repository take turns. */
    readonly shared?: {
      readonly job: Schedule['job']
      /** Returns when the job last succeeded, in Unix milliseconds. */
      lastAtMs(repository: Repository): Promise<number | undefined>
    }
  }

type Run = (task: SnapshotTask) => Promise<void>

/**
 * Calls `run` once, or with `--interval` repeatedly until the process is stopped, each time in a child process. A
 * scheduled run that fails is logged and retried, unless the options are invalid.
 */
export function runScheduled(values: Settings, run: Run): Promise<void> {
  if (!isForkedRun()) return runRounds(values, run)
  return reportRun((stop) => runRounds({ ...values, everyMs: undefined, metricsPort: undefined }, run, stop))
}

/** @param schedulerStop set in the child process of a scheduled run */
function runRounds(values: Settings, run: Run, schedulerStop?: AbortSignal): Promise<void> {
  installCommittedWasm()
  const { everyMs, loadPercent = 100, shared } = values
  const deps = {
    compress: createZstd(),
    clock: createClock(),
    random: createRandom(),
    log: loggerFor('snapshot', values),
  }
  return runTask('snapshot', async (processScope, signalled) => {
    const stop = schedulerStop === undefined ? signalled : anySignal(signalled, schedulerStop)
    const retry = createRetry(deps, anySignal(stop, processScope.signal))
    const repository = await openSingleLocation({ ...values, retry }, processScope.signal)
    const meter = createProcessMeter({ clock: deps.clock, log: deps.log, scope: processScope })
    const metrics = values.metricsPort === undefined ? undefined : createRunMetrics(meter)
    let lastAtMs = Date.now() // a new cluster has no snapshot for hours
    const measure = async (): Promise<void> => {
      if (metrics === undefined) return
      await metrics.measureNewest(repository)
      if (shared === undefined || everyMs === undefined) return
      lastAtMs = (await shared.lastAtMs(repository)) ?? lastAtMs // the repository may be unreachable
      metrics.setSchedule(shared.job, { everyMs, lastAtMs })
    }
    await measure()
    await serveMetrics(values, { meter, log: deps.log, scope: processScope })
    const step = createProgressCallback(stop, { loadPercent, log: schedulerStop && deps.log })
    while (!stop.aborted) {
      let nextMs = performance.now() + (everyMs ?? 0)
      let outcome: 'succeeded' | 'failed' | undefined
      try {
        await using scope = openScope('round')
        const ageMs = () =>
          shared?.lastAtMs(repository).then((atMs) => atMs && Date.now() - atMs) ?? Promise.resolve(undefined)
        const claim =
          shared && everyMs !== undefined
            ? await claimRun(repository.first, { ...shared, everyMs, ageMs }, deps)
            : undefined
        if (claim !== undefined && 'waitMs' in claim) nextMs = performance.now() + claim.waitMs
        else {
          await using _lock = claim
          await (everyMs === undefined ? run({ ...deps, repository, scope, step, retry }) : forkRun(stop))
          outcome = 'succeeded'
        }
      } catch (error) {
        if (everyMs === undefined || !(error instanceof Fault) || error.code.startsWith('options/'))
          throw error
        // A new cluster has neither the state nor a snapshot for hours.
        const level = /^(snapshot\/(not-ready|none)|store\/not-found)$/.test(error.code) ? 'warn' : 'error'
        if (!stop.aborted) deps.log[level]('scheduled run failed', { code: error.code, error: error.message })
        nextMs = performance.now() + Math.min(everyMs, RETRY_MS)
        outcome = 'failed'
      }
      if (everyMs === undefined || stop.aborted) return
      await measure()
      if (outcome !== undefined) metrics?.runs.add(1, { outcome })
      await sleep(Math.max(0, nextMs - performance.now()), undefined, { signal: stop }).catch(() => {}) // stopped
    }
  })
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
  const { found, faults } = await repository.list('manifests')
  const chosen = found.find((one) => one.id.startsWith(id))
  // An unreadable manifest might be the newest one.
  if (faults[0] !== undefined && (id === '' || chosen === undefined)) throw faults[0]
  if (chosen !== undefined) return chosen
  throw new Fault(
    'snapshot/none',
    `${repository.first.address} has no snapshot${id && ` ${id}`}: see drover snapshot list, or create one`,
  )
}

export const shortId = ({ id }: { readonly id: string }): string => id.slice(0, 12)
