/**
 * The gateway: a JSON-RPC load balancer with a monotonic head. This file wires its components together.
 *
 * The gateway keeps a link to each member (`routing/links.ts`) and derives one served head from their
 * statuses (`head/`). It serves callers over HTTP and WebSockets (`rpc-handler.ts`), routes reads to a
 * replica that has that head (`routing/router.ts`), and forwards the calls that replicas cannot serve to
 * masters (`forward/`, `transactions/`). It stores no chain state.
 *
 * Each layer below is built from those before it, and each component gets its collaborators by name. Events flow the
 * other way, and `connect` lists who receives them.
 */
import { type DecidedHead, isNodeHead } from '#chain/block/decided-head.ts'
import type { HeadMove } from '#chain/block/head-move.ts'
import type { GroupStore } from '#gateway/group/store.ts'
import type { FeedInput } from '#gateway/head/feed-view.ts'
import { createHead, type Head, type HeadDeps, type HeadView } from '#gateway/head/head.ts'
import type { GroupHead } from '#gateway/head/leases/messages.ts'
import { Health } from '#gateway/status/health.ts'
import { createRate } from '#gateway/status/rate.ts'
import { createStatusTimestamps } from '#gateway/status/status-timestamps.ts'
import { describeGateway, type GatewayStatus } from '#gateway/status/status.ts'
import { type Totals, withTotals } from '#gateway/status/totals.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { MemoryGuard } from '#io/memory-guard.ts'
import type { ScrapableMeter } from '#io/meter.ts'
import type { HttpGate, HttpHandler } from '#io/net/http.ts'
import type { Transport } from '#io/net/transport.ts'
import type { Random } from '#io/random.ts'
import { createBufferPool } from '#lib/buffer-pool.ts'
import { faultCode, messageOf } from '#lib/fault.ts'
import { Listeners } from '#lib/listeners.ts'
import type { Scope } from '#lib/scope.ts'
import type { Link, Status } from '#link/client.ts'
import { CHUNK_BYTES } from '#link/codec/response.ts'
import type { Directory } from '#link/directory.ts'
import type { PeerTable } from '#net/peers.ts'
import { canonicalBody } from '#rpc/dialect/lenient-params.ts'
import { createGate } from '#rpc/gate.ts'
import type { ForwardLists } from '#rpc/pass-through/table.ts'
import type { SlotUse } from '#rpc/request-slots.ts'
import { createChainEvents } from '#rpc/subscriptions/chain-events.ts'
import { createEventMetrics } from '#rpc/subscriptions/metrics.ts'
import type { SocketDeps } from '#rpc/subscriptions/socket/socket-session.ts'
import { randomId } from '#rpc/subscriptions/socket/socket-subscriptions.ts'
import { createPublicCondition } from '#telemetry/condition-table.ts'
import { createConditions } from '#telemetry/conditions.ts'
import type { Tracer } from '#telemetry/tracing/tracer.ts'
import { ResponseCache } from './cache/cache.ts'
import { coalesceForwards } from './cache/coalesce-forwards.ts'
import { createResponses } from './cache/responses.ts'
import { CallMetrics } from './request/call-metrics.ts'
import { createDispatcher, type Dispatcher } from './request/dispatcher.ts'
import { FilterCache } from './filters/filter-cache.ts'
import { Filters, type FilterService } from './filters/filters.ts'
import { createFilterRecords } from './filters/records.ts'
import { createServedHeads } from './filters/served-heads.ts'
import { type FilterPeers, ownerOf, SharedFilters } from './filters/shared-filters.ts'
import { withFinalizedReads } from './request/finalized-reads.ts'
import { createDevNodeOverride } from './forward/dev-node-override.ts'
import { Endpoint, type EndpointDeps } from './forward/endpoint.ts'
import { Forwarder } from './forward/forward.ts'
import { NodeHead } from './forward/node-head.ts'
import { createHolds } from './forward/hold.ts'
import { InternalReader } from './forward/internal-reads.ts'
import { MasterSelector } from './forward/master-selector.ts'
import { StandIn } from './forward/stand-in.ts'
import { Upstream } from './forward/upstreams.ts'
import { FreshnessChecker, type MaxLag } from './group/freshness.ts'
import { GatewayGroup, type GatewayGroupDeps } from './group/gateway-group.ts'
import type { GroupSettings } from './group/options.ts'
import { readHash } from './group/read-hash.ts'
import { gatewayLimits } from './limits.ts'
import { createGatewayMetrics, GATEWAY_CONDITIONS, type GatewayMetrics } from './metrics.ts'
import type { GatewayOptions } from './options.ts'
import { createClientSubscriptions } from './subscriptions/client-subscriptions.ts'
import { createPendingTransactionFetcher } from './subscriptions/full-transactions.ts'
import { createPendingEvents } from './subscriptions/pending-events.ts'
import { createPending } from './subscriptions/pending.ts'
import type { GroupLimits } from './rate-limit/group-limits.ts'
import { Admission } from './routing/admission.ts'
import { Coverage } from './routing/coverage.ts'
import { EndpointSettings } from './routing/endpoint-settings.ts'
import { feedOf, type Identity, Links } from './routing/links.ts'
import { clientOf, isResponsive, statusDueMs } from './routing/members.ts'
import { RouteLoop } from './routing/route-loop.ts'
import { Router } from './routing/router.ts'
import type { SlotDemand, SlotGrants } from './routing/shared-slots.ts'
import { SilentLoad } from './routing/silent-load.ts'
import { type UsageCounts, UsageSampler } from './routing/usage-sampler.ts'
import { createRpcHandler } from './request/rpc-handler.ts'
import type { SharedChoice } from './shared-choice.ts'
import { Shutdown } from './request/shutdown.ts'
import type { Tracking } from './transactions/tracker.ts'
import { startTransactions } from './transactions/transactions.ts'
import { denialOf } from './forward/policy.ts'
import type { SendOptions } from './transactions/send.ts'
import { createPrng } from '#lib/prng.ts'
import type { MethodLists } from './forward/prefer-node.ts'
import { SelfCheck } from './self-check/self-check.ts'
import { EarlierHead } from './forward/earlier-head.ts'
import { nodeReports } from './forward/node-reports.ts'
import { NodeLoad } from './status/node-load.ts'
import type { ResumeDeps } from './routing/resumed-stream.ts'
import { StatusPace } from './routing/status-pace.ts'

