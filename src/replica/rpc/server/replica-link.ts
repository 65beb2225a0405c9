/** An RPC thread's end of the link to gateways. It serves their requests, and reports every change of the store. */
import type { StoreView } from '#store/store-view.ts'
import type { MemoryBudget } from '#base/io/memory-budget.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { MemoryGuard } from '#base/io/memory-guard.ts'
import type { Transport } from '#base/io/net/transport.ts'
import type { Random } from '#base/io/random.ts'
import { Fault } from '#base/lib/fault.ts'
import { toJsonInteger } from '#base/lib/json-integer.ts'
import { createStateResponder, type StateHandlers } from '#cluster/link/codec/state-sync.ts'
import { createFilterStore } from '#cluster/link/filter-store.ts'
import type { LinkServerDeps, LinkServerOptions } from '#cluster/link/server-deps.ts'
import type { Exchange } from '#cluster/net/exchange.ts'
import { startLinkServer } from '#cluster/link/server.ts'
import type { ListenAt } from '#cluster/net/listen.ts'
import type { RpcHandler, RpcHandlerOptions } from '#replica/rpc/batch/rpc-handler.ts'
import { createKeyServer } from '#replica/rpc/state-fetch/key-server.ts'
import { headPoint } from '#replica/state-sync/serve/join-points.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import { type Store, withView } from '#store/store.ts'
import type { Tracer } from '#base/telemetry/tracing/tracer.ts'
import type { ApplierClient } from './applier-client.ts'
import { linkStatus } from './link-status.ts'

export interface ReplicaLinkOptions extends RpcHandlerOptions {
  /** The port at which gateways connect to this thread. */
  readonly link: ListenAt
  /** The cluster's secret; undefined if the cluster runs on this machine alone. */
  readonly secret: string | undefined
  /** The number of RPC threads in this replica, each with its own link stream. Default: 1. */
  readonly streams?: number
  readonly isOnDemand?: boolean
}

export interface ReplicaLinkDeps {
  /** Serves state sync requests from other members. Undefined if this replica has no state sync thread. */
  readonly serveState?: Exchange | undefined
  /** Called when another member reports a mismatch in state from this replica. */
  readonly onAccused?: (reason: string) => void
  readonly sharedStatus: SharedStatus
  readonly transport: Transport
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  /** If absent, memory pressure is never reported. */
  readonly memory?: MemoryGuard
  readonly budget?: MemoryBudget
  /** Undefined if request tracing is disabled. */
  readonly tracer?: Tracer | undefined
}

/**
 * Starts the link server of one RPC thread.
 *
 * @throws Fault replica/not-ready if the store has no identity yet
 */
export async function openLink(
  options: ReplicaLinkOptions,
  deps: ReplicaLinkDeps,
  { rpcHandler, store, applier }: { rpcHandler: RpcHandler; store: Store; applier: ApplierClient },
) {
  const { sharedStatus, clock, memory } = deps
  const member = memberOf(options, store)

  const { served } = rpcHandler
  const isLowOnMemory = (): boolean => memory?.isLowOnMemory() === true
  const status: LinkServerDeps['status'] = () =>
    linkStatus({
      store,
      sharedStatus,
      served,
      decided: applier.decided(),
      clock,
      settings: rpcHandler.settings(),
      isLowOnMemory: isLowOnMemory(),
    })

  const servedKey = (storeView: StoreView): string =>
    JSON.stringify([served(storeView), storeView.catchingUpTo, storeView.repairMarker()])

  let lastKey = ''
  let head: HeadContext | undefined
  /**
   * Returns true if nothing urgent has changed since the previous call: the values in `lastKey` are the same,
   * and the applier has `decided` on no head. The link server can then delay the status until the next
   * heartbeat. The commit that indexes and prunes after each block thus wakes no gateway.
   */
  const isOnlyPosition = (): boolean => {
    const before = lastKey
    head = applier.decided().at(-1) ?? head
    lastKey = [
      withView(store, servedKey),
      sharedStatus.isReady(),
      sharedStatus.conditions(),
      head && sharedStatus.settings.suggestedTip(head.head),
      Object.values(rpcHandler.settings()),
    ].join()
    return lastKey === before && applier.decided().length === 0
  }

  // Serve the join point at the head from this thread if there is no state sync thread to do so, as can
  // happen in a cluster that began at genesis.
  const joinPoints = deps.serveState ? {} : { headPoint: () => withView(store, headPoint) }

  const accuse: StateHandlers['accuse'] = ({ reason }) => {
    deps.onAccused?.(reason)
    return {}
  }

  return startLinkServer(
    { address: options.link, member, secret: options.secret },
    {
      ...deps,
      handle: (body, context) => rpcHandler.handle(body, context),
      forward: createFilterStore(clock, deps.budget),
      state: createStateResponder(
        { ...createKeyServer(store, sharedStatus), accuse, ...joinPoints },
        deps.serveState,
      ),
      status,
      onChange: (changed) => applier.onChange(() => changed(isOnlyPosition() ? 'position' : undefined)),
      feedEnd: () => applier.feedEnd(),
      moves: () => applier.moves(),
      isLowOnMemory,
    },
  )
}

/**
 * Describes the replica as its handshake does.
 *
 * @throws Fault replica/not-ready if the store has no identity yet
 */
export function memberOf(
  options: Pick<ReplicaLinkOptions, 'id' | 'streams' | 'isOnDemand'>,
  store: Store,
): LinkServerOptions['member'] {
  const identity = store.identity()
  if (identity === undefined) throw new Fault('replica/not-ready', 'the store has no identity')

  const { cluster, chainId, genesisHash, generation, feed } = identity
  return {
    cluster,
    chainId: toJsonInteger(chainId),
    genesisHash,
    generation,
    feed,
    role: 'replica',
    name: options.id,
    streams: options.streams ?? 1,
    holds: identity.holds,
    keepsTrie: store.keepsTrie(),
    isOnDemand: options.isOnDemand,
  }
}
