/**
 * Snapshot support in a replica's threads. The applier restores the store and rebases it onto newer
 * snapshots. The state sync thread runs the *chunk fetcher*, which downloads the chunks, and also serves them
 * to other replicas (peers).
 */
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { createSpaceClaim, freeDiskBytes } from '#base/io/node/disk/free-space.ts'
import { floorOf } from '#base/io/storage/disk-floor.ts'
import { openDirectoryFiles } from '#cluster/snapshot/storage/directory.ts'
import { anySignal } from '#base/lib/abort.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import type { Part } from '#ethereum/chain/part.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import type { ReplicaOptions } from '#replica/rpc/options.ts'
import type { StateSyncOptions } from '#replica/state-sync/options.ts'
import type { BaseOptions } from '#cluster/snapshot/options.ts'
import { objectReadHandlers } from '#cluster/snapshot/repository/peer.ts'
import { createRetry } from '#cluster/snapshot/repository/retry.ts'
import { type RebaseDeps, runRebaseLoop } from '#cluster/snapshot/restore/rebase.ts'
import { type ChunkFetcherDeps, runChunkFetcher } from '#cluster/snapshot/restore/chunk-fetcher.ts'
import { importTrie, type TrieImportDeps } from '#cluster/snapshot/restore/import-trie.ts'
import { type RestoreDeps, restoreIfNeeded, restoreStore } from '#cluster/snapshot/restore/restore.ts'
import type { Manifest } from '#store/chunks/manifest.ts'
import { hasWrongBase, type SharedStatus } from '#store/progress/shared-status.ts'
import { withView, type Store } from '#store/store.ts'
import type { StateHandlers } from '#cluster/link/codec/state-sync.ts'
import type { Horizon } from '#base/lib/options.ts'
import { oldestWanted } from '#replica/sync/follow/block-history.ts'
import {
  collectMissingChunks,
  openChunkReader,
  openLocalChunks,
  localChunksPath,
  type LocationSettings,
  usesSnapshots,
} from './locations.ts'
import { openReplicaRepository, type LocationDeps, defaultsToGossip } from './replica-locations.ts'
import { createProgressCallback } from './progress.ts'

/**
 * How often a chunk is requested while all peers are busy, before `state-sync/stalled` is reported. With
 * pauses of 1.5 s on average, that takes 40 × 1.5 s = one minute.
 */
const BUSY_RETRIES_MAX = 40
const POLL_INTERVAL_MS = 50

type Settings = ReplicaOptions & StateSyncOptions & BaseOptions & LocationSettings

interface Deps extends LocationDeps {
  readonly sharedStatus: SharedStatus
}

interface SyncDeps extends Deps, Pick<RebaseDeps, 'commit' | 'held'> {
  readonly kv: KeyValue
  readonly store: Store
}

/**
 * Starts the applier's task that rebases the store, and stores the snapshot's blocks as far back as the limit
 * on block history (`window`) allows.
 *
 * @returns a function that restores the store from a snapshot if needed, which the applier calls before it
 * opens the store to readers. Undefined if the replica uses no snapshots.
 */
export function startSnapshotSync(
  options: Settings,
  deps: SyncDeps & { readonly window: () => Horizon },
  scope: Scope,
): ((feed: RecordLog) => Promise<void>) | undefined {
  const { kv, store, sharedStatus, commit, held, clock, log } = deps
  if (!usesSnapshots(options)) return undefined

  const hasFreeSpace = (): boolean => freeDiskBytes(options.dataPath) > floorOf('backfill', options)
  const base = openLocalChunks(options)
  const compress = createZstd()
  const chunks = openChunkReader(options, scope)

  scope.spawn('rebase onto snapshots', async (signal) => {
    while (!sharedStatus.isReady()) await clock.sleep(POLL_INTERVAL_MS, signal)
    if (!store.hasPartialState()) return

    const repository = await openReplicaRepository({ ...options, pausesMax: BUSY_RETRIES_MAX }, deps, signal)
    const oldest = () => withView(store, (view) => oldestWanted(deps.window(), view, store))
    await runRebaseLoop(
      {
        store,
        sharedStatus,
        commit,
        held,
        hasFreeSpace,
        base,
        chunks,
        repository,
        oldest,
        compress,
        clock,
        log,
      },
      signal,
    )
  })

  return async (feed) => {
    // Never restore into a store that readers may already have opened. They open it once the applier has
    // published a commit's sequence number.
    if (sharedStatus.sequence() > 0) return

    // An archive replays an untrimmed feed, which has all history even if a snapshot does not. Nor does it give up a
    // store whose history is not sealed.
    const isUnsealed = store.identity() !== undefined && withView(store, (view) => view.sealed === undefined)
    if (options.horizon.kind === 'all' && (isUnsealed || (await feed.bounds()).first === 0))
      return log.info('archive replica skips automatic restore, which could shorten its state history')

    // A peer serves only a few replicas at once. Wait for a turn indefinitely, because a restore that gave up
    // would have to start over.
    const done = new AbortController()
    const withoutWaitLimit = { ...options, pausesMax: Number.POSITIVE_INFINITY }
    const remote = await openReplicaRepository(withoutWaitLimit, deps, anySignal(scope.signal, done.signal))
    const repository = base.withFallback(remote)

    const identity = store.identity()
    const cursor = identity && {
      feed: identity.feed,
      position: withView(store, ({ position }) => position),
    }
    const restore = createRestorer(options, { kv, repository, compress, log }, scope)

    // If no option asks for a snapshot, the replica starts even if none can be read. Snapshots that are
    // already on the volume at `basePath` are preferred to newer ones.
    const isOptional = defaultsToGossip(options, deps.found)
    const local = options.basePath === undefined ? undefined : base
    await restoreIfNeeded(
      { cursor, local, restore, isOptional, needs: 'state' },
      { feed, repository, log },
    ).finally(() => done.abort())
  }
}