/** A block that a node has is normally served within this time. */
const HEALTHY_LAG_MS_MAX = 500

/** Response buffers of 32 KiB kept for reuse (16 MiB). */
const POOLED_CHUNKS_MAX = 512
const NONCE_BYTES = 4
const NO_METHODS: readonly string[] = []

export interface GroupConfig {
  readonly settings: Omit<GroupSettings, 'id' | 'secret'>
  readonly control: GroupStore
  readonly hardState?: GatewayGroupDeps['hardState']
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
  readonly durableHead?: HeadDeps['durableHead']
  readonly worker?: WorkerDeps | undefined
  readonly transport: Transport
  readonly peers?: PeerTable
  readonly directory: Directory
  /** True if gossip fills the directory. */
  readonly usesGossip?: boolean
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly meter: ScrapableMeter
  /** URLs of servers outside the cluster, and the HTTP client for them. */
  readonly outside?:
    | Readonly<Record<'upstream' | 'relay', readonly string[]> & Pick<EndpointDeps, 'http' | 'sizeLimits'>>
    | undefined
  /** Without a guard, the gateway never detects memory pressure. */
  readonly memory?: MemoryGuard
  /** Without it, a streamed response fails with its replica. */
  readonly checksum?: ResumeDeps['checksum']
  /** Without the lists, there is no self-check. */
  readonly methodLists?: (() => MethodLists) | undefined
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
  /** True while a replica holds the served head, or that head follows a node. */
  isReady(): boolean
  /** Makes `/ready` fail from now on. Requests are still served. */
  failReadiness(): void
  /** Answers every request that is still waiting, before the process exits. */
  answerWaiting(): Promise<void>
}

