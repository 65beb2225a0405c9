/**
 * The service that runs on each RPC thread: receives the applier's notifications and serves the requests of gateways.
 *
 * A new replica has no store until it has read its feed. Afterwards, requests are served from store views, and the link
 * reports every change to the gateways.
 */
import type { ChainConfig } from '#ethereum/chain/fork/rules.ts'
import type { ChannelMailbox } from '#base/io/channel.ts'
import type { Meter } from '#base/io/meter.ts'
import type { Spools } from '#base/io/storage/spools.ts'
import { orAborted } from '#base/lib/abort.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { LocalReplica } from '#cluster/link/local.ts'
import type { SoleReplica } from '#cluster/link/sole-replica.ts'
import type { Draining, LinkServer } from '#cluster/link/server.ts'
import { createRpcHandler, type RpcHandlerDeps } from '#replica/rpc/batch/rpc-handler.ts'
import { createOffload } from '#replica/rpc/compute/offload.ts'
import { replicaNotReadyReason } from '#store/progress/shared-status.ts'
import type { Store } from '#store/store.ts'
import { storedConfig } from '#store/stored-config.ts'
import { ApplierClient } from './applier-client.ts'
import { openLink, type ReplicaLinkDeps, type ReplicaLinkOptions } from './replica-link.ts'
import { createSoleReplica } from './sole-replica.ts'

export interface RpcServiceDeps
  extends ReplicaLinkDeps,
    Pick<RpcHandlerDeps, 'missed' | 'evidence' | 'nextTurn' | 'sliceMs'> {
  /** Called once the applier reports that the store exists. */
  readonly openStore: () => Store
  /** The chain config from the genesis file. If undefined, it is read from the store. */
  readonly config: ChainConfig | undefined
  /** The spool files to which compute workers write large traces. */
  readonly spools?: Spools
  readonly applier: ChannelMailbox
  readonly meter: Meter
  /** Aborted if the store is damaged, and the thread goes on. The replica's own port then discards all results. */
  readonly damaged?: AbortSignal | undefined
  /** The mailbox of the compute queue, if there are compute workers. */
  readonly compute?: ChannelMailbox | undefined
}

export interface RpcService {
  /** The replica as the only member of the gateway behind its own port. */
  readonly sole: SoleReplica
  /** Returns why `/ready` must fail, or undefined if the replica is ready. */
  notReadyReason(): string | undefined
  /** Returns the replica for a gateway in this thread (`GatewayDeps.local`), or undefined until the link is open. */
  readonly local: () => LocalReplica | undefined
  /** Resolves when the store is open or the scope is closed. */
  readonly storeOpened: Promise<void>
  /** Stops accepting requests from gateways, and marks this thread as not ready. */
  drain(): Draining
}

/**
 * Starts the RPC service of one thread, and resolves without waiting for the store. The link opens once the
 * store exists, because its handshake identifies the cluster.
 */
export async function startRpcService(
  options: ReplicaLinkOptions,
  deps: RpcServiceDeps,
  scope: Scope,
): Promise<RpcService> {
  const { sharedStatus } = deps
  const isLowOnMemory = (): boolean => deps.memory?.isLowOnMemory() === true
  const applier = new ApplierClient(deps.applier)

  const storeOpened = Promise.withResolvers<void>()
  scope.defer(() => storeOpened.resolve())
  let store: Store | undefined
  let link: LinkServer | undefined
  let draining = false

  const requireStore = (): Store => {
    if (store === undefined)
      throw new Fault('replica/not-ready', 'the store does not exist yet: waiting for the feed')
    return store
  }

  const rpcHandler = createRpcHandler(options, {
    ...deps,
    store: readOnlyStore(requireStore),
    config: storedConfig(deps.config, requireStore, sharedStatus),
    offload: deps.compute && createOffload(deps.compute, deps.spools),
    isLowOnMemory,
  })

  scope.spawn('open the link', async (signal) => {
    await orAborted(applier.opened, signal)
    if (signal.aborted) return

    store = deps.openStore()
    scope.defer(() => {
      // The store closes next, possibly before the replica's own port.
      store = undefined
      rpcHandler.releaseIdleView()
    })
    storeOpened.resolve()

    if (draining) return
    const port = await openLink(options, deps, { rpcHandler, store, applier })
    link = port
    scope.defer(() => port.close())

    // The thread may have begun to drain while the link was opening.
    if (draining) port.drain()
  })

  return {
    sole: createSoleReplica(
      options.id,
      {
        ...deps,
        rpcHandler,
        applier,
        store: () => (deps.damaged?.aborted ? undefined : store),
        storeOpened: storeOpened.promise,
      },
      scope,
    ),
    notReadyReason: () => replicaNotReadyReason(sharedStatus, { draining, opened: store !== undefined }),
    local: () => link?.local,
    storeOpened: storeOpened.promise,
    drain() {
      draining = true
      return link?.drain() ?? { done: Promise.resolve() }
    },
  }
}

/** Returns a store that delegates reads to `requireStore()`, so that it can exist before the real one. */
function readOnlyStore(requireStore: () => Store): Store {
  return {
    identity: () => requireStore().identity(),
    forks: () => requireStore().forks(),
    keepsTrie: () => requireStore().keepsTrie(),
    trieStatus: () => requireStore().trieStatus(),
    hasPartialState: () => requireStore().hasPartialState(),
    view: () => requireStore().view(),
    initialise: rejectWrites,
    commit: rejectWrites,
    bulk: rejectWrites,
    dropAboveHead: rejectWrites,
    flushDiffLayers: rejectWrites,
    finishRestart: rejectWrites,
    dropTrie: rejectWrites,
    sync: rejectWrites,
    buildTrie: rejectWrites,
    rebuildTrie: rejectWrites,
    importTrie: rejectWrites,
    finishTrieImport: rejectWrites,
    stateBytes: () => requireStore().stateBytes(),
    blockBytes: () => requireStore().blockBytes(),
    predatesRetention: () => requireStore().predatesRetention(),
    historyBytes: () => requireStore().historyBytes(),
  }
}

function rejectWrites(): never {
  throw new Fault('replica/read-only', 'only the applier writes the store')
}
