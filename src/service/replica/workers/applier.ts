/** Entry file of a replica's applier thread. It applies the feed, and is the only writer of the store. */
import { fitToDisk } from '#replica/sync/follow/disk-share.ts'
import { join } from 'node:path'
import { type MessagePort, workerData } from 'node:worker_threads'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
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
import { type CallDeps, type DiscoveredPeers, createJoinPointFetcher } from '#replica/state-sync/sources.ts'
import type { BackfillOptions } from '#replica/backfill/options.ts'
import { openStore } from '#store/open-store.ts'
import { inheritSealedHistory } from '#service/snapshot/sealed-history.ts'
import { type GivenRetention, recordedShortage, settleRetention } from '#service/retention/retention.ts'
import { createThreadPeers } from '#service/runtime/threads/thread-peers.ts'
import { runThread } from '#service/runtime/threads/worker-entry.ts'
import { lowerOwnPriority } from '#base/io/node/thread/priority.ts'
import { serveKeeper } from '#service/replica/keeper-channel.ts'
import { openBaseSources, startTrieBuilder } from './trie.ts'
import { usesSnapshots } from '#service/snapshot/locations.ts'
import { startSnapshotSync } from '#service/snapshot/replica.ts'
import type { Applier } from '#replica/sync/follow/applier.ts'
import type { BaseOptions } from '#cluster/snapshot/options.ts'
import { watchHolds } from '#service/snapshot/hold.ts'
import { startRootChecks } from '#service/repair/root-check.ts'
import { acceptReplacement, distrustReplacement, replaceWrongStore } from '#service/repair/wrong-state.ts'

export interface ApplierThreadData {
  readonly options: ReplicaOptions &
    StateSyncOptions &
    BaseOptions &
    BackfillOptions &
    GivenRetention &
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
  /**
   * Connects the applier's backfill, which fetches older blocks, to its source of blocks in the state sync
   * thread. Undefined without that thread.
   */
  readonly backfillPort?: MessagePort | undefined
  /** Connects the keeper of the sealed history, in the state sync thread, to the applier. Undefined if there is none. */
  readonly historyPort?: MessagePort | undefined
}

/** The interval at which the database frees the LMDB reader slots of dead processes and threads. */
const MAINTAIN_EVERY_MS = 60_000
/** The replica warns if the feed's retention would not cover an outage of this length. */
const FEED_RETENTION_MIN_MS = 3_600_000

const { options, sharedStatus, meterPort, memory, stateSyncPort, backfillPort, historyPort } =
  workerData as ApplierThreadData

