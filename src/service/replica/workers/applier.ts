/** Entry file of a replica's applier thread. It applies the feed, and is the only writer of the store. */
import { join } from 'node:path'
import { type MessagePort, workerData } from 'node:worker_threads'
import { installCommittedWasm } from '#service/runtime/wasm.ts'
import { resolveChainId, feedOpener, type FeedSettings } from '#service/runtime/feed.ts'
import { acceptRpcThreads } from '#service/replica/rpc-ports.ts'
import { startBackfill } from '#service/replica/backfill.ts'
import { readerStarter } from '#service/replica/reader-thread.ts'
import { loggerFor, type LogSettings } from '#service/runtime/output/logging.ts'
import { type GenesisSettings, genesisSource } from '#service/runtime/genesis-file.ts'
import { subscribeToPeers } from '#service/gossip/discovered-peers.ts'
import { resolveSecret } from '#service/runtime/credentials/secret.ts'
import { transportFor } from '#service/runtime/credentials/tls.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { freeDiskBytes } from '#base/io/node/disk/free-space.ts'
import { floorOf } from '#base/io/storage/disk-floor.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import type { LmdbKeyValue } from '#store/lmdb/key-value.ts'
import { openRefillable } from '#service/repair/open-refillable.ts'
import { readShared } from '#base/io/node/memory/shared.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import type { Part } from '#ethereum/chain/part.ts'
import type { Logger } from '#base/io/logger.ts'
import { flushUnderPressure } from '#base/io/writeback.ts'
import { markDamaged } from '#store/lmdb/set-aside.ts'
import { flushDataFile } from '#store/lmdb/data-file.ts'
import { createThreadMeter } from '#base/telemetry/node/process-meter.ts'
import { createRpcThreadMux } from '#replica/rpc/server/rpc-thread-mux.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { syncLimits } from '#replica/sync/limits.ts'
import { createSharedStatus } from '#store/progress/shared-status.ts'
import { runApplier } from '#replica/replica.ts'
import { blocksWithHistory, SHORTEST_WINDOW } from '#replica/sync/follow/state-history.ts'
import type { ReplicaOptions } from '#replica/rpc/options.ts'
import { connectBlockSource } from '#replica/backfill/block-source.ts'
import { relayTo } from '#replica/state-sync/serve/relay.ts'
import type { StateSyncOptions } from '#replica/state-sync/options.ts'
import { type DiscoveredPeers, createJoinPointFetcher } from '#replica/state-sync/sources.ts'
import { type BackfillOptions, blockWindowOf } from '#replica/backfill/options.ts'
import { openStore } from '#store/open-store.ts'
import { createThreadPeers } from '#service/runtime/threads/thread-peers.ts'
import { runThread } from '#service/runtime/threads/worker-entry.ts'
import { lowerOwnPriority } from '#base/io/node/thread/priority.ts'
import { openBaseSources, startTrieBuilder } from './trie.ts'
import { usesSnapshots } from '#service/snapshot/locations.ts'
import { startSnapshotSync } from '#service/snapshot/replica.ts'
import type { Applier } from '#replica/sync/follow/applier.ts'
import type { BaseOptions } from '#cluster/snapshot/options.ts'
import { watchHolds } from '#service/snapshot/hold.ts'
import { acceptReplacement, distrustReplacement, replaceWrongStore } from '#service/repair/wrong-state.ts'

export interface ApplierThreadData {
  readonly options: ReplicaOptions &
    StateSyncOptions &
    BaseOptions &
    BackfillOptions &
    LogSettings &
    GenesisSettings &
    FeedSettings & {
      readonly feed: string
      readonly found: DiscoveredPeers | undefined
      /** Set for the local store of a master. */
      readonly isLocalStore?: true
      readonly isOnDemand?: true
    }
  readonly sharedStatus: SharedArrayBuffer
  readonly meterPort: MessagePort
  readonly memory: SharedArrayBuffer
  /**
   * Port to the state sync thread. Undefined if the replica syncs no state, and in that thread's own data.
   */
  readonly stateSyncPort?: MessagePort | undefined
  /** Connects the applier's backfill with its source in the state sync thread. Undefined without that thread. */
  readonly backfillPort?: MessagePort | undefined
}

const MAINTAIN_EVERY_MS = 60_000
/** The replica warns if the feed's retention would not cover an outage of this length. */
const FEED_RETENTION_MIN_MS = 3_600_000

const { options, sharedStatus, meterPort, memory, stateSyncPort, backfillPort } =
  workerData as ApplierThreadData

