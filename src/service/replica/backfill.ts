/**
 * Starts the backfill, which fetches the older blocks that a replica's block history should have
 * (`--block-history`). The applier thread coordinates the backfill, because it is the only writer of the
 * store.
 */
import type { FeedSettings } from '#service/runtime/feed.ts'
import { waitForTick } from '#base/io/ticks.ts'
import type { GenesisSettings } from '#service/runtime/genesis-file.ts'
import type { Horizon } from '#base/lib/options.ts'
import type { Scope } from '#base/lib/scope.ts'
import { freeDiskBytes } from '#base/io/node/disk/free-space.ts'
import { floorOf } from '#base/io/storage/disk-floor.ts'
import type { ReplicaOptions } from '#replica/rpc/options.ts'
import { runBackfill, type BackfillDeps } from '#replica/backfill/backfill.ts'
import { wantsBackfill, type BackfillOptions } from '#replica/backfill/options.ts'
import type { StateSyncOptions } from '#replica/state-sync/options.ts'
import type { DiscoveredPeers } from '#replica/state-sync/sources.ts'
import { withView, type Store } from '#store/store.ts'
import { createBackfillThreads } from './backfill-threads.ts'

const POLL_INTERVAL_MS = 1_000

/**
 * Backfills older blocks from other replicas and from masters, in the background.
 *
 * Without `--block-history`, it fetches only the blocks of the state history, and closes a hole. A store that starts over at a newer
 * block keeps its old blocks, up to `retainedTo`, and lacks those in between.
 */
export function startBackfill(
  options: ReplicaOptions & BackfillOptions & StateSyncOptions & FeedSettings & GenesisSettings,
  deps: Omit<BackfillDeps, 'masters' | 'workers' | 'hasFreeSpace'> & {
    readonly store: Store
    readonly window: () => Horizon
    readonly found: (() => DiscoveredPeers) | undefined
  },
  scope: Scope,
): void {
  const { store, sharedStatus, clock } = deps
  const fillsOnlyGaps = !wantsBackfill(options)
  const hasGap = (): boolean =>
    sharedStatus.isReady() &&
    withView(
      store,
      (view) => view.retainedTo() !== undefined || sharedStatus.historyBlocksFrom() < view.chainFrom,
    )

  const workers = createBackfillThreads(options, deps, scope)
  const masters = (): readonly string[] => deps.found?.().masters ?? options.masters
  const hasFreeSpace = (): boolean => freeDiskBytes(options.dataPath) > floorOf('backfill', options)
  const commit: BackfillDeps['commit'] = (change) => hasFreeSpace() && deps.commit(change)

  scope.spawn('backfill blocks', async (signal) => {
    if (fillsOnlyGaps) {
      while (!hasGap()) await waitForTick(clock, POLL_INTERVAL_MS, signal)
    }

    await runBackfill(
      { window: deps.window, fillsOnlyGaps, loadPercent: options.syncDutyCyclePercent },
      { ...deps, masters, workers, hasFreeSpace, commit },
      signal,
    )
  })
}
