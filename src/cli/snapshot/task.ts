/** What the commands of `drover snapshot` share: options, the repository, the feed, and schedules. */
import { setTimeout as sleep } from 'node:timers/promises'
import { FEED_FORMS } from '#cli/feed/address.ts'
import { installCommittedWasm } from '#cli/shared/core.ts'
import { feedOpener, feedOptions, type FeedSettings } from '#cli/shared/feed.ts'
import { runTask } from '#cli/shared/task.ts'
import { loggerFor, logOptions, type LogSettings } from '#cli/shared/logging.ts'
import { createRoundMetrics, serveMetrics } from '#cli/snapshot/support/metrics.ts'
import { openOnePlace, type LocationSettings } from '#cli/snapshot/support/places.ts'
import { createSteps } from '#cli/snapshot/support/steps.ts'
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
import { type MetricsOptions, metricsOptions, repositoryOptions } from '#snapshot/options.ts'
import type { Repository } from '#snapshot/repository/repository.ts'
import type { ProgressCallback } from '#snapshot/repository/verify.ts'
import type { Manifest } from '#store/chunks/manifest.ts'

const RETRY_MS = 600_000

export const commonOptions = { ...repositoryOptions, ...feedOptions, ...logOptions }

export const someOptions = {
  feed: { flag: 'feed', type: 'text', address: 'feed', value: 'address', help: FEED_FORMS },
  everyMs: {
    flag: 'interval',
    type: 'duration',
    min: 1_000,
    max: 14 * 86_400_000,
    value: 'duration',
    help: 'Keep running and repeat at this interval. A failed run is logged and retried within ten minutes',
  },
  ...metricsOptions,
} as const satisfies OptionTable

export interface Task {
  readonly repository: Repository
  /** Ends with one round. */
  readonly scope: Scope
  readonly step: ProgressCallback
  readonly compress: Compressor
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
}

type Settings = LocationSettings &
  Partial<MetricsOptions> &
  LogSettings & { readonly everyMs?: number | undefined; readonly loadPercent?: number }

/** Runs one round, or with `--interval` one after another until it is told to stop. */
export function runRounds(values: Settings, round: (task: Task) => Promise<void>): Promise<void> {
  installCommittedWasm()
  const { everyMs, loadPercent = 100 } = values
  const deps = {
    compress: createZstd(),
    clock: createClock(),
    random: createRandom(),
    log: loggerFor('snapshot', values),
  }
  return runTask('snapshot', async (whole, stop) => {
    const repository = await openOnePlace(values, whole.signal)
    const meter = createProcessMeter({ clock: deps.clock, log: deps.log, scope: whole })
    const metrics = values.metricsPort === undefined ? undefined : createRoundMetrics(meter)
    await metrics?.measureNewest(repository)
    await serveMetrics(values, { meter, log: deps.log, scope: whole })
    const step = createSteps(stop, { loadPercent, log: everyMs === undefined ? undefined : deps.log })
    while (!stop.aborted) {
      let nextMs = performance.now() + (everyMs ?? 0)
      let outcome: 'succeeded' | 'failed' = 'succeeded'
      try {
        await using scope = openScope('round')
        await round({ ...deps, repository, scope, step })
      } catch (error) {
        if (everyMs === undefined || !(error instanceof Fault) || error.code.startsWith('options/'))
          throw error
        if (!stop.aborted) deps.log.error('this round has failed', { code: error.code, error: error.message })
        nextMs = performance.now() + Math.min(everyMs, RETRY_MS)
        outcome = 'failed'
      }
      if (everyMs === undefined || stop.aborted) return
      await metrics?.measureNewest(repository)
      metrics?.runs.add(1, { outcome })
      await sleep(Math.max(0, nextMs - performance.now()), undefined, { signal: stop }).catch(() => {}) // stopped
    }
  })
}

/** It is closed with the scope. */
export async function openFeed(
  { feed, ...settings }: FeedSettings & { readonly feed: string },
  { chainId, trimSecret }: { readonly chainId: bigint | string; readonly trimSecret?: string | undefined },
  scope: Scope,
): Promise<TrimmableLog> {
  const log = await feedOpener(feed, settings, { chainId: BigInt(chainId), mayCreate: false, trimSecret })()
  scope.defer(() => log.close())
  return log
}

/** The snapshot with this id prefix, or the newest if no prefix is given. @throws Fault snapshot/* */
export async function chooseSnapshot(repository: Repository, id = ''): Promise<Manifest> {
  const { found, faults } = await repository.list('manifests')
  const chosen = found.find((one) => one.id.startsWith(id))
  // The manifest that cannot be read may be the newest.
  if (faults[0] !== undefined && (id === '' || chosen === undefined)) throw faults[0]
  if (chosen !== undefined) return chosen
  throw new Fault(
    'snapshot/none',
    `${repository.first.address} has no snapshot${id && ` ${id}`}: see drover snapshot list, or create one`,
  )
}

export const shortId = ({ id }: { readonly id: string }): string => id.slice(0, 12)
