/**
 * Starts the block backfill (`--block-history`). The applier thread coordinates it, because that is the only
 * writer of the store.
 */
import type { FeedSettings } from '#runtime/feed.ts'
import type { GenesisSettings } from '#runtime/genesis-file.ts'
import type { Scope } from '#lib/scope.ts'
import { freeDiskBytes } from '#io/node/disk/free-space.ts'
import { floorOf } from '#io/storage/disk-floor.ts'
import type { ReplicaOptions } from '#replica/rpc/options.ts'
import { runBackfill, type BackfillDeps } from '#replica/sync/backfill/backfill.ts'
import { blockWindowOf, wantsBackfill, type BackfillOptions } from '#replica/sync/backfill/options.ts'
import type { StateSyncOptions } from '#replica/state-sync/options.ts'
import type { DiscoveredPeers } from '#replica/state-sync/sources.ts'
import type { Store } from '#store/store.ts'
import { createBackfillThreads } from './backfill-threads.ts'

/**
 * Backfills older blocks from other replicas and from masters, in the background. Does nothing if
 * `--block-history` is not set.
 */
export function startBackfill(
  options: ReplicaOptions & BackfillOptions & StateSyncOptions & FeedSettings & GenesisSettings,
  deps: Omit<BackfillDeps, 'masters' | 'workers' | 'hasFreeSpace'> & {
    readonly store: Store
    readonly found: (() => DiscoveredPeers) | undefined
  },
  scope: Scope,
): void {
  if (!wantsBackfill(options)) return
  const window = blockWindowOf(options, deps.store)
  const workers = createBackfillThreads(options, deps, scope)
  const masters = (): readonly string[] => deps.found?.().masters ?? options.masters
  const hasFreeSpace = (): boolean => freeDiskBytes(options.dataPath) > floorOf('backfill', options)
  const commit: BackfillDeps['commit'] = (change) => hasFreeSpace() && deps.commit(change)
  scope.spawn('backfill blocks', (signal) =>
    runBackfill(
      { window, loadPercent: options.syncDutyCyclePercent },
      { ...deps, masters, workers, hasFreeSpace, commit },
      signal,
    ),
  )
}
