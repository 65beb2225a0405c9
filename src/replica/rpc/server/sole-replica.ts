/** An RPC thread's end of the link to the gateway behind the replica's own port. */
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import { waitForTick } from '#base/io/ticks.ts'
import { orAborted } from '#base/lib/abort.ts'
import { faultCode, messageOf } from '#base/lib/fault.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { Link } from '#cluster/link/client.ts'
import { STATUS_INTERVAL_MS } from '#cluster/link/codec/link.ts'
import { discard } from '#cluster/link/codec/response.ts'
import { asReceived } from '#cluster/link/local.ts'
import type { SendRequest } from '#cluster/link/requests.ts'
import type { SoleReplica } from '#cluster/link/sole-replica.ts'
import { RoundTrip } from '#cluster/net/round-trip.ts'
import { RECORD_VERSIONS_READ } from '#cluster/net/versions.ts'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { HeadMove } from '#ethereum/chain/block/head-move.ts'
import { errorText, type RpcError } from '#ethereum/rpc/server/errors.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { catchingUp, type RpcHandler } from '#replica/rpc/batch/rpc-handler.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import { type Store, withView } from '#store/store.ts'
import type { StoreView } from '#store/store-view.ts'
import type { ApplierClient } from './applier-client.ts'
import { linkStatus } from './link-status.ts'
import { memberOf } from './replica-link.ts'

export interface SoleReplicaDeps {
  readonly rpcHandler: RpcHandler
  /** Returns the store while it may be read: once it is open, and unless it has turned out to be damaged. */
  readonly store: () => Store | undefined
  readonly storeOpened: Promise<void>
  readonly applier: Pick<ApplierClient, 'onChange' | 'moves'>
  readonly sharedStatus: SharedStatus
  readonly clock: Clock
  readonly log: Logger
}

/** The head at which finalized blocks are read while the replica is not ready. */
type FinalizedHead = HeadContext & { readonly isFinalizedOnly: true }
type Events = Parameters<SoleReplica['connect']>[0]

/** Describes the replica for the gateway behind its own port. Nothing runs until that gateway connects. */
export function createSoleReplica(id: string, deps: SoleReplicaDeps, scope: Scope): SoleReplica {
  const { rpcHandler, sharedStatus, store } = deps
  const read = <T>(from: (storeView: StoreView) => T): T | undefined => {
    const opened = store()
    return opened && withView(opened, from)
  }

  const finalizedHead = (storeView: StoreView): FinalizedHead | undefined => {
    const head = finalizedBlockOf(storeView)
    const { position } = rpcHandler.served(storeView)
    return head && { position, head, safe: head, finalized: head, isFinalizedOnly: true }
  }

  return {
    head: () => store() && rpcHandler.head(),
    refusal: () => refusalOf(deps),
    finalizedHead: () => read(finalizedHead),
    numberOf: (hash) => read((storeView) => storeView.numberOf(hash)),
    hasSuspectState: sharedStatus.hasSuspectState,
    connect(events) {
      const open = () => openLink(id, events, deps, scope)

      // Open the link at once if possible, because the request that has started the gateway is about to need it.
      if (store() !== undefined) open()
      else scope.spawn('wait for the store', (signal) => orAborted(deps.storeOpened, signal).then(open))
    },
  }
}

function refusalOf({ sharedStatus, store }: SoleReplicaDeps): RpcError | undefined {
  const condition = sharedStatus.haltedBy()
  if (condition !== undefined) return retryError('halted', condition)
  return store() === undefined || sharedStatus.isCatchingUp() ? catchingUp(sharedStatus) : undefined
}

/**
 * Returns the newest block of a store that is known to be final, and proven. Returns undefined while the store is moving to
 * another block in several transactions (`catchingUpTo`).
 */
export function finalizedBlockOf(storeView: StoreView): BlockRef | undefined {
  const { heads, prunedTo, catchingUpTo } = storeView
  if (catchingUpTo !== undefined) return undefined

  // Find the newest block that is known to be final. That is the finalized head, or `prunedTo` if it is
  // higher, which is the oldest block to which the store can be rolled back. `prunedTo` matters after a start
  // from a snapshot, whose block is finalized although the snapshot records an older finalized head.
  //
  // Ignore `prunedTo` on a replica that began with neither a snapshot nor the full state. That replica may
  // have started at the chain's head, which a reorg can still remove.
  const mayStartAtHead = storeView.hasPartialState && storeView.baseMarker() === undefined
  const finalized = Math.max(heads.finalized.number, mayStartAtHead ? 0 : prunedTo)

  // Serve only blocks up to which every frame is proven (`heads.verified`), because the response reports no
  // head and so cannot flag a block as unverified.
  const number = Math.min(finalized, heads.verified.number)
  const hash = storeView.hashAt(number)
  return hash && { number, hash }
}