export interface GatewaySettings extends GatewayOptions, ForwardLists, SendOptions {
  readonly id: string
  /** This process's share of `gatewayLimits.requestsQueuedMax`. */
  readonly requestsQueuedMax: number
  /** Size of the response cache. Undefined disables it. */
  readonly cacheBytes?: number
  /** The lag beyond which `/ready` fails. */
  readonly maxLag?: MaxLag | undefined
  /** The cluster's secret; undefined if all members are on this machine. */
  readonly secret: string | undefined
}

/**
 * Starts a gateway that connects to the members of the directory and serves requests until `scope` is closed.
 * It opens no HTTP port: attach the returned handlers to a server.
 */
export function startGateway(options: GatewaySettings, deps: GatewayDeps, scope: Scope): Gateway {
  const monitoring = createMonitoring(deps)
  const context = { options, deps, monitoring, scope }
  const cluster = createCluster(context)
  const routing = createRouting(context, cluster)
  const services = startServices(context, cluster, routing)
  const traffic = createTraffic(options, deps, cluster.load)
  const layers = { cluster, routing, services, traffic }
  const ownStatus = (): GatewayStatus => statusOf(context, layers)
  const status = (): GatewayStatus => withTotals(ownStatus(), deps.worker?.totals())
  connect(context, layers)
  return {
    ...createHandlers(context, layers, status),
    joined: cluster.group?.listening,
    isReady: () =>
      cluster.head.isReady() ||
      (isNodeHead(cluster.head.served()) && services.health.describe().service === 'through the node'),
    failReadiness: () => services.health.drain(),
    answerWaiting: () => monitoring.shutdown.answerAll(),
    status,
    ownStatus,
    metrics: monitoring.metrics,
    takeUsageSamples: () => traffic.topics.take(),
    shareLimits: (limits) => cluster.group?.shareLimits(limits, scope),
  }
}

interface Context {
  readonly options: GatewaySettings
  readonly deps: GatewayDeps
  readonly monitoring: ReturnType<typeof createMonitoring>
  readonly scope: Scope
}

interface Layers {
  readonly cluster: ReturnType<typeof createCluster>
  readonly routing: ReturnType<typeof createRouting>
  readonly services: ReturnType<typeof startServices>
  readonly traffic: ReturnType<typeof createTraffic>
}

/** Creates the metrics, conditions and status records that the other components update. */
function createMonitoring({ meter, clock, log, memory, worker }: GatewayDeps) {
  const metrics = createGatewayMetrics(meter)
  if (worker?.isFirst === false)
    metrics.headUpdates = metrics.headRollbacks = metrics.headMismatches = { add: () => {} }
  return {
    metrics,
    eventMetrics: createEventMetrics(meter),
    times: createStatusTimestamps(clock),
    conditions: createConditions(GATEWAY_CONDITIONS, {
      log,
      gauge: metrics.condition,
    }),
    publicCondition: createPublicCondition(),
    isShort: (wantedBytes?: number): boolean => memory?.isShort(wantedBytes) === true,
    shutdown: new Shutdown(clock),
  }
}

