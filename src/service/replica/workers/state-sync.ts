/**
 * Entry file of a replica's state sync thread. It downloads the full state and the chunks of the replica's
 * snapshot, and serves both to other members. It also exchanges old blocks with them, and keeps the sealed history.
 */
import { join } from 'node:path'
import { workerData } from 'node:worker_threads'
import { installPrebuiltWasm } from '#service/runtime/wasm.ts'
import { loggerFor } from '#service/runtime/output/logging.ts'
import { subscribeToPeers } from '#service/gossip/discovered-peers.ts'
import { resolveSecret } from '#service/runtime/credentials/secret.ts'
import { openChunkReader } from '#service/snapshot/locations.ts'
import { startChunkService } from '#service/snapshot/replica.ts'
import { createRethFiles } from '#service/replica/reth-files.ts'
import { acceptRpcThreads } from '#service/replica/rpc-ports.ts'
import { openSyncedState, syncedStatePath, verifiedDump } from '#service/replica/synced-state.ts'
import { downloadsState } from '#service/replica/writer-threads.ts'
import { transportFor } from '#service/runtime/credentials/tls.ts'
import { KeccakStream } from '#ethereum/revm/keccak-stream.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { createSpaceClaim } from '#base/io/node/disk/free-space.ts'
import { floorOf } from '#base/io/storage/disk-floor.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import { recordAccusation } from '#service/repair/accusation.ts'
import { openWatched } from '#service/repair/open-refillable.ts'
import { createRandom } from '#base/io/node/random/random.ts'
import { createPeerDialer } from '#ethereum/devp2p/rlpx/dialer.ts'
import { loadOrCreateNodeKey } from '#ethereum/devp2p/rlpx/node-key.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import { createThreadMeter } from '#base/telemetry/node/process-meter.ts'
import { createApplierMetrics } from '#replica/sync/metrics.ts'
import { createStateResponder } from '#cluster/link/codec/state-sync.ts'
import { type StateSyncDeps, startStateSync } from '#replica/state-sync/state-sync.ts'
import { serveRelayed } from '#replica/state-sync/serve/relay.ts'
import { setAsideBytes } from '#store/lmdb/set-aside.ts'
import { openStore } from '#store/open-store.ts'
import { createSharedStatus } from '#store/progress/shared-status.ts'
import { type Store, withView } from '#store/store.ts'
import { headPoint } from '#replica/state-sync/serve/join-points.ts'
import { openExchange, startBlockExchange } from './block-source.ts'
import { startKeeper } from './history.ts'
import type { ApplierThreadData } from './applier.ts'
import { createThreadPeers } from '#service/runtime/threads/thread-peers.ts'
import { runThread } from '#service/runtime/threads/worker-entry.ts'

const { options, sharedStatus, meterPort, backfillPort, historyPort } = workerData as ApplierThreadData

await runThread('state-sync', async ({ scope, onCommand }) => {
  installPrebuiltWasm()
  // `copy` is the database into which the full state is downloaded.
  const copy = downloadsState(options) ? openSyncedState(options, 'writer', scope) : undefined
  const meter = createThreadMeter(meterPort, 'state_sync', scope)

  let store: Store | undefined
  /**
   * Returns the bytes in the store's file that a rebuilt trie can reuse: those of the current trie, and the
   * free pages. This applies only if the thread fills a master's local store. For a replica it returns 0.
   */
  let trieSpace = (): number => 0
  /** Opens the replica's store read-only on first use, because the applier must have created it by then. */
  const openStoreOnce = (): Store => {
    if (store !== undefined) return store

    const kv = openWatched({ path: join(options.dataPath, 'store'), mode: 'reader', durable: false })
    scope.defer(() => kv.close())
    if (options.isLocalStore) trieSpace = () => kv.bytes('trie') + (kv.reusableBytes?.() ?? 0)

    store = openStore(kv, { compress: createZstd(), copy, chunks: openChunkReader(options, scope) })
    return store
  }

  // Count the space that the download can use without taking more of the disk. That includes a damaged `copy`
  // that has been moved aside, because it is deleted as soon as the first range of keys has arrived in the
  // new one.
  const reusableBytes = (): number =>
    (copy?.reusableBytes?.() ?? 0) + trieSpace() + setAsideBytes(syncedStatePath(options))

  const deps = {
    dump: verifiedDump(options),
    accuseSelf: (reason: string) => recordAccusation(options.dataPath, reason),
    rethFiles: createRethFiles(options),
    space: createSpaceClaim(syncedStatePath(options), floorOf('stateCopy', options), reusableBytes),
    needsTrie: options.isLocalStore === true,
    sharedStatus: createSharedStatus(sharedStatus),
    clock: createClock(),
    random: createRandom(),
    openStore: openStoreOnce,
    found: subscribeToPeers(options.found, scope),
    transport: transportFor(options),
    peers: createThreadPeers(createClock(), scope),
    log: loggerFor(options.id, options),
    meter,
    condition: createApplierMetrics(meter).condition,
  }

  // Tell the other threads that they may now open `copy` too.
  deps.sharedStatus.setSyncedStateOpen()

  // Start the exchange of blocks and state history. Start state sync too if there is state to download.
  const startChunkFetcher: StateSyncDeps['startChunkFetcher'] = (onStalled) =>
    startChunkService(options, { ...deps, onStalled }, scope)
  const exchange = await openExchange(options, deps, scope)
  const blockHandlers = {
    ...startBlockExchange(options, { ...deps, ...exchange, backfillPort }, scope),
    ...startKeeper(options, { ...deps, ...exchange, historyPort }, scope),
  }
  const openDialer = () =>
    createPeerDialer(
      loadOrCreateNodeKey(join(options.dataPath, 'node.key'), deps.log),
      () => new KeccakStream(),
    )
  const serve = copy
    ? startStateSync(
        { ...options, secret: resolveSecret(options) },
        { ...deps, copy, dialer: openDialer(), startChunkFetcher, blockHandlers },
        scope,
      )
    : createStateResponder({ ...blockHandlers, headPoint: () => withView(exchange, headPoint) })

  onCommand(acceptRpcThreads((port) => serveRelayed(createMailbox(port), serve), scope))
})