await runThread('applier', async ({ scope, onCommand }) => {
  // No block waits for a master's store, so its upkeep yields to the node, the executor and any replica beside them.
  // One that starts at genesis sets the pace of the catch-up.
  if (options.isLocalStore && options.genesisPath === undefined) lowerOwnPriority()
  installCommittedWasm()
  scope.defer(() => stateSyncPort?.close())
  scope.defer(() => backfillPort?.close())
  const log = loggerFor(options.id, options)
  const genesis = genesisSource(options)
  const chainId = genesis?.config.chainId ?? resolveChainId(options)
  const path = join(options.dataPath, 'store')
  const kv = openWriter(path, log)
  scope.defer(() => kv.close())
  const maintenance = setInterval(() => kv.maintain(), MAINTAIN_EVERY_MS)
  scope.defer(() => clearInterval(maintenance))
  const compress = createZstd()
  const meter = createThreadMeter(meterPort, 'applier', scope)
  const rpcThreads = createRpcThreadMux()
  onCommand(acceptRpcThreads((port) => port.on('close', rpcThreads.add(createMailbox(port))), scope))

  const clock = createClock()
  const processMemory = { read: () => readShared(memory) }
  // The store reports a failing disk itself, and the kernel writes the pages later in any case.
  const flush = () => flushDataFile(path).catch((error) => log.debug('cannot flush the store', { error }))
  scope.spawn('flush the store', (signal) =>
    flushUnderPressure(flush, { memory: processMemory, clock }, signal),
  )
  const peers = createThreadPeers(clock, scope)
  const progress = createSharedStatus(sharedStatus)
  const trieOptions = { ...options, mayFindState: stateSyncPort !== undefined || usesSnapshots(options) }
  const sources = await openBaseSources(trieOptions, { sharedStatus: progress, clock }, scope)
  const holds = options.serve as Part
  const { isOnDemand } = options
  const store = openStore(kv, {
    ...sources,
    compress,
    trie: options.trie,
    holds,
    blockHistory:
      holds === 'state' || isOnDemand ? 0 : blocksWithHistory(options.history ?? { kind: 'all' }) + 1,
  })
  const configuredWindow = isOnDemand ? options.horizon : blockWindowOf(options, store)
  const window = options.isLocalStore ? SHORTEST_WINDOW : configuredWindow
  if (window.kind === 'all' && options.history === undefined)
    log.info('this store keeps all blocks: set --block-history to limit its size')
  if (!options.trie && store.trieStatus().kind !== 'none') {
    log.info('dropping the state trie, because --trie is not set')
    store.dropTrie()
  }
  const metrics = createApplierMetrics(meter)
  const found = subscribeToPeers(options.found, scope)
  let applier: Applier | undefined
  const commit: Applier['tryCommit'] = (change) => applier?.tryCommit(change) === true
  const backgroundDeps = { peers, store, commit, sharedStatus: progress, clock, log }
  const members = backfillPort && connectBlockSource(createMailbox(backfillPort), scope.signal)
  if (!isOnDemand)
    startBackfill(options, { ...backgroundDeps, members, found, meter, condition: metrics.condition }, scope)
  const held = watchHolds(options.dataPath, backgroundDeps, scope)
  const restore = isOnDemand
    ? undefined
    : startSnapshotSync({ ...options, window }, { ...backgroundDeps, kv, found, held }, scope)
  const canWrite = (): boolean => progress.isReady() && applier?.canCommit() === true
  // A master replaces the whole directory of its local store instead.
  const replacement = options.isLocalStore
    ? {}
    : { onWrongRows: () => replaceWrongStore(path), onVerified: () => acceptReplacement(path) }
  startTrieBuilder(
    trieOptions,
    { ...backgroundDeps, ...replacement, kv, found, meter, canWrite, condition: metrics.condition },
    scope,
  )
  scope.spawn('follow the feed', (signal) =>
    runApplier(
      {
        ...options,
        horizon: holds === 'index' ? SHORTEST_WINDOW : options.horizon,
        feedRetentionMinMs: FEED_RETENTION_MIN_MS,
        verify: options.verify as 'digest' | 'strict',
      },
      {
        store,
        sharedStatus: progress,
        // A snapshot reads its blocks once it has read the local layer.
        blockWindow: () => (held() === 'base' ? undefined : window),
        // The random share keeps replicas that started together from losing their state at the same block.
        stateBytesMax: isOnDemand && syncLimits.onDemandStateBytesMax.value * (1 - createRandom().unit() / 4),
        onApplier(next) {
          applier = next
          if (options.trie) distrustReplacement(path, store, commit)
        },
        restore,
        markDamaged: (reason) => markDamaged(path, reason),
        isDiskLow: () => freeDiskBytes(options.dataPath) < floorOf('stateHistory', options),
        hasNoStateSource:
          options.masters.length === 0 && stateSyncPort === undefined && restore === undefined,
        compress,
        clock,
        log,
        metrics,
        genesis,
        fetchJoinPoint:
          (stateSyncPort ?? isOnDemand) &&
          createJoinPointFetcher(
            { ...options, secret: resolveSecret(options) },
            {
              clock,
              random: createRandom(),
              found,
              transport: transportFor(options),
              peers,
              stateSyncThread: stateSyncPort && relayTo(createMailbox(stateSyncPort)),
            },
          ),
        openLog: feedOpener(options.feed, options, {
          chainId,
          mayCreate: false,
          role: 'replica',
          peers,
        }),
        rpcThreads: rpcThreads.all,
        startReader: readerStarter(options, chainId, { clock, log }),
        memory: processMemory,
      },
      signal,
    ),
  )
})

/** Opens the store for writing. One that is damaged is set aside, and then refilled from a snapshot or the feed. */
function openWriter(path: string, log: Logger): LmdbKeyValue {
  const onRecovered = (): void =>
    log.info('unclean shutdown: the store resumes from its last checkpoint', { path })
  return openRefillable({
    path,
    mode: 'writer',
    durable: false,
    access: 'random',
    onRecovered,
    floorBytes: floorOf('blocks', options),
  })
}
