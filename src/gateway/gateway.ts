/**
 * The gateway: a JSON-RPC load balancer with a monotonic head. This file wires its components together.
 *
 * The gateway keeps a link to each member (`routing/links.ts`) and derives one served head from their
 * statuses (`head/`). It serves callers over HTTP and WebSockets (`rpc-handler.ts`), routes reads to a
 * replica that has that head (`routing/router.ts`), and forwards the calls that replicas cannot serve to
 * masters (`forward/`, `transactions/`). It stores no chain state.
 */
import { createChainEvents } from '#rpc/subscriptions/chain-events.ts'
import { createEventMetrics } from '#rpc/subscriptions/metrics.ts'
import type { SocketDeps } from '#rpc/subscriptions/socket/socket-session.ts'
import { randomId } from '#rpc/subscriptions/socket/socket-subscriptions.ts'
import { createBufferPool } from '#lib/buffer-pool.ts'
import { faultCode, messageOf } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import { createConditions } from '#telemetry/conditions.ts'
import type { GroupStore } from '#gateway/group/store.ts'
import type { Directory } from '#link/directory.ts'
import type { HttpClient, HttpGate, HttpHandler } from '#io/net/http.ts'
import type { Logger } from '#io/logger.ts'
import type { MemoryGuard } from '#io/memory-guard.ts'
import type { ScrapableMeter } from '#io/meter.ts'
import type { Random } from '#io/random.ts'
import type { GroupHead } from '#gateway/head/leases/messages.ts'
import type { Scope } from '#lib/scope.ts'
import type { Tracer } from '#telemetry/tracing/tracer.ts'
import type { Transport } from '#io/net/transport.ts'
import type { PeerTable } from '#net/peers.ts'
import { canonicalBody } from '#rpc/dialect/lenient-params.ts'
import { createGate } from '#rpc/gate.ts'
import type { SlotUse } from '#rpc/request-slots.ts'
import type { ForwardLists } from '#rpc/pass-through/table.ts'
import type { Link, Status } from '#link/client.ts'
import { CHUNK_BYTES } from '#link/codec/response.ts'
import { Admission } from './routing/admission.ts'
import { createForwarder } from './forward/forward.ts'
import { createDevNodeOverride, type DevNodeOverride } from './forward/dev-node-override.ts'
import { createHolds } from './forward/hold.ts'
import { createStandIn, type StandIn } from './forward/stand-in.ts'
import { createMasterSelector } from './forward/master-selector.ts'
import { ResponseCache } from './cache/cache.ts'
import { createResponses } from './cache/responses.ts'
import { coalesceForwards } from './cache/coalesce-forwards.ts'
import { Endpoint } from './forward/endpoint.ts'
import { createUpstreams } from './forward/upstreams.ts'
import { Filters, type FilterService } from './filters/filters.ts'
import { type FilterPeers, ownerOf, SharedFilters } from './filters/shared-filters.ts'
import { FilterCache } from './filters/filter-cache.ts'
import { createFilterRecords } from './filters/records.ts'
import { createServedHeads } from './filters/served-heads.ts'
import { GatewayGroup } from './group/gateway-group.ts'
import type { GroupSettings } from './group/options.ts'
import { FreshnessChecker, type MaxLag } from './group/freshness.ts'
import { readHash } from './group/read-hash.ts'
import { createHead, type Head, type HeadDeps, type HeadView } from '#gateway/head/head.ts'
import type { FeedInput } from '#gateway/head/feed-view.ts'
import { statusTimeoutMs } from './routing/wait-policy.ts'
import { createRpcHandler } from './rpc-handler.ts'
import { feedOf, type Identity, Links } from './routing/links.ts'
import { createGatewayMetrics, GATEWAY_CONDITIONS, type GatewayMetrics } from './metrics.ts'
import type { GatewayOptions } from './options.ts'
import type { GroupLimits } from './rate-limit/group-limits.ts'
import { Shutdown } from './shutdown.ts'
import { Health } from '#gateway/status/health.ts'
import { createRate } from '#gateway/status/rate.ts'
import { startTransactions } from './transactions/transactions.ts'
import type { Tracking } from './transactions/tracker.ts'
import { createClientSubscriptions } from './pending/client-subscriptions.ts'
import { createPendingEvents } from './pending/pending-events.ts'
import { createPendingTransactionFetcher } from './pending/full-transactions.ts'
import { createPending } from './pending/pending.ts'
import { createInternalReader } from './routing/internal-reads.ts'
import { createRouter } from './routing/router.ts'
import type { SlotDemand, SlotGrants } from './routing/shared-slots.ts'
import type { SharedChoice } from './shared-choice.ts'
import { type UsageCounts, UsageSampler } from './routing/usage-sampler.ts'
import { createDispatcher, type Dispatcher } from './dispatcher.ts'
import type { DispatcherDeps } from './batch-execution.ts'
import { withFinalizedReads } from './finalized-reads.ts'
import { describeGateway, type GatewayStatus } from '#gateway/status/status.ts'
import { createStatusPush, type StatusPush } from '#gateway/status/status-push.ts'
import { createStatusTimestamps } from '#gateway/status/status-timestamps.ts'
import { type Totals, withTotals } from '#gateway/status/totals.ts'
import { createPublicCondition } from '#telemetry/condition-table.ts'
import { CallMetrics } from './call-metrics.ts'
import { Coverage } from './routing/coverage.ts'
import { EndpointSettings } from './routing/endpoint-settings.ts'