/** Opens the link, and reports the status after each commit and as a heartbeat, until the scope closes. */
function openLink(id: string, events: Events, deps: SoleReplicaDeps, scope: Scope): void {
  const { rpcHandler, sharedStatus, applier, clock } = deps
  const store = deps.store()
  if (store === undefined || scope.signal.aborted) return

  // Claim to be ready and to store everything, so that the gateway applies this replica's limits and sends it every
  // call. `refusal` and the replica's responses say what it cannot serve.
  const member = { ...memberOf({ id }, store), holds: 'all', recordVersion: RECORD_VERSIONS_READ.to } as const
  const readStatus = () => {
    const { served, settings } = rpcHandler
    const status = linkStatus({ store, sharedStatus, served, decided: [], clock, settings: settings() })
    return { ...status, phase: 'ready', inFlight: 0 } as const
  }

  let status = readStatus()
  const link: Link = {
    address: id,
    group: id,
    member,
    isLocal: true,
    roundTrip: new RoundTrip(),
    lastStatus: () => ({ status, atMs: clock.nowMs() }),
    inFlight: () => 0,
    request: createRequester(deps),
    requestFeedEnd() {},
    wantPending() {},
    subscribe: () => () => {},
    abortRequests() {},
    ended: new Promise(() => {}),
    wasUnreachable: () => false,
    close() {},
  }

  const report = (moves: readonly HeadMove[]): void => {
    if (deps.store() === undefined) return

    for (const move of moves) events.onMove?.(move, link)
    status = readStatus()
    events.onStatus(link, status)
  }

  events.onOpen(link)
  report(applier.moves())
  scope.defer(applier.onChange(report))
  scope.spawn('report to the own port', async (signal) => {
    for (;;) {
      await waitForTick(clock, STATUS_INTERVAL_MS.slow, signal)
      report([])
    }
  })
}

function createRequester({ rpcHandler, store, clock, log }: SoleReplicaDeps): SendRequest {
  return async ({ head, body, deadlineMs }, caller) => {
    if (head === undefined) return { kind: 'rejected', reason: 'failed' }

    const request = {
      head,
      isOnlySource: true,
      callerKey: caller.callerKey,
      untilMs: clock.nowMs() + deadlineMs,
      // Read the signal only on demand, because it is expensive to create.
      get signal() {
        return caller.signal
      },
    }

    try {
      const response = await rpcHandler.handle(body, request)
      if ('kind' in response)
        return response.kind === 'notHeld' ? { kind: 'notHeld' } : { kind: 'rejected', reason: 'overloaded' }

      if (store() === undefined) {
        discard(response)
        return { kind: 'rejected', reason: 'failed' }
      }

      const items = response.items.map('isFinalizedOnly' in head ? withheld : concluded)
      return { kind: 'response', response: asReceived({ ...response, items }) }
    } catch (error) {
      if (caller.signal.aborted) return { kind: 'lost' }

      log.error('a request failed', { error: messageOf(error), code: faultCode(error) })
      return { kind: 'rejected', reason: 'failed' }
    }
  }
}

/**
 * Replaces a request to forward a call with the response that it has for the case that nothing else serves the call.
 * A call that is too large for its batch stays, because the gateway repeats it alone.
 */
function concluded(item: ResponseItem): ResponseItem {
  const needsOtherSource = item.kind === 'forward' && item.reason !== 'batch_size'
  return needsOtherSource ? { kind: 'responded', json: item.otherwise } : item
}

/**
 * Withholds, at a `FinalizedHead`, a streamed result, because its later pages need this head, which the next commit of the
 * catch-up drops. Also withholds a report of missing data, which may still arrive, such as a snapshot's older blocks. The gateway
 * replaces both with its own error.
 */
function withheld(item: ResponseItem): ResponseItem {
  if (item.kind !== 'streamed' && item.kind !== 'forward') return item

  if (item.kind === 'streamed') item.stream.cancel()
  return { kind: 'retry', cause: 'early', json: errorText('null', retryError('catching_up')) }
}
