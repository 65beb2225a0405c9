/**
 * Repairs the data directory of a replica, or the local store of a master (docs/concepts/failures.md#damaged-files).
 *
 * The unit of repair is one store or one chunk, and its ordinary sources fill it again. This module sets damaged stores
 * aside before any thread opens them. It then runs the scrub, passes on the damage that other threads and processes
 * have marked, and reports `store/damaged` until the repair is complete.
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
/** The condition outlasts a repair by this long, so that monitoring sees even a quick one. */
const REPORTED_MS = 30_000
/** The scrub starts this late, so that it does not slow the start. */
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

async function watch(options: RepairOptions, deps: RepairDeps, signal: AbortSignal): Promise<never> {
  const { status, clock, log, meter, scope } = deps
  const conditions = createConditions(['store/damaged'], {
    log,
    gauge: conditionGauge(meter),
    changed: status.setRepairConditions,
  })
  const forwardChunks = forwardDamagedChunks(options, scope)
  let wasMarked = false
  for (let reportedUntilMs = 0; ; await waitForTick(clock, POLL_INTERVAL_MS, signal)) {
    const damage = damageIn(options)
    // A writer that finds damage while it opens its store replaces it at once, so a marker must last to count.
    if (damage !== undefined && wasMarked) deps.onDamage(damage)
    wasMarked = damage !== undefined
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
  }
}

/** Deletes a store's damaged files once a source is replacing them, and ends its repair once it is complete. */
async function advanceRepair(path: string, options: RepairOptions, deps: RepairDeps): Promise<void> {
  const { status } = deps
  const copied = copiedShare(path, options, deps)
  // Only a source opens an empty store, or asks for space in it.
  const hasSource = copied > 0 && (status.sequence() > 0 || status.conditions().includes('store/disk-low'))
  // Only an untrimmed feed has the state history of an archive, and only an operator may discard it.
  const isArchive = options.horizon.kind === 'all' && path === join(options.dataPath, 'store')
  if (hasSource && (!isArchive || status.feedRetention()?.first === 0))
    await Promise.allSettled(setAsideFiles(path).map((file) => rm(file)))
  if (status.isReady() && copied === 1 && setAsideFiles(path).length === 0)
    ifPossible(() => finishRepair(path))
}

/** Returns the progress of the copy of the state, or 1 if this store is not part of one that the replica wants. */
function copiedShare(path: string, directory: Directory, { meter, status }: RepairDeps): number {
  const copy = syncedStatePath(directory)
  if (path !== copy && path !== importPaths(directory).verified) return 1
  if (!status.isReady()) return 0
  if (!existsSync(dataFile(copy)) || status.baseProgress() !== undefined) return 1
  return meter.threadTotal('drover_replica_state_sync_progress_ratio') ?? 0
}

async function runScrub(data: ScrubThreadData, deps: RepairDeps, signal: AbortSignal): Promise<void> {
  const { status, clock, log, scope } = deps
  // The writers must open their stores first.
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