/** Returns a function that restores the store from a snapshot. It logs its progress, and fails if the disk runs low. */
function createRestorer(
  options: Settings,
  deps: Pick<RestoreDeps, 'kv' | 'repository' | 'compress'> & Pick<Deps, 'log'>,
  scope: Scope,
) {
  const { kv, repository, compress, log } = deps
  const report = createProgressCallback(scope.signal, { log })
  const space = createSpaceClaim(options.dataPath, floorOf('snapshot', options))
  const step: typeof report = (...progress) => {
    space.check(0)
    return report(...progress)
  }

  return (snapshot: Manifest) => {
    // A snapshot can serve as the base state as soon as its manifest, the list of its chunks, is on disk. So
    // allow that write down to the free space that new blocks must leave, which is less than chunks must
    // leave. The replica then fetches state on demand until there is space for the chunks.
    const base = openLocalChunks(options, 'blocks')
    return restoreStore(
      snapshot,
      { ...options, holds: options.serve as Part },
      { kv, base, repository, space, compress, step },
    )
  }
}

/** Imports the state trie from the snapshot that is the store's base state, if that snapshot has one. */
export async function importSnapshotTrie(
  options: Settings,
  deps: LocationDeps & Omit<TrieImportDeps, 'repository'>,
  signal: AbortSignal,
): Promise<void> {
  if (!usesSnapshots(options)) return

  const done = new AbortController()
  const until = anySignal(signal, done.signal)
  try {
    const remote = await openReplicaRepository(
      { ...options, pausesMax: BUSY_RETRIES_MAX, retry: createRetry(deps, until) },
      deps,
      until,
    )
    await importTrie({ ...deps, repository: openLocalChunks(options).withFallback(remote) }, signal)
  } finally {
    done.abort()
  }
}

/** Starts the chunk fetcher in the state sync thread, and returns the handlers that serve chunks to peers. */
export function startChunkService(
  options: Settings,
  deps: Deps & Pick<ChunkFetcherDeps, 'onStalled'> & { readonly openStore: () => Store },
  scope: Scope,
): StateHandlers {
  const { sharedStatus, onStalled, clock, log } = deps
  const base = openLocalChunks(options)
  const files = openDirectoryFiles(localChunksPath(options), 'briefly')
  scope.defer(files.close)

  if (usesSnapshots(options))
    scope.spawn('fetch snapshot chunks', async (signal) => {
      const wanted = collectMissingChunks(scope)
      const repository = await openReplicaRepository(
        { ...options, pausesMax: BUSY_RETRIES_MAX },
        deps,
        signal,
      )

      // Wait until the applier has opened the store, which it shows by publishing a sequence number.
      do await clock.sleep(POLL_INTERVAL_MS, signal)
      while (sharedStatus.sequence() === 0)
      const store = deps.openStore()
      if (!store.hasPartialState()) return

      // Unless `--snapshots` is set, keep a completed state sync instead of replacing it with a snapshot
      // (`keepsCopy`).
      await runChunkFetcher(
        { keepsCopy: options.snapshots.length === 0 },
        { store, base, repository, wanted, sharedStatus, onStalled, clock, log },
        signal,
      )
    })

  // Withhold the chunks from peers if the trie that was built from them does not match the state root.
  return objectReadHandlers(base.first, files, { clock, isWithheld: () => hasWrongBase(sharedStatus) })
}