/** Response buffers of 32 KiB kept for reuse (16 MiB). */
const POOLED_CHUNKS_MAX = 512
const NONCE_BYTES = 4

export interface GroupConfig {
  readonly settings: Omit<GroupSettings, 'id' | 'secret'>
  readonly control: GroupStore
  /** Replaces the cluster's secret on the connections within the group. */
  readonly secret?: string
}

/** What connects a worker to the other processes of its gateway (`--processes`). */
export interface WorkerDeps {
  /** True for the one worker that rebroadcasts transactions, and counts the events that all workers see. */
  readonly isFirst: boolean
  readonly chain?: SharedChoice<Identity>
  /** The address of the master that serves reads of `pending`. */
  readonly pendingMaster?: SharedChoice<string>
  readonly filters: FilterPeers
  readonly tracking: Tracking
  readonly totals: () => Totals | undefined
  readonly refreshTotals: () => Promise<void>
}

export interface GatewayDeps {
  /** Undefined for a standalone gateway, which belongs to no gateway group. */
  readonly sharing?: GroupConfig | undefined
  readonly worker?: WorkerDeps | undefined
  readonly transport: Transport
  readonly peers?: PeerTable
  readonly directory: Directory
  /** See GatewayStatus. */
  readonly unlisted?: (() => readonly string[]) | undefined
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly meter: ScrapableMeter
  /** URLs of servers outside the cluster, and the HTTP client for them. */
  readonly outside?:
    | Readonly<Record<'upstream' | 'relay', readonly string[]> & { http: HttpClient }>
    | undefined
  /** Without a guard, the gateway never detects memory pressure. */
  readonly memory?: MemoryGuard
  /** Undefined if tracing is off. */
  readonly tracer?: Tracer | undefined
}

export interface Gateway {
  /** The request handler for the HttpServer that the composition root starts. */
  readonly handle: HttpHandler
  /** Dependencies for serving WebSockets on the same port. */
  readonly sockets: SocketDeps
  /** Runs before the HTTP handler. */
  readonly gate: HttpGate
  /** Called when a response is aborted after the handler has returned. */
  readonly onBroken: (cause: unknown) => void
  readonly metrics: GatewayMetrics
  /** Resolves once the gateway listens for the others of its group. */
  readonly joined: Promise<void> | undefined
  status(): GatewayStatus
  /** Like `status`, but without the gateway's other processes. */
  ownStatus(): GatewayStatus
  /** Returns the estimated request counts by method and by contract since the last call. */
  takeUsageSamples(): UsageCounts
  /** Applies the primary's grants to the limits on requests in flight, and returns how much of them is used. */
  resizeSlots(grants: SlotGrants): SlotDemand
  /** Shares the limits of API keys with the gateway group, if there is one. Call it at most once. */
  readonly shareLimits: (limits: GroupLimits) => void
  /** Subscribes a WebSocket at `/status` to status updates. */
  readonly pushStatus: StatusPush['add']
  /** True while a replica holds the served head. */
  isReady(): boolean
  /** Makes `/ready` fail from now on. Requests are still served. */
  failReadiness(): void
  /** Answers every request that is still waiting, before the process exits. */
  answerWaiting(): Promise<void>
}