/** Creates the links to the members, and what is derived from their statuses, above all the served head. */
function createCluster({ options, deps, monitoring: { metrics, conditions }, scope }: Context) {
  const { transport, peers, directory, memory, clock, random, log, sharing, worker } = deps
  const { id, secret } = options
  const chunks = createBufferPool(CHUNK_BYTES, POOLED_CHUNKS_MAX)
  const links = new Links(
    { gateway: id, secret, feeds: sharing ? 'several' : 'one' },
    { transport, peers, directory, memory, clock, random, log, chunks, chain: worker?.chain },
    scope,
  )
  const statuses: StatusPace = new StatusPace({
    clock,
    links: () => [...links.all('replica'), ...links.all('master')],
    isHealthy: () =>
      head.isReady() &&
      !isNodeHead(head.served()) &&
      head.lagMs() < HEALTHY_LAG_MS_MAX &&
      masters.refresh().every(({ state }) => state === 'ready') &&
      links
        .all('replica')
        .every((link) => link.lastStatus()?.status.phase === 'ready' && isResponsive(link, clock)),
    onFast(link) {
      if (link.member.role === 'replica' && link.lastStatus())
        head.take({ kind: 'due', id: link.address, dueMs: statusDueMs(link) }, feedOf(link.member))
    },
  })
  const masters = new MasterSelector({ links, clock, pendingMaster: worker?.pendingMaster })
  const { usesGossip = false } = deps
  const standIn = new StandIn(masters, () => usesGossip || links.members('replica').length > 0, clock)
  const silentLoad = new SilentLoad(clock)
  const [newHeads, feedMoves] = [new Listeners<DecidedHead>(), new Listeners<HeadMove>()]
  const nonce = random.bytes(NONCE_BYTES).reduce((sum, byte) => sum * 256 + byte, 0)
  const load = new NodeLoad()
  const headDeps: HeadDeps = {
    followNode: options.followNode as HeadDeps['followNode'],
    nodes: (feed) => nodeReports({ links, clock, usesGossip }, feed),
    load: () => load.sample(clock.nowMs()),
    clock,
    log,
    metrics,
    conditions,
    requestFeedEnd(address, requested) {
      links.get(address)?.requestFeedEnd(requested)
      // The head now waits for the replica's position. Its state machine is still in this step.
      void Promise.resolve().then(() => statuses.speedUp())
    },
    giveUp: (address) => silentLoad.abandon(links.get(address)),
    hasStandIn: () => standIn.isAvailable() || (deps.outside?.upstream.length ?? 0) > 0,
    durableHead: deps.durableHead,
    learn: feedMoves.notify,
    moved: newHeads.notify,
    hashAt: (address, at, number) =>
      readHash({ replica: links.get(address), masters: masters.ordered() }, at, number),
  }
  const group =
    sharing &&
    new GatewayGroup(
      { ...sharing.settings, id, secret: sharing.secret ?? secret },
      {
        ...headDeps,
        transport,
        peers,
        random,
        pace: () => statuses.pace,
        control: sharing.control,
        hardState: sharing.hardState,
      },
      scope,
    )
  const head: Head = group ?? createHead(nonce, headDeps)
  const coverage = new Coverage({ links, clock, conditions, usesGossip })
  const settings = new EndpointSettings()
  return {
    links,
    statuses,
    masters,
    standIn,
    silentLoad,
    head,
    group,
    newHeads,
    feedMoves,
    coverage,
    settings,
    load,
  }
}

/** Creates the route loop and the sources of reads: replicas, nodes and upstreams. */
function createRouting({ options, deps, monitoring }: Context, cluster: Layers['cluster']) {
  const { outside, clock, log } = deps
  const { metrics, isShort, shutdown } = monitoring
  const { links, masters, standIn, silentLoad, coverage } = cluster
  const [settings, timeMaxMs] = [cluster.settings.now, options.requestTimeMaxMs]
  const endpoints = (kind: 'upstream' | 'relay'): Endpoint[] =>
    outside?.[kind].map(
      (url, index) => new Endpoint(url, { kind, index }, { ...outside, clock, log, metrics }),
    ) ?? []
  const upstreams = endpoints('upstream').map((one) => new Upstream(one, { links, clock, log, metrics }))
  const responses = createResponses(options.cacheBytes ?? 0)
  const coalesce = options.cacheBytes ? coalesceForwards(responses, clock) : undefined
  const loop = new RouteLoop({ clock, watchNodes: masters.watch })
  const forwarder = new Forwarder({ masters, upstreams, coverage, loop, clock, coalesce })
  const readsAt = (head: HeadView, earlier?: EarlierHead) => {
    const router = new Router({
      head,
      links,
      silentLoad,
      loop,
      standIns: forwarder.standIns,
      checksum: deps.checksum,
      clock,
      metrics,
      log,
    })
    const sources = {
      head,
      router,
      loop,
      forwarder,
      standIn,
      earlier,
      masters,
      coverage,
      settings,
      options,
      isShort,
      metrics,
    }
    const reader = new InternalReader(sources)
    const read = reader.requester({ timeMaxMs, isShared: false }, clock)
    const openHold = createHolds({ head, loop, read, clock, metrics, stopping: shutdown.signal })
    return { router, sources, reader, read, openHold }
  }
  const local = readsAt(cluster.head.local)
  const earlier = new EarlierHead({ local: cluster.head.local, router: local.router, forwarder, clock })
  return {
    forwarder,
    responses,
    relays: endpoints('relay'),
    served: readsAt(cluster.head, earlier),
    local,
    earlier,
  }
}

