/**
 * Runs the keeper of a replica's sealed history (replica/history/keeper.ts) in the state sync thread, and connects it to
 * the applier, which is the only writer of the store.
 */
import type { MessagePort } from 'node:worker_threads'
import { Channel, type NoMethods } from '#base/io/channel.ts'
import { freeDiskBytes } from '#base/io/node/disk/free-space.ts'
import { createMailbox } from '#base/io/node/thread/mailbox.ts'
import { floorOf } from '#base/io/storage/disk-floor.ts'
import { orAborted } from '#base/lib/abort.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { StateHandlers } from '#cluster/link/codec/state-sync.ts'
import { openDirectoryFiles } from '#cluster/snapshot/storage/directory.ts'
import { Catalog } from '#replica/history/catalog.ts'
import { Keeper, type KeeperDeps, SEGMENT_BLOCKS } from '#replica/history/keeper.ts'
import { NO_SEGMENTS, Sources, sealedObjectHandlers } from '#replica/history/sources.ts'
import type { CallDeps } from '#replica/state-sync/sources.ts'
import { notReady } from '#replica/state-sync/store-reads.ts'
import type { ApplierMethods } from '#service/replica/keeper-channel.ts'
import { createNodeClients } from '#service/replica/node-clients.ts'
import { isDefaultStateWindow } from '#service/retention/retention.ts'
import { genesisSource } from '#service/runtime/genesis-file.ts'
import {
  collectSealedDamage,
  openSealedChunks,
  openSealedReader,
  reportSealedDamage,
  sealedPath,
} from '#service/snapshot/sealed-history.ts'
import type { Store } from '#store/store.ts'
import { storedConfig } from '#store/stored-config.ts'
import type { ApplierThreadData } from './applier.ts'
import type { Exchange } from './block-source.ts'

const POLL_INTERVAL_MS = 50

interface Deps extends CallDeps, Exchange, Pick<KeeperDeps, 'sharedStatus' | 'log' | 'meter' | 'condition'> {
  readonly historyPort: MessagePort | undefined
  readonly openStore: () => Store
}

/** Starts the keeper if the replica seals its history, and returns the handlers that serve that history to peers. */
export function startKeeper(options: ApplierThreadData['options'], deps: Deps, scope: Scope): StateHandlers {
  const { historyPort, snapshots, peerDeps, sharedStatus, found, clock } = deps
  if (historyPort === undefined) return { segments: () => NO_SEGMENTS }

  scope.defer(() => historyPort.close())
  const applier = new Channel<NoMethods, ApplierMethods>(createMailbox(historyPort))
  const repository = openSealedChunks(options, { onDamaged: reportSealedDamage(options, scope) })
  const files = openDirectoryFiles(sealedPath(options), 'briefly')
  const takeDamaged = collectSealedDamage(options, scope)
  let keeper: Keeper | undefined

  scope.spawn('keep the state history', async (signal) => {
    // The applier shows that it has opened the store by publishing a sequence number.
    while (sharedStatus.sequence() === 0) await clock.sleep(POLL_INTERVAL_MS, signal)
    const window = await orAborted(applier.request('window', undefined), signal)
    if (window === undefined) return

    // An import executes stored blocks, and a feed that starts at genesis has nothing before it.
    const store = deps.openStore()
    const nodes = {
      masters: () => found?.().masters ?? options.masters,
      clientOf: createNodeClients(options, deps, signal),
      config: storedConfig(genesisSource(options)?.config, () => store, sharedStatus),
    }
    const canImport = options.serve === 'all' && store.hasPartialState()

    keeper = new Keeper(
      {
        window,
        isDefaultWindow: isDefaultStateWindow(window),
        segmentBlocks: SEGMENT_BLOCKS,
        loadPercent: options.syncDutyCyclePercent,
      },
      {
        ...deps,
        store,
        catalog: new Catalog(repository, clock),
        sources: new Sources(deps, { ...peerDeps, snapshots }),
        nodes: canImport ? nodes : undefined,
        openChain: openSealedReader(options, scope),
        takeDamaged,
        publish: async (publication) =>
          (await orAborted(applier.request('publish', publication), signal)) === true,
        spareBytes: () => freeDiskBytes(options.dataPath) - floorOf('stateHistory', options),
      },
    )
    await keeper.run(signal)
  })

  return {
    ...sealedObjectHandlers(repository.first, files, clock),
    segments(request) {
      if (keeper === undefined || scope.signal.aborted) throw notReady('replica is starting or stopping')
      return keeper.serveSegments(request)
    },
  }
}