export interface GatewaySettings
  extends Omit<
      GatewayOptions,
      | 'id'
      | 'host'
      | 'port'
      | 'processes'
      | 'memoryMaxBytes'
      | 'replicas'
      | 'masters'
      | 'trustedProxies'
      | 'lenientParams'
      | 'messageBytesMax'
    >,
    ForwardLists {
  readonly id: string
  /** Size of the response cache. Undefined disables it. */
  readonly cacheBytes?: number
  /** Whether receipts are returned before their block is served. */
  readonly preconfirmations?: boolean
  /** The lag beyond which `/ready` fails. */
  readonly maxLag?: MaxLag | undefined
  readonly lenientParams?: boolean
  readonly trustedProxies?: readonly string[]
  /** The cluster's secret; undefined if all members are on this machine. */
  readonly secret: string | undefined
}

/**
 * Starts a gateway that connects to the members of the directory and serves requests until `scope` is closed.
 * It opens no HTTP port: attach the returned handlers to a server.
 */
export function startGateway(options: GatewaySettings, given: GatewayDeps, scope: Scope): Gateway {
  const deps = { ...given, ...createMonitoring(given, () => status()) }
  // The served head and the links notify the components that are built on top of them.
  const cluster: ClusterView = connectCluster(options, { ...deps, listeners: () => components }, scope)
  const standIn = (): StandIn => forwarding.standIn
  const reads = startReads(options, { ...deps, ...cluster, standIn }, scope)
  const forwarding = startForwarding(options, { ...deps, ...cluster, ...reads }, scope)
  const isReady = (): boolean => cluster.head.isReady()
  const checks = startHealthChecks(options, { ...deps, ...cluster, ...reads, ...forwarding }, scope)
  const components: Components = { ...deps, ...cluster, ...reads, ...forwarding, ...checks }
  scope.defer(() => cluster.head.close())
  const traffic = createTraffic(options, deps)
  const ownStatus = (): GatewayStatus => statusOf(options.id, components, traffic)
  const status = (): GatewayStatus => withTotals(ownStatus(), deps.worker?.totals())
  return {
    ...createHandlers(options, components, { ...traffic, status }),
    joined: cluster.gatewayGroup?.listening,
    isReady,
    failReadiness: () => checks.health.drain(),
    answerWaiting: () => deps.shutdown.answerAll(),
    status,
    ownStatus,
    metrics: deps.metrics,
    takeUsageSamples: () => traffic.topics.take(),
    pushStatus: deps.push.add,
    shareLimits: (limits) => cluster.gatewayGroup?.shareLimits(limits, scope),
  }
}

type MonitoredDeps = GatewayDeps & ReturnType<typeof createMonitoring>
type Reads = ReturnType<typeof startReads>
type Forwarding = ReturnType<typeof startForwarding>
type Traffic = ReturnType<typeof createTraffic>
type Components = MonitoredDeps & ClusterView & Reads & Forwarding & ReturnType<typeof startHealthChecks>

interface ClusterView {
  readonly head: Head
  /** The same object as `head`, or undefined for a standalone gateway. */
  readonly gatewayGroup: GatewayGroup | undefined
  readonly links: Links
}