/** Starts what a gateway offers besides reads: transactions, subscriptions, filters and health checks. */
function startServices(context: Context, cluster: Layers['cluster'], routing: Layers['routing']) {
  const { options, deps, monitoring, scope } = context
  const { clock, log } = deps
  const { metrics, eventMetrics, conditions, times } = monitoring
  const { head, group, links, masters, standIn } = cluster
  const { forwarder: forward, relays, served } = routing
  const { router, reader } = served
  const request = reader.requester({ timeMaxMs: options.requestTimeMaxMs, isShared: true }, clock)
  const hasOutage = (): boolean =>
    times.hasOutage(
      [...links.members('replica'), ...links.members('master')],
      gatewayLimits.filterTimeoutMs.value,
    )
  const events = createChainEvents({ request, hasOutage, clock, log, metrics: eventMetrics }, scope)
  const [tracking, stopping] = [deps.worker?.tracking, monitoring.shutdown.signal]
  const transactions = startTransactions(
    {
      options,
      tracking,
      masters,
      relays,
      forward,
      loop: served.sources.loop,
      router,
      reader,
      clock,
      metrics,
      stopping,
    },
    scope,
  )
  const pins = new FreshnessChecker({
    head,
    request: served.read,
    clock,
    members: () => [...links.all('replica'), ...links.all('master')],
    feedOf: (at) => (group ? (at as GroupHead).feed : feedOf(links.identity() as Identity)),
  })
  const condition = monitoring.publicCondition.now
  const pending = createPending({ clock, metrics })
  return {
    events,
    hasOutage,
    transactions,
    pins,
    pending,
    pendingObjects: createPendingTransactionFetcher({ masters, clock }),
    filterCache: new FilterCache({ pending, clock }),
    heads: createServedHeads(),
    selfCheck: startSelfCheck(context, cluster),
    devNodeOverride: createDevNodeOverride({ forward, head, clock, conditions }),
    health: new Health(options.maxLag, { head, standIn, links, pins, times, conditions, condition, clock }),
  }
}

function startSelfCheck({ options, deps, monitoring, scope }: Context, cluster: Layers['cluster']) {
  const { methodLists: lists, clock, random, log } = deps
  if (lists === undefined) return undefined
  const { metrics, conditions, isShort } = monitoring
  const { head, group, links, masters } = cluster
  const isResponsible = () => group?.status().isCoordinator ?? true
  const prng = createPrng(randomId(random))
  const sources = { head, links, masters, settings: cluster.settings.now, isResponsible, isShort }
  const selfCheck = new SelfCheck({
    ...sources,
    lists,
    policy: options,
    prng,
    clock,
    log,
    metrics,
    conditions,
  })
  scope.spawn('self-check', (signal) => selfCheck.run(signal))
  return selfCheck
}

