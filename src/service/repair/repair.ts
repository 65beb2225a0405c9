/**
 * Repairs the data directory of a replica, or the local store of a master
 * (docs/concepts/failures.md#damaged-files).
 *
 * The unit of repair is one store or one snapshot chunk, which is refilled from the sources that first filled
 * it. A thread or process that finds damage in a store leaves a *marker* file there. This module *sets aside*
 * each marked store before any thread opens it, which means that it moves the data file away and lets an
 * empty store take its place.
 *
 * It then runs the *scrub*, a slow read of all files, reacts to new markers, and reports `store/damaged`
 * until the repair is complete.
 */
import { existsSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { messageOf } from '#base/lib/fault.ts'
import type { ReplicaOptions } from '#replica/rpc/options.ts'
import { conditionGauge } from '#replica/sync/metrics.ts'
import type { Runtime } from '#service/runtime/runtime.ts'
import { openThread } from '#service/runtime/threads/worker.ts'
import { basePath } from '#service/replica/missing-state.ts'
import { importPaths, syncedStatePath } from '#service/replica/synced-state.ts'
import { forwardDamagedChunks } from '#service/snapshot/locations.ts'
import { dataFile } from '#store/lmdb/data-file.ts'
import {
  finishRepair,
  markIfCrashing,
  markIfTruncated,
  markIfUnreadable,
  repairReason,
  setAsideFiles,
  setAsideIfDamaged,
} from '#store/lmdb/set-aside.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import { createConditions } from '#base/telemetry/conditions.ts'
import { ifPossible } from '#base/io/node/disk/if-possible.ts'
import type { ScrubThreadData } from './workers/scrub.ts'
import { waitForTick } from '#base/io/ticks.ts'

const POLL_INTERVAL_MS = 1_000
/**
 * How long `store/damaged` stays active after a repair has ended, so that monitoring sees even a quick
 * repair.
 */
const REPORTED_MS = 30_000
/** The delay before the scrub begins, so that it does not slow the start of the process. */
const SCRUB_DELAY_MS = 20_000

type Directory = { readonly dataPath: string }
type RepairOptions = Omit<ScrubThreadData, 'stores'> & Pick<ReplicaOptions, 'horizon'>

interface RepairDeps extends Pick<Runtime, 'log' | 'clock' | 'meter' | 'scope'> {
  readonly status: SharedStatus
  /** Must stop all users of the directory, so that the next start can set the damaged store aside. */
  readonly onDamage: (reason: string) => void
}

/**
 * Sets damaged stores aside, and watches the directory until the scope closes.
 * Call it before opening a store.
 *
 * @throws Fault store/locked
 */
export function startRepair(options: RepairOptions, deps: RepairDeps): void {
  const directory = { ...options, stores: storesIn(options) }
  for (const path of directory.stores) {
    markIfTruncated(path)
    markIfUnreadable(path)
    markIfCrashing(path)
    setAsideIfDamaged(path)
  }

  deps.scope.spawn('watch for damage', (signal) => watch(options, deps, signal))
  deps.scope.spawn('scrub', (signal) => runScrub(directory, deps, signal))
}

/** Lists the directories of the stores that a replica may have. */
export function storesIn(directory: Directory): string[] {
  return [
    join(directory.dataPath, 'store'),
    syncedStatePath(directory),
    basePath(directory),
    importPaths(directory).verified,
  ]
}

/** Returns the reason for which a store in the directory is marked as damaged, if one is. */
export function damageIn(directory: Directory): string | undefined {
  return storesIn(directory)
    .map((path) => repairReason(path, 'damaged'))
    .find(Boolean)
}

/** Polls the directory for damage, advances the repairs in progress, and keeps `store/damaged` current. */
async function watch(options: RepairOptions, deps: RepairDeps, signal: AbortSignal): Promise<never> {
  const { status, clock, log, meter, scope } = deps
  const conditions = createConditions(['store/damaged'], {
    log,
    gauge: conditionGauge(meter),
    changed: status.setRepairConditions,
  })
  const forwardChunks = forwardDamagedChunks(options, scope)
  let wasMarked = false
  let reportedUntilMs = 0

  for (;;) {
    // React only to a marker that two consecutive polls have seen. A writer that finds damage while it opens its
    // store replaces the store at once, and leaves a marker only briefly.
    const damage = damageIn(options)
    if (damage !== undefined && wasMarked) deps.onDamage(damage)
    wasMarked = damage !== undefined

    // Collect the reasons of all repairs in progress: first of damaged chunks, and then of stores.
    const reasons = status.isReady() ? (ifPossible(forwardChunks) ?? []) : []
    for (const path of storesIn(options)) {
      const reason = repairReason(path, 'refilling')
      if (reason === undefined) continue
      reasons.push(reason)
      await advanceRepair(path, options, deps)
    }

    if (reasons.length > 0) reportedUntilMs = clock.nowMs() + REPORTED_MS
    conditions.set('store/damaged', clock.nowMs() < reportedUntilMs, {
      reason: reasons.join('; ') || undefined,
    })

    await waitForTick(clock, POLL_INTERVAL_MS, signal)
  }
}

/**
 * Advances the repair of one store. It deletes the damaged files once a source is refilling the new store,
 * and ends the repair once that store is complete and those files are gone.
 */
async function advanceRepair(path: string, options: RepairOptions, deps: RepairDeps): Promise<void> {
  const { status } = deps
  const copied = copiedShare(path, options, deps)

  // Keep the damaged files until there is evidence of a source: the applier has opened its store and
  // published a commit's `sequence` number, or has run out of disk space. Neither happens to an empty store
  // without a source.
  const hasSource = copied > 0 && (status.sequence() > 0 || status.conditions().includes('store/disk-low'))
  // An archive is a store that keeps all state history. Keep its damaged files unless the feed is untrimmed or
  // that history is sealed, because nothing else can restore it. Discarding it is left to the operator.
  const isArchive = options.horizon.kind === 'all' && path === join(options.dataPath, 'store')
  const isSealed = Number.isFinite(status.historyBlocksFrom())
  const canBeRefilled = hasSource && (!isArchive || isSealed || status.feedRetention()?.first === 0)
  if (canBeRefilled) await Promise.allSettled(setAsideFiles(path).map((file) => rm(file)))

  if (status.isReady() && copied === 1 && setAsideFiles(path).length === 0)
    ifPossible(() => finishRepair(path))
}

/**
 * Returns how far the store at `path` has been refilled by state sync, from 0 to 1. Returns 1 if there is
 * nothing to wait for: the store holds neither the synced state nor an import of it, state sync has no data
 * file, or a snapshot has become the base state instead (`baseProgress`).
 */
function copiedShare(path: string, directory: Directory, { meter, status }: RepairDeps): number {
  const copy = syncedStatePath(directory)
  if (path !== copy && path !== importPaths(directory).verified) return 1

  if (!status.isReady()) return 0
  if (!existsSync(dataFile(copy)) || status.baseProgress() !== undefined) return 1
  return meter.threadTotal('drover_replica_state_sync_progress_ratio') ?? 0
}

/** Runs the scrub thread until the scope closes. If the thread fails, this logs the error and does not restart it. */
async function runScrub(data: ScrubThreadData, deps: RepairDeps, signal: AbortSignal): Promise<void> {
  const { status, clock, log, scope } = deps

  // Wait until the applier has opened its store, because the writers must open their stores first. The
  // applier shows that by publishing the sequence number of a commit.
  do await clock.sleep(SCRUB_DELAY_MS, signal)
  while (status.sequence() === 0)

  const entry = new URL('./workers/scrub.ts', import.meta.url)
  const thread = openThread({ name: 'scrub', entry, data, resourceLimits: { maxYoungGenerationSizeMb: 1 } })
  scope.defer(() => {
    thread.stop()
    return thread.exited
  })

  await thread.stopped.catch((error) => {
    log.recordJob?.('scrub', 'failed')
    log.error('the scrub has failed: restart this process to resume it', { reason: messageOf(error) })
  })
}