/** Creates the metrics, conditions and status records that the other components update. */
function createMonitoring({ meter, clock, log, memory, worker }: GatewayDeps, status: () => GatewayStatus) {
  const metrics = createGatewayMetrics(meter)
  if (worker?.isFirst === false)
    metrics.headUpdates = metrics.headRollbacks = metrics.headMismatches = { add: () => {} }
  const times = createStatusTimestamps(clock)
  const push = createStatusPush(status, clock)
  const conditions = createConditions(GATEWAY_CONDITIONS, {
    log,
    gauge: metrics.condition,
    changed: push.changed,
  })
  const isShort = (wantedBytes?: number): boolean => memory?.isShort(wantedBytes) === true
  const shutdown = new Shutdown(clock)
  return {
    settings: new EndpointSettings(),
    metrics,
    times,
    push,
    conditions,
    publicCondition: createPublicCondition(),
    isShort,
    shutdown,
  }
}

/** `listeners` is first called when a member or the gateway group sends something. */
type ClusterDeps = MonitoredDeps & { readonly listeners: () => Reads & Forwarding }

/** Connects to the members, and derives the served head from their statuses. */
function connectCluster(options: GatewaySettings, deps: ClusterDeps, scope: Scope): ClusterView {
  const { clock, log, metrics, conditions, sharing, listeners } = deps
  const nonce = deps.random.bytes(NONCE_BYTES).reduce((sum, byte) => sum * 256 + byte, 0)
  const headDeps: HeadDeps = {
    clock,
    log,
    metrics,
    conditions,
    requestFeedEnd: (address, requested) => links.get(address)?.requestFeedEnd(requested),
    giveUp: (address) => links.get(address)?.abortRequests(),
    hasStandIn: () => listeners().standIn.isAvailable(),
    learn: (move) => listeners().events.addMove(move),
    moved(decided) {
      const { events, heads, filterCache, transactions } = listeners()
      deps.times.headMoved(decided.head)
      deps.push.changed()
      events.served(decided)
      heads.served(decided)
      filterCache.sweep()
      if (deps.worker?.isFirst !== false) transactions.headMoved()
    },
  }
  const gatewayGroup =
    sharing &&
    new GatewayGroup(
      { ...sharing.settings, id: options.id, secret: sharing.secret ?? options.secret },
      {
        ...deps,
        ...headDeps,
        control: sharing.control,
        hashAt: (address, at, number) => readHash(links.get(address), at, number),
      },
      scope,
    )
  const head = gatewayGroup ?? createHead(nonce, headDeps)
  const links: Links = openLinks(options, { ...deps, head }, scope)
  return { head, gatewayGroup, links }
}

/** Opens the links, and passes what members report to the served head and to the listeners. */
function openLinks(
  options: GatewaySettings,
  deps: ClusterDeps & { readonly head: Head },
  scope: Scope,
): Links {
  const { head, times, publicCondition, listeners } = deps
  const links: Links = new Links(
    { gateway: options.id, secret: options.secret, feeds: deps.sharing ? 'several' : 'one' },
    {
      ...deps,
      chain: deps.worker?.chain,
      chunks: createBufferPool(CHUNK_BYTES, POOLED_CHUNKS_MAX),
      onStatus(link, status) {
        const { devNodeOverride, pending, coverage, standIn, masters } = listeners()
        coverage.check()
        standIn.onStatus(link, status)
        if (status.kind === 'masterStatus') masters.onStatus()
        times.recordMemberState(link.group, status.kind === 'status' ? status.phase : status.client.state)
        devNodeOverride.onStatus(link, status)
        deps.settings.onStatus(link, status)
        if (status.kind === 'status') publicCondition.update(link.address, status.conditions)
        if (status.kind === 'masterStatus') pending.linked(link)
        const input = headInputOf(link, status)
        if (input !== undefined) head.take(input, feedOf(link.member))
      },
      onMove: (move, { member }) => head.takeMove(move, feedOf(member)),
      onPending: (link, transactions) => listeners().pending.receive(link, transactions),
      onFeedEnd: (nonce, next, { member }) => head.take({ kind: 'feedEnd', nonce, next }, feedOf(member)),
      onLost(link) {
        const { devNodeOverride, pending } = listeners()
        const { address, group, member } = link
        devNodeOverride.lost(link)
        deps.settings.lost(link)
        publicCondition.update(address, [])
        pending.lost(link)
        head.take({ kind: 'lost', id: address }, feedOf(member))
        if (!links.all(member.role).some((link) => link.group === group)) times.memberLeft(group)
      },
    },
    scope,
  )
  return links
}