/** Passes each new head, and whatever members report, to the components that need it. Then dials the members. */
function connect({ deps, monitoring, scope }: Context, { cluster, routing, services }: Layers): void {
  const { times, publicCondition } = monitoring
  const { links, statuses, head, masters, standIn, coverage, settings } = cluster
  const { events, pending, devNodeOverride } = services
  cluster.feedMoves.add((move) => events.addMove(move))
  cluster.newHeads.add((decided) => {
    masters.onHead(decided)
    times.headMoved(decided.head)
    if (isNodeHead(decided))
      for (const link of masters.alive()) events.addChain(clientOf(link)?.chain?.blocks ?? [])
    events.served(decided)
    services.heads.served(decided)
    services.filterCache.sweep()
    if (deps.worker?.isFirst !== false) services.transactions.headMoved()
  })
  links.connect({
    onWaiting: (waitedMs) => statuses.speedUp(waitedMs),
    onStatus(link, status) {
      statuses.onStatus(link)
      coverage.check()
      masters.refresh()
      for (const each of [standIn, devNodeOverride, settings]) each.onStatus(link, status)
      times.recordMemberState(link.group, status.kind === 'status' ? status.phase : status.client.state)
      if (status.kind === 'status') {
        if (status.phase === 'ready')
          times.recordApplied(link.member.name, status.head.head.hash, status.headAgeMs ?? 0)
        publicCondition.update(link.address, status.conditions)
      } else pending.linked(link)
      const input = headInputOf(link, status, deps.clock)
      if (input === undefined) head.refresh()
      else head.take(input, feedOf(link.member))
    },
    onMove: (move, { member }) => head.takeMove(move, feedOf(member)),
    onPending: pending.receive,
    onFeedEnd: (nonce, next, { member }) => head.take({ kind: 'feedEnd', nonce, next }, feedOf(member)),
    onLost(link) {
      const { address, group, member } = link
      statuses.speedUp()
      masters.refresh()
      for (const each of [devNodeOverride, settings, pending]) each.lost(link)
      // It may return at the same head with other settings.
      if (member.role === 'replica') routing.responses.clear()
      publicCondition.update(address, [])
      head.take({ kind: 'lost', id: address }, feedOf(member))
      if (!links.all(member.role).some((other) => other.group === group)) times.memberLeft(group)
    },
  })
  scope.spawn('check health', (signal) => services.health.run(signal))
  scope.defer(() => head.close())
}

/** Returns undefined for a master that has just started and has not decided any head yet. */
function headInputOf(link: Link, status: Status, clock: Clock): FeedInput | undefined {
  const { address, group, member } = link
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
    isAheadOfFeed: status.conditions?.includes('feed/truncated'),
    rollbacks: status.kind === 'status' ? status.rollbacks : undefined,
    timeoutMs: statusDueMs(link) - clock.nowMs(),
  }
}

/** Creates admission control, and the counters of requests. */
function createTraffic(options: GatewaySettings, { clock, random, meter }: GatewayDeps, load: NodeLoad) {
  const limits = { inFlightMax: options.requestsInFlightMax, queuedMax: options.requestsQueuedMax }
  return {
    admission: new Admission(limits, clock),
    calls: new CallMetrics(meter, load),
    rate: createRate(clock),
    failures: createRate(clock),
    topics: new UsageSampler(random),
  }
}

function createFilters({ deps, monitoring }: Context, { cluster, routing, services }: Layers): FilterService {
  const { clock, random } = deps
  const { filterCache: known, heads, events, hasOutage, pending, pendingObjects } = services
  const peers = deps.worker?.filters
  const newId = (): string => {
    const id = randomId(random)
    return peers === undefined || ownerOf(id, peers.count) === peers.index ? id : newId()
  }
  const records = createFilterRecords({ links: cluster.links, clock, times: monitoring.times })
  const [settings, request] = [cluster.settings.now, routing.served.read]
  const filters = new Filters({
    settings,
    known,
    heads,
    events,
    hasOutage,
    request,
    pending,
    pendingObjects,
    clock,
    newId,
    name: randomId(random),
    records,
  })
  return peers === undefined ? filters : new SharedFilters(filters, { peers, clock })
}

/** Creates the dispatcher, with the filters and the response cache that it serves from. */
function createDispatch(context: Context, layers: Layers): Dispatcher {
  const { options } = context
  const { clock, methodLists } = context.deps
  const { head, group, links, masters, settings } = layers.cluster
  const { served, local, responses } = layers.routing
  const { transactions, devNodeOverride, health } = layers.services
  const filters = createFilters(context, layers)
  const syncStatus = () => health.syncStatus()
  const dispatcherOf = (
    { sources, openHold }: typeof served,
    cache?: ResponseCache,
    nodeHead?: NodeHead,
  ): Dispatcher =>
    createDispatcher({
      sources,
      openHold,
      cache,
      nodeHead,
      filters,
      transactions,
      devNodeOverride,
      links,
      preferNode: () => methodLists?.().preferNode ?? NO_METHODS,
      syncStatus,
      options,
      clock,
    })
  const leased = dispatcherOf(
    served,
    new ResponseCache(responses, { router: served.router, head }),
    new NodeHead({ masters, head, clock }),
  )
  if (group === undefined) return leased
  return withFinalizedReads({
    head,
    finalized() {
      const [leased, own] = [group.lastKnown()?.finalized, head.local.served()?.finalized]
      // A dev node can change or revert any block, and replicas may be behind a node head.
      return devNodeOverride.isActive()
        ? undefined
        : own && leased && own.number < leased.number
          ? own
          : leased
    },
    batchCallsMax: () => settings.now().batchRequestLimit,
    leased,
    local: dispatcherOf(local),
    clock,
  })
}

