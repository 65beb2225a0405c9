/**
 * Starts the trie builder (`--trie`), which builds the state's Merkle trie in the background and so checks
 * the state against its root. The builder runs in the applier thread, because that thread is the only writer
 * of the store.
 */
import { openSyncedStateReader } from '#service/replica/synced-state.ts'
import { type LocationSettings, openChunkReader, usesSnapshots } from '#service/snapshot/locations.ts'
import { importSnapshotTrie } from '#service/snapshot/replica.ts'
import type { Scope } from '#base/lib/scope.ts'
import { createSpaceClaim } from '#base/io/node/disk/free-space.ts'
import { floorOf } from '#base/io/storage/disk-floor.ts'
import { waitForTick } from '#base/io/ticks.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import type { ReplicaOptions } from '#replica/rpc/options.ts'
import type { StateSyncOptions } from '#replica/state-sync/options.ts'
import type { DiscoveredPeers } from '#replica/state-sync/sources.ts'
import {
  runTrieBuilder,
  type TrieBuilderDeps,
  type TrieBuilderOptions,
} from '#replica/state-sync/trie/trie-builder.ts'
import type { BaseOptions } from '#cluster/snapshot/options.ts'
import type { BaseSources } from '#store/base-state/base-layers.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import { withView, type Store } from '#store/store.ts'
import { isTrusted } from '#store/base-state/repair-marker.ts'

const POLL_INTERVAL_MS = 50
const TRUSTED_INTERVAL_MS = 1_000

type Settings = ReplicaOptions & StateSyncOptions & BaseOptions & LocationSettings & TrieBuilderOptions

/**
 * Opens the sources of the base state, from which the applier builds a trie: the database that state sync
 * fills, and a snapshot's chunks. The database is opened even without `--trie`, because pruning reads its
 * record of the sync's progress.
 */
export async function openBaseSources(
  options: Settings,
  { sharedStatus, clock }: Pick<TrieBuilderDeps, 'clock'> & { readonly sharedStatus: SharedStatus },
  scope: Scope,
): Promise<BaseSources> {
  // Wait for the state sync thread, which starts at the same time and must open its database first. There is
  // nothing to wait for if no option can give this replica the full state (`mayFindState`).
  while (options.mayFindState && !sharedStatus.isSyncedStateOpen())
    await clock.sleep(POLL_INTERVAL_MS, scope.signal)

  return {
    copy: openSyncedStateReader(options, scope),
    chunks: options.trie && usesSnapshots(options) ? openChunkReader(options, scope) : undefined,
  }
}

/**
 * Builds the trie in the background once the store is open. Without `--trie`, the builder runs only once
 * the state is not trusted, in order to report that.
 */
export function startTrieBuilder(
  options: Settings,
  deps: Omit<TrieBuilderDeps, 'space' | 'importTrie'> & {
    readonly kv: KeyValue
    readonly store: Store
    readonly sharedStatus: SharedStatus
    readonly found: (() => DiscoveredPeers) | undefined
  },
  scope: Scope,
): void {
  const { store, kv, found, sharedStatus, clock, log } = deps
  scope.spawn('build the state trie', async (signal) => {
    // Wait until the applier has published the sequence number of a commit. Then check the repair marker,
    // which records whether the state has failed to match its root.
    while (sharedStatus.sequence() === 0) await clock.sleep(POLL_INTERVAL_MS, signal)
    while (!options.trie && withView(store, (storeView) => isTrusted(storeView.repairMarker())))
      await waitForTick(clock, TRUSTED_INTERVAL_MS, signal)

    await runTrieBuilder(
      options,
      {
        ...deps,
        importTrie: (pace, until) => importSnapshotTrie(options, { store, found, pace, clock, log }, until),
        space: createSpaceClaim(options.dataPath, floorOf('trieBuild', options), () => kv.reusableBytes?.()),
      },
      signal,
    )
  })
}