/** Returns undefined for a master that has just started and has not decided any head yet. */
function headInputOf({ address, group, member, roundTrip }: Link, status: Status): FeedInput | undefined {
  if (status.head === undefined) return undefined
  return {
    kind: 'status',
    id: address,
    group,
    role: member.role,
    holds: member.holds,
    applied: status.applied,
    passed: status.passed,
    head: status.head,
    routable: status.phase === 'ready',
    isStale: status.conditions?.includes('feed/stale'),
    timeoutMs: statusTimeoutMs(roundTrip),
  }
}

/** Starts the routing of reads to replicas, and the event sources of subscriptions and filters. */
function startReads(
  options: GatewaySettings,
  deps: MonitoredDeps & ClusterView & { readonly standIn: () => StandIn },
  scope: Scope,
) {
  const { head, links, standIn, clock, log, metrics } = deps
  const pending = createPending({ clock, metrics })
  const filterCache = new FilterCache({ pending, clock })
  const heads = createServedHeads()
  const router = createRouter({ head, links, standIn, clock, metrics, log })
  const createReader = (isShared: boolean) =>
    createInternalReader(router, { clock, isShared, timeMaxMs: options.requestTimeMaxMs })
  const read = createReader(false)
  const eventMetrics = createEventMetrics(deps.meter)
  const events = createChainEvents({ request: createReader(true), clock, log, metrics: eventMetrics }, scope)
  const coverage = new Coverage({ ...deps, usesGossip: deps.unlisted !== undefined })
  return { coverage, pending, filterCache, heads, router, read, eventMetrics, events }
}

/** Starts the forwarding of transactions, and of other calls that replicas cannot serve. */
function startForwarding(
  options: GatewaySettings,
  deps: MonitoredDeps & ClusterView & Pick<Reads, 'router' | 'read'>,
  scope: Scope,
) {
  const { head, links, router, outside, clock, log, metrics, conditions, isShort } = deps
  const masters = createMasterSelector({
    links,
    clock,
    served: () => head.served()?.head.number ?? 0,
    pendingMaster: deps.worker?.pendingMaster,
  })
  const endpoints = (kind: 'upstream' | 'relay'): Endpoint[] =>
    outside?.[kind].map(
      (url, index) => new Endpoint(url, { kind, index }, { http: outside.http, clock, log, metrics }),
    ) ?? []
  const upstreams = createUpstreams(endpoints('upstream'), { links, clock, log, metrics })
  const direct = createForwarder({ masters, upstreams, clock, isShort })
  // A dev node can change its state without a block.
  const headOfCache = () => (devNodeOverride.isActive() ? undefined : head.served())
  const responses = createResponses(options.cacheBytes ?? 0)
  const forward = options.cacheBytes ? coalesceForwards(direct, { responses, head: headOfCache }) : direct
  const devNodeOverride: DevNodeOverride = createDevNodeOverride({ forward, head, clock, conditions })
  const transactions = startTransactions(
    {
      preconfirmations: options.preconfirmations,
      tracking: deps.worker?.tracking,
      masters,
      relays: endpoints('relay'),
      forward,
      router,
      clock,
      metrics,
      stopping: deps.shutdown.signal,
    },
    scope,
  )
  const pendingObjects = createPendingTransactionFetcher({ masters, clock })
  const holds = createHolds({
    head,
    masters,
    read: deps.read,
    clock,
    metrics,
    stopping: deps.shutdown.signal,
  })
  const standIn = createStandIn({
    forward,
    masters,
    isUnmined: transactions.isUnmined,
    isShort,
    clock,
    settings: deps.settings.now,
  })
  return { masters, standIn, responses, forward, holds, devNodeOverride, transactions, pendingObjects }
}