/** Creates the handlers for the HTTP and WebSocket servers. */
function createHandlers(
  context: Context,
  layers: Layers,
  status: Gateway['status'],
): Pick<Gateway, 'handle' | 'sockets' | 'gate' | 'onBroken' | 'resizeSlots'> {
  const { options } = context
  const { clock, random, log, meter, tracer, worker } = context.deps
  const { metrics, eventMetrics, publicCondition, shutdown, isShort } = context.monitoring
  const { group, masters, coverage, settings } = layers.cluster
  const { forwarder: forward, responses, served } = layers.routing
  const { pins, health, events, pending, pendingObjects } = layers.services
  const { traffic } = layers
  const dispatcher = createDispatch(context, layers)
  const gate = createGate(options, {
    countRetry: metrics.countRetry,
    isShort,
    clock,
    onWait(reason) {
      metrics.requestsDelayed.add(1, { reason })
      if (reason === 'memory') responses.clear()
    },
  })
  const rewrite = options.lenientParams ? canonicalBody : undefined
  const rpcHandler = createRpcHandler(options, {
    ...traffic,
    status,
    refreshStatus: worker?.refreshTotals,
    rewrite,
    settings: settings.now,
    pins,
    health,
    shutdown,
    condition: publicCondition.now,
    dispatcher,
    clientOf: gate.clientOf,
    clock,
    metrics,
    meter,
    tracer,
  })
  const isCurrent = async (signal: AbortSignal): Promise<boolean> =>
    (await served.router.head(0, { signal }, clock.nowMs() + options.requestTimeMaxMs)) !== undefined
  return {
    handle: logErrors(rpcHandler.http, log),
    sockets: {
      isCurrent: group && isCurrent,
      handle: rpcHandler.socket,
      settings: settings.now,
      rewrite,
      pending: createPendingEvents({ pending, objects: pendingObjects, clock, metrics }),
      clientSubscriptions: createClientSubscriptions({
        masters,
        forward,
        coverage,
        clock,
        forwardLists: options,
      }),
      denialOf: (call, ofKey) => denialOf(call, [options, ofKey]),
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

function statusOf({ options: { id }, deps, monitoring }: Context, layers: Layers): GatewayStatus {
  const { clock } = deps
  const { times, conditions, isShort } = monitoring
  const { head, group, links } = layers.cluster
  const { health, transactions, selfCheck } = layers.services
  const { rate, admission, failures, calls } = layers.traffic
  const feed = group?.served()?.feed
  return describeGateway({
    id,
    ...health.describe(),
    links: feed === undefined ? links : links.within(feed),
    group: group?.status(),
    served: head.served(),
    syncing: health.syncStatus(),
    times,
    holders: head.holders(),
    conditions: [...(isShort() ? ['memory/low'] : []), ...conditions.all()],
    traffic: {
      requests: rate.total(),
      inFlight: admission.inFlight(),
      requestsPerSecond: rate.perSecond(),
      failedInLastMinute: failures.inLastMinute(),
      recent: { requests: rate.recently(), failed: failures.recently() },
      failingMethods: calls.failingMethods(clock.nowMs()),
      readsInLastMinute: calls.recentReads(clock.nowMs()),
      pendingTransactions: transactions.waitingCount(),
      ...(selfCheck && { selfCheck: selfCheck.report() }),
    },
  })
}