await runThread('applier', async ({ scope, onCommand }) => {
  // Run a master's local store at low priority. New blocks wait for the node, the master's executor and any
  // replica on the machine, but not for this store. A store that starts at genesis is the exception, because
  // it limits the speed of the master's catch-up.
  if (options.isLocalStore && options.genesisPath === undefined) lowerOwnPriority()

  installPrebuiltWasm()
  scope.defer(() => stateSyncPort?.close())
  scope.defer(() => backfillPort?.close())
  scope.defer(() => historyPort?.close())
  const log = loggerFor(options.id, options)
  const genesis = genesisSource(options)
  const chainId = genesis?.config.chainId ?? resolveChainId(options)

  // Open the database, and keep it maintained and flushed.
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
  // A failed flush is harmless: the store reports a failing disk itself, and the kernel writes the pages
  // later in any case.
  const flush = () => flushDataFile(path).catch((error) => log.debug('cannot flush the store', { error }))
  scope.spawn('flush the store', (signal) =>
    flushUnderPressure(flush, { memory: processMemory, clock }, signal),
  )

  if (historyPort !== undefined) await inheritSealedHistory(options, log)

  // Decide what to keep. A store without a record may have more than the main thread has assumed.
  const retention = await settleRetention(options, { store: openStore(kv, { compress }), log })
  const { stateHistory: horizon, blockHistory, trie } = retention

  // Open the store on top of its base state.
  const peers = createThreadPeers(clock, scope)
  const status = createSharedStatus(sharedStatus)
  const trieOptions = {
    ...options,
    trie,
    mayFindState: stateSyncPort !== undefined || usesSnapshots(options),
  }
  const sources = await openBaseSources(trieOptions, { sharedStatus: status, clock }, scope)
  const holds = options.serve as Part
  // Count as incomplete until the keeper has asked the other members for their history.
  if (historyPort !== undefined) status.setCopyProgress({ permille: 0, secondsLeft: 0 })
  const { isOnDemand } = options
  const keepsNoBlockHistory = holds === 'state' || isOnDemand
  const store = openStore(kv, {
    ...sources,
    compress,
    trie,
    holds,
    // The number of blocks that backfill stores. A store that starts over at a newer block keeps its old blocks
    // only if backfill will reach them.
    blockHistory: keepsNoBlockHistory ? 0 : blocksWithHistory(options.history ?? { kind: 'all' }) + 1,
  })

  if (!trie && store.trieStatus().kind !== 'none') {
    log.warn('dropping the state trie, because it is turned off')
    store.dropTrie()
  }

  // The block history window. The default of a new store also has the size that the disk allows.
  const spareBytes = (): number => freeDiskBytes(options.dataPath) - floorOf('backfill', options)
  const shortage = recordedShortage(options, retention, log)
  const window = retention.fitsDisk
    ? fitToDisk(blockHistory, { clock, blockBytes: store.blockBytes, spareBytes, shortage })
    : () => blockHistory

  // The background tasks write through the applier, so their commits fail until it has started.
  const metrics = createApplierMetrics(meter)
  const { condition } = metrics
  const found = subscribeToPeers(options.found, scope)
  let applier: Applier | undefined
  const commit: Applier['tryCommit'] = (change) => applier?.tryCommit(change) === true
  const canWrite = (): boolean => status.isReady() && applier?.canCommit() === true
  const taskDeps = { store, commit, found, sharedStatus: status, clock, log }

  const members = backfillPort && connectBlockSource(createMailbox(backfillPort), scope.signal)
  if (!isOnDemand) startBackfill(options, { ...taskDeps, window, members, meter, condition }, scope)

  if (historyPort !== undefined)
    serveKeeper(historyPort, { ...taskDeps, window: horizon, rpcThreads: rpcThreads.all })

  const held = watchHolds(options.dataPath, { store, sharedStatus: status, log }, scope)

  // If the store's own rows do not match the state root, a replica replaces the store. A master replaces the
  // whole directory of its local store instead, so these handlers do nothing for it.
  const onWrongRows = (): void => {
    if (!options.isLocalStore) replaceWrongStore(path)
  }
  const onVerified = (): void => {
    if (!options.isLocalStore) acceptReplacement(path)
  }
  startTrieBuilder(
    trieOptions,
    { ...taskDeps, kv, meter, condition, canWrite, onWrongRows, onVerified },
    scope,
  )

  // Keep the store on its base snapshot during a root check, as while a snapshot is taken.
  const isDiskLow = (): boolean => freeDiskBytes(options.dataPath) < floorOf('stateHistory', options)
  const checkDeps = { ...taskDeps, meter, canWrite, isDiskLow, onWrongRows, onVerified }
  const keepsState = !isOnDemand && holds !== 'index'
  const isChecking = keepsState ? startRootChecks(options, checkDeps, scope) : undefined
  const heldOrChecked: typeof held = () => held() ?? (isChecking?.() ? 'base' : undefined)
  const restore = isOnDemand
    ? undefined
    : startSnapshotSync(
        { ...options, horizon, trie },
        { ...taskDeps, kv, window, held: heldOrChecked },
        scope,
      )

  scope.spawn('follow the feed', (signal) =>
    runApplier(
      {
        ...options,
        // The length of the state history. A replica with `--serve index` serves no state, so it keeps the minimum.
        horizon: holds === 'index' ? SHORTEST_WINDOW : horizon,
        feedRetentionMinMs: FEED_RETENTION_MIN_MS,
        verify: options.verify as 'digest' | 'strict',
      },
      {
        store,
        sharedStatus: status,
        // `drover snapshot create` places a *hold* on the store while it reads first the store's own state
        // rows, and then its blocks. During the second step, `held` returns `base`, and no blocks may be
        // pruned.
        blockWindow: () => (held() === 'base' ? undefined : window()),
        // An on-demand replica drops its stored state once that exceeds this size. Lower the limit by up to a
        // quarter at random, so that replicas which started together do not all drop their state at the same
        // block.
        stateBytesMax: isOnDemand && syncLimits.onDemandStateBytesMax.value * (1 - createRandom().unit() / 4),
        onApplier(next) {
          applier = next
          // If this store has replaced a wrong one, serve no state until that has matched its root.
          if (keepsState) distrustReplacement(path, store, commit)
        },
        restore,
        markDamaged: (reason) => markDamaged(path, reason),
        isDiskLow,
        hasNoStateSource:
          options.masters.length === 0 && stateSyncPort === undefined && restore === undefined,
        compress,
        clock,
        log,
        metrics,
        genesis,
        fetchJoinPoint: joinPointFetcher({ clock, found, peers }),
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

/**
 * Creates the function that fetches a join point from another member. Returns undefined if the replica neither syncs
 * state nor fetches it on demand, and so cannot start at a join point.
 */
function joinPointFetcher(deps: Pick<CallDeps, 'clock' | 'found'> & Required<Pick<CallDeps, 'peers'>>) {
  if (stateSyncPort === undefined && !options.isOnDemand) return undefined

  return createJoinPointFetcher(
    { ...options, secret: resolveSecret(options) },
    {
      ...deps,
      random: createRandom(),
      transport: transportFor(options),
      stateSyncThread: stateSyncPort && relayTo(createMailbox(stateSyncPort)),
    },
  )
}

/**
 * Opens the store for writing. A damaged store is replaced with an empty one, which is then refilled from a
 * snapshot or the feed.
 */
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