/** Creates admission control, and the counters of requests. */
function createTraffic(options: GatewaySettings, { clock, random, meter }: GatewayDeps) {
  const limits = { inFlightMax: options.requestsInFlightMax, queuedMax: options.requestsQueuedMax }
  return {
    admission: new Admission(limits, clock),
    calls: new CallMetrics(meter),
    rate: createRate(clock),
    failures: createRate(clock),
    topics: new UsageSampler(random),
  }
}

function createFilters(components: Components): FilterService {
  const { links, filterCache, heads, events, read, pending, pendingObjects, clock, random, times } =
    components
  const peers = components.worker?.filters
  const newId = (): string => {
    const id = randomId(random)
    return peers === undefined || ownerOf(id, peers.count) === peers.index ? id : newId()
  }
  const records = createFilterRecords({ links, clock, times })
  const filters = new Filters({
    settings: components.settings.now,
    known: filterCache,
    heads,
    events,
    request: read,
    pending,
    pendingObjects,
    clock,
    newId,
    records,
  })
  return peers === undefined ? filters : new SharedFilters(filters, { peers, clock })
}

/** Creates the dispatcher, with the filters and the response cache that it serves from. */
function createDispatch(options: GatewaySettings, components: Components): Dispatcher {
  const { head, links, router, forward, devNodeOverride, transactions, clock, metrics, isShort } = components
  const cache = new ResponseCache(components.responses, { router, head })
  const deps: DispatcherDeps = {
    settings: components.settings.now,
    filters: createFilters(components),
    router,
    forward,
    forwardLists: options,
    preconfirmations: options.preconfirmations,
    holds: components.holds,
    devNodeOverride,
    transactions,
    links,
    coverage: components.coverage,
    clock,
    metrics,
    isShort,
    cache,
    syncStatus: () => components.health.syncStatus(),
  }
  const leased = createDispatcher(deps)
  const local = components.gatewayGroup?.local
  if (local === undefined) return leased
  return withFinalizedReads({
    head,
    // A dev node can change or revert any block.
    finalized: () => (devNodeOverride.isActive() ? undefined : head.served()?.finalized),
    batchCallsMax: () => deps.settings().batchRequestLimit,
    leased,
    local: createDispatcher({ ...deps, ...readersAt(local, options, components) }),
    clock,
  })
}

/** Creates the parts of a dispatcher that depend on its head, without the cache of the served head. */
function readersAt(head: HeadView, options: GatewaySettings, components: Components) {
  const { masters, standIn, shutdown, links, clock, metrics, log } = components
  const router = createRouter({ head, links, standIn: () => standIn, clock, metrics, log })
  const read = createInternalReader(router, { clock, isShared: false, timeMaxMs: options.requestTimeMaxMs })
  const holds = createHolds({ head, masters, read, clock, metrics, stopping: shutdown.signal })
  const cache: DispatcherDeps['cache'] = { route: ({ body }, limits) => router.route(body, limits) }
  return { router, holds, cache }
}

