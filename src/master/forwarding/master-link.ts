/**
 * The master's end of the link to gateways. It reports the status of the master and its node, and forwards
 * calls to the node. Each call needs a *permit*, which limits how many run at the node at once.
 *
 * The handshake includes the cluster id. The link therefore starts listening only once the master knows that
 * id, from the feed or from its *checkpoint*, a saved copy of what it has read from the feed.
 */
import { toJsonInteger } from '#base/lib/json-integer.ts'
import type { ListenAt } from '#cluster/net/listen.ts'
import { type LinkServer, startLinkServer } from '#cluster/link/server.ts'
import type { PendingSource } from '#cluster/link/server-deps.ts'
import type { Subscribe } from '#cluster/link/shared-subscriptions.ts'
import { orAborted } from '#base/lib/abort.ts'
import type { MemoryBudget } from '#base/io/memory-budget.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Random } from '#base/io/random.ts'
import type { Transport } from '#base/io/net/transport.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { ClientState, MasterStatus } from '#cluster/link/codec/master-status.ts'
import type { ConnectionPool } from '#master/client/connection-pool.ts'
import type { MasterMetrics } from '#master/metrics.ts'
import { jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import type { Exchange } from '#cluster/net/exchange.ts'
import { hostOfLink, ownEnode } from '#ethereum/devp2p/enode.ts'
import { Fault } from '#base/lib/fault.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { trustPeer } from '#master/client/trust-peer.ts'
import { createStateResponder } from '#cluster/link/codec/state-sync.ts'
import { trackClientAge } from './client-age.ts'
import { createForwarder } from './forwarder.ts'
import { ForwardPermits } from './forward-permits.ts'
import type { PortablePolicy } from '#master/listing/policy.ts'
import { PortableCalls } from './portable/portable-calls.ts'
import { HistoryCache } from './history-cache.ts'
import type { MasterStatusSource, TrackedStatus } from './status-tracker.ts'
import type { WatchedClient } from './watched-client.ts'
import type { Spools } from '#base/io/storage/spools.ts'
import { FindingSet } from '#cluster/link/findings/finding-set.ts'
import type { Refutation } from '#cluster/link/findings/refutation.ts'
import type { FindingSets } from '#cluster/link/findings/sync.ts'
import { withFilterStore } from '#cluster/link/filter-store.ts'

/** The timeout of the master's own test calls, with which it has the node confirm portable calls. */
const PORTABLE_CALL_MS = 4_000
/** The caller key under which those test calls queue for permits. */
const PORTABLE_CALLER = 1
/** How long a shutdown waits for forwarded calls. It is geth's default timeout for a call or a trace. */
const DRAIN_MS = 5_000

export interface MasterLinkOptions {
  readonly id: string
  readonly link: ListenAt
  readonly secret: string | undefined
  readonly forwardedCallsMax: number
}

export interface MasterLinkDeps {
  readonly statusSource: MasterStatusSource
  readonly client: WatchedClient
  /** Carries forwarded calls, whose responses would otherwise queue ahead of the master's own. */
  readonly pool?: ConnectionPool | undefined
  readonly spools?: Spools
  /** The memory for the records of polling filters. */
  readonly budget?: Pick<MemoryBudget, 'retainedBytesMax'>
  readonly transport: Transport
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly metrics: MasterMetrics
  /** Undefined if the node reports no pending transactions. */
  readonly pending?: PendingSource | undefined
  readonly subscribe?: Subscribe | undefined
  /** The master's copies of the cluster's findings. Undefined if it keeps none. */
  readonly findings?: FindingSets
  /** Undefined if the master takes no part in portable calls. */
  readonly portable?: PortablePolicy
}

/**
 * Spawns a task in `scope` that listens for gateways once the master knows its cluster. Returns a function that stops
 * taking calls, and waits a few seconds for those in flight.
 */
export function startMasterLink(
  options: MasterLinkOptions,
  deps: MasterLinkDeps,
  scope: Scope,
): () => Promise<void> {
  const { statusSource, client } = deps
  const clientState = (): ClientState => clientStateOf(deps)

  // Track the node's age, the time for which it has been available without a break. The tracker notices a
  // change only when it is called, so call it at each change of status.
  const clientAgeMs = trackClientAge(() => ['connected', 'silent'].includes(clientState()), deps.clock)
  scope.defer(
    statusSource.onChange(() => {
      clientAgeMs()
    }),
  )

  const permits = new ForwardPermits(options.forwardedCallsMax)

  // Have the node confirm portable calls at each new head, by test calls (*probes*).
  const portable = deps.portable && createPortableCalls(deps, permits, deps.portable)
  scope.defer(statusSource.onChange(() => portable?.probeHead()))

  const status = (): Omit<MasterStatus, 'inFlight'> | undefined => {
    clientAgeMs() // so that the age begins with the first status that shows the node as available again
    const now = statusSource.now()
    return now && toLinkStatus(now, clientState(), portable, options.forwardedCallsMax)
  }

  let server: LinkServer | undefined
  scope.spawn('open the link', async (signal) => {
    const identity = await orAborted(statusSource.joined, signal)
    if (identity === undefined) return

    const { cluster, chainId, genesisHash, generation, feed } = identity
    const port = await startLinkServer(
      {
        address: options.link,
        secret: options.secret,
        member: {
          role: 'master',
          name: options.id,
          streams: 1,
          isDevNode: statusSource.now()?.isDevNode,
          cluster,
          chainId: toJsonInteger(chainId),
          genesisHash,
          generation,
          feed,
        },
      },
      {
        ...deps,
        // Also store the records of callers' polling filters, which gateways keep on masters and replicas.
        forward: withFilterStore(deps.clock, forwarderOf(options, deps, permits, portable), deps.budget),
        state: (request, peer) => serveClientEnode(client, peer, deps.log)(request),
        status,
        clientAgeMs,
        onChange: statusSource.onChange,
      },
    )

    server = port
    scope.defer(() => port.close())
    deps.log.info('listening for gateways', { link: port.address })
  })

  return async () => {
    const timeout = new AbortController()
    const timer = deps.clock.after(DRAIN_MS, () => timeout.abort())
    if (server !== undefined) await orAborted(server.drain().done, timeout.signal)
    timer.cancel()
  }
}

function clientStateOf({ statusSource, client }: MasterLinkDeps): ClientState {
  if (statusSource.now()?.isMaintained === true) return 'maintenance'
  if (!client.connected()) return 'unreachable'
  return client.isSilent() ? 'silent' : 'connected'
}

/** Converts the tracked status into the message that gateways receive. */
function toLinkStatus(
  now: TrackedStatus,
  state: ClientState,
  portable: PortableCalls | undefined,
  callsMax: number,
): Omit<MasterStatus, 'inFlight'> {
  return {
    kind: 'masterStatus',
    phase: now.isDraining ? 'draining' : 'ready',
    applied: now.applied,
    head: now.decided.at(-1),
    passed: now.decided.slice(0, -1),
    client: {
      state,
      number: now.clientNumber,
      behind: now.behind,
      profile: now.summary,
      chain: now.clientChain && { ...now.clientChain, callsMax },
    },
    traceFormat: now.traceFormat,
    leader: now.leader,
    conditions: now.conditions,
    mismatch: now.mismatch,
    rules: now.rules,
    portable: now.rules && portable?.summary(),
    stopped: now.stopped,
  }
}

/**
 * Creates the forwarder and its cache of responses about finalized blocks, which read what they need from the
 * master's status.
 */
function forwarderOf(
  options: MasterLinkOptions,
  deps: MasterLinkDeps,
  permits: ForwardPermits,
  portable: PortableCalls | undefined,
): ReturnType<typeof createForwarder> {
  const { statusSource, client, pool, spools, findings, clock, metrics } = deps
  return createForwarder({
    client,
    pool,
    spools,
    clock,
    metrics,
    permits,
    ...(portable && { portable }),
    ...(findings && { findings }),
    callsMax: options.forwardedCallsMax,
    history: new HistoryCache({ clock, metrics, client: statusSource.now }),
    clientState: () => clientStateOf(deps),
    connectionId: () => client.connection?.().id,
    gasCap: () => statusSource.now()?.settings?.now().gasCap,
    profile: () => statusSource.now()?.profile,
    isProfileStale: () => statusSource.now()?.isProfileStale === true,
    chain: () => statusSource.now()?.chain,
    polledHead: () => statusSource.now()?.clientChain?.blocks[0],
    onTransactionRejected: (message) => statusSource.now()?.settings?.onRejection(message),
  })
}

function createPortableCalls(
  deps: MasterLinkDeps,
  permits: ForwardPermits,
  policy: PortablePolicy,
): PortableCalls {
  const { statusSource, client, clock, random, metrics } = deps
  return new PortableCalls({
    clock,
    random,
    metrics,
    call: (method, params) => callForPortable({ method, params }, permits, deps),
    findings: (deps.findings?.portable ?? new FindingSet(clock)) as FindingSet<Refutation>,
    isConnected: () => clientStateOf(deps) === 'connected',
    isBusy: () => clientStateOf(deps) !== 'connected' || permits.hasWaitingTransactions,
    policy,
    status: statusSource.now,
    connectionId: () => client.connection?.().id,
  })
}

/**
 * Makes a test call for portable calls at the node. It queues for a permit like one more of the gateways'
 * callers.
 */
async function callForPortable(
  { method, params }: { readonly method: string; readonly params: readonly unknown[] },
  permits: ForwardPermits,
  { pool, client, clock }: MasterLinkDeps,
) {
  const timeout = new AbortController()
  const timer = clock.after(PORTABLE_CALL_MS, () =>
    timeout.abort(new Fault('master/client-timeout', 'the node did not respond to a probe in time')),
  )
  const { signal } = timeout

  const release = await permits.acquire({ method }, PORTABLE_CALLER, signal)
  try {
    signal.throwIfAborted()
    return await (pool?.request(method, params, { cause: 'sample', signal, cancelAfterMs: 0 }) ??
      client.request(method, params))
  } finally {
    timer.cancel()
    release?.()
  }
}

/**
 * Serves the enode of this master's node to a replica that runs state sync, and adds that replica
 * as a trusted peer on request.
 *
 * @param replica the address from which the replica has connected. The node sees the same host, because the
 *   replica dials it at this master's.
 */
function serveClientEnode(client: Pick<ExecutionClient, 'request'>, replica: string, log: Logger): Exchange {
  return createStateResponder({
    async enode() {
      const outcome = await client.request('admin_nodeInfo', [])
      return {
        enode: 'result' in outcome ? String(jsonObject(outcome.result, 'node info')['enode'] ?? '') : '',
      }
    },
    async admit({ id }) {
      const enode = ownEnode(id, hostOfLink(replica))
      const rejected = await trustPeer(client, enode)
      if (rejected !== undefined)
        throw new Fault(
          'master/client-error',
          `the node rejected ${rejected}: free a peer slot on it, or start the replica with the --state-sync-enode of another node`,
        )

      log.info(
        'node has refused a P2P connection; added the syncing replica as a trusted peer until the node restarts',
        {
          enode,
        },
      )
      return {}
    },
  })
}