/** Creates the handlers for the HTTP and WebSocket servers. */
function createHandlers(
  options: GatewaySettings,
  components: Components,
  traffic: Traffic & Pick<Gateway, 'status'>,
): Pick<Gateway, 'handle' | 'sockets' | 'gate' | 'onBroken' | 'resizeSlots'> {
  const { pins, health, shutdown, gatewayGroup, router, events, pending, pendingObjects, eventMetrics } =
    components
  const { clock, random, log, meter, metrics, tracer, isShort } = components
  const dispatcher = createDispatch(options, components)
  const gate = createGate(options, {
    countRetry: metrics.countRetry,
    isShort,
    clock,
    onWait(reason) {
      metrics.requestsDelayed.add(1, { reason })
      if (reason === 'memory') components.responses.clear()
    },
  })
  const rewrite = options.lenientParams ? canonicalBody : undefined
  const rpcHandler = createRpcHandler(options, {
    ...traffic,
    refreshStatus: components.worker?.refreshTotals,
    rewrite,
    settings: components.settings.now,
    pins,
    health,
    shutdown,
    condition: components.publicCondition.now,
    dispatcher,
    clientOf: gate.clientOf,
    clock,
    metrics,
    meter,
    tracer,
  })
  const isCurrent = async (signal: AbortSignal): Promise<boolean> =>
    (await router.head(0, { signal }, clock.nowMs() + options.requestTimeMaxMs)) !== undefined
  return {
    handle: logErrors(rpcHandler.http, log),
    sockets: {
      isCurrent: gatewayGroup && isCurrent,
      handle: rpcHandler.socket,
      settings: components.settings.now,
      rewrite,
      pending: createPendingEvents({ pending, objects: pendingObjects, clock, metrics }),
      clientSubscriptions: createClientSubscriptions({ ...components, forwardLists: options }),
      watchSyncStatus: health.watch,
      events,
      gate,
      clock,
      random,
      log,
      metrics: eventMetrics,
    },
    gate,
    resizeSlots(grants) {
      const { admission } = traffic
      admission.resize(grants.get(undefined) ?? options.requestsInFlightMax)
      const callers: Map<string | undefined, SlotUse> = gate.resize(grants)
      const wanted = [...callers.values()].reduce((sum, use) => sum + use.wanted, 0)
      return callers.set(undefined, { held: admission.inFlight(), wanted })
    },
    onBroken(cause) {
      metrics.responsesAborted.add(1)
      log.warn('response aborted before it was complete', { error: messageOf(cause), code: faultCode(cause) })
    },
  }
}

/** Starts the checks of the served head against the execution clients and the clock. */
function startHealthChecks(
  { maxLag }: GatewaySettings,
  deps: MonitoredDeps & ClusterView & Reads & Pick<Forwarding, 'standIn'>,
  scope: Scope,
) {
  const { head, gatewayGroup, links, read, clock } = deps
  const pins = new FreshnessChecker({
    head,
    request: read,
    clock,
    members: () => [...links.all('replica'), ...links.all('master')],
    feedOf: (at) => (gatewayGroup ? (at as GroupHead).feed : feedOf(links.identity() as Identity)),
  })
  const health = new Health(maxLag, {
    ...deps,
    pins,
    condition: deps.publicCondition.now,
  })
  scope.spawn('check health', (signal) => health.run(signal))
  return { pins, health }
}

/** Logs a handler's unexpected errors and rethrows them. The HTTP server responds with 500, but has no logger. */
function logErrors(handle: HttpHandler, log: Logger): HttpHandler {
  const logBug = (error: unknown, { signal }: Parameters<HttpHandler>[0]): never => {
    if (!signal.aborted) log.error('a request failed', { error: messageOf(error), code: faultCode(error) })
    throw error
  }
  return (request) => {
    try {
      const response = handle(request)
      return response instanceof Promise ? response.catch((error) => logBug(error, request)) : response
    } catch (error) {
      return logBug(error, request)
    }
  }
}

function statusOf(
  id: string,
  components: Components,
  { rate, admission, failures, calls }: Traffic,
): GatewayStatus {
  const { head, gatewayGroup, links, times, conditions, transactions, unlisted, isShort } = components
  const feed = gatewayGroup?.served()?.feed
  return describeGateway({
    id,
    ...components.health.describe(),
    links: feed === undefined ? links : links.within(feed),
    group: gatewayGroup?.status(),
    served: head.served(),
    syncing: components.health.syncStatus(),
    times,
    holders: head.holders(),
    unlisted: unlisted?.(),
    conditions: [...(isShort() ? ['memory/low'] : []), ...conditions.all()],
    traffic: {
      requests: rate.total(),
      inFlight: admission.inFlight(),
      requestsPerSecond: rate.perSecond(),
      failedInLastMinute: failures.inLastMinute(),
      recent: { requests: rate.recently(), failed: failures.recently() },
      readsInLastMinute: calls.recentReads(components.clock.nowMs()),
      pendingTransactions: transactions.waitingCount(),
    },
  })
}
