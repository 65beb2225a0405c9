/**
 * Routes a single read call that a replica has not served. A request's *body*, which is a single call or a
 * batch, first goes to one replica. A call arrives here if there was no replica, or if that one has *passed
 * it on*, which means that it has returned the call with a reason, such as missing state. The call keeps its
 * body's head.
 *
 * The planner (routing/plan.ts) decides when the call goes to which server, or *source*. This file lists the
 * sources, which are the replicas that store more, the nodes and the upstreams, and turns the planner's
 * outcome into a response.
 *
 * A call is *checked* once a replica has validated it and looked up its blocks. Until then, replicas that are
 * unavailable still count among its sources, and a node serves it only through stand-in.ts, which makes those
 * checks itself.
 *
 * A *lookup* is a call that finds a transaction or its receipt by hash. A source has *left* a head if that
 * block is no longer on its chain, as after a reorg. The replicas' state is *suspect* while the masters
 * disagree about it.
 */
import { covers, type NeededPart } from '#ethereum/chain/part.ts'
import type { HeadView } from '#gateway/head/head.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import type { Holder } from '#gateway/routing/balancer.ts'
import type { Coverage } from '#gateway/routing/coverage.ts'
import type { GatewayEnforced } from '#gateway/routing/endpoint-settings.ts'
import type { FeedHead } from '#gateway/routing/members.ts'
import type { Source } from '#gateway/routing/plan.ts'
import type { ReplicaSources } from '#gateway/routing/replica-sources.ts'
import { partToCheck, requirementsOf } from '#gateway/routing/requirements.ts'
import {
  answerOf,
  type CallLimits,
  type End,
  type HoldBudget,
  type Reply,
  type RouteLoop,
  type Sent,
  type Server,
} from '#gateway/routing/route-loop.ts'
import type { Routed, Router } from '#gateway/routing/router.ts'
import { firstBlockOf, mayHaveMore, oldestLogsAmong, storesMore } from '#gateway/routing/stored-data.ts'
import type { MemoryGuard } from '#base/io/memory-guard.ts'
import type { Link } from '#cluster/link/client.ts'
import type { ClientStatus } from '#cluster/link/codec/master-status.ts'
import { isMissingData } from '#ethereum/rpc/dialect/client-errors.ts'
import { PRUNED_HISTORY, TIMED_OUT } from '#ethereum/rpc/server/errors.ts'
import {
  FORWARD_REASONS,
  type ForwardReason,
  isForLackOfEvidence,
  isForLackOfRules,
} from '#ethereum/rpc/methods/forward-reasons.ts'
import { hasTrait, methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { needOf, partReadBy } from '#ethereum/rpc/methods/need.ts'
import { type ForwardItem, type ResponseItem, textOf } from '#ethereum/rpc/server/response.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { bodyOf } from '#ethereum/rpc/server/response-texts.ts'
import { blockKeyOf } from './block-key.ts'
import { type Call, inTraceFormat, ownCall } from '#gateway/calls/calls.ts'
import { bestReport, type Forwarder, type ForwardOptions } from './forward.ts'
import { withinLogLimits } from './log-limits.ts'
import {
  type Ask,
  type ClientResponse,
  type ForwardRequest,
  type ForwardResponse,
  gatewayError,
  gatewayResult,
  isForwarded,
  TOO_LARGE,
} from './master-request.ts'
import type { MasterSelector } from './master-selector.ts'
import { feeResponse, limitError, withEstimatedGas, withinSettings } from './node-settings.ts'
import { needAt, pin, reportHeadFrom, toCheck } from './pin.ts'
import { OUT_OF_MEMORY, type ResponseBudget } from './response-budget.ts'
import { checkCall, checkLimits, type StandIn, withoutResponse } from './stand-in.ts'
import { atServedHead, type SearchedRange } from './transaction-lookup.ts'
import type { ForwardLists } from '#ethereum/rpc/pass-through/table.ts'
import { allowsUnbounded } from '#gateway/calls/policy.ts'
import { headId, isNodeHead } from '#ethereum/chain/block/decided-head.ts'
import type { EarlierHead } from './earlier-head.ts'

/**
 * The forward reasons for which a replica's own error is the true cause at a gateway too, and so more useful than a
 * node's "method not found". For any other reason, that error only sends a direct caller to a node or a gateway.
 */
const EXPLAINED_BY_REPLICA: readonly (ForwardReason | undefined)[] = [
  'old_state',
  'missing_state',
  'unknown_block',
  'low_memory',
  'batch_size',
  'node_lost',
]
/**
 * A placeholder for the nodes and upstreams. It answers at once with no value, which ends the planner's run
 * at the point where the call would leave the replicas.
 */
const LATER_TIERS: Server<never> = {
  id: 'later tiers',
  tier: 'node',
  state: 'ready',
  sinceMs: 0,
  send: async () => ({ kind: 'answer' }),
}

/** A replica's response object, or the response of a node, an upstream or the gateway. */
export type Served = ResponseItem | ForwardResponse

export interface CallRouteDeps {
  readonly head: Pick<HeadView, 'served' | 'watch'>
  readonly router: Router
  readonly loop: RouteLoop
  readonly forwarder: Forwarder
  readonly standIn: StandIn
  /**
   * Lets replicas serve calls while the served head comes from a node. Undefined for reads at the replicas'
   * own head.
   */
  readonly earlier?: EarlierHead | undefined
  readonly masters: Pick<MasterSelector, 'alive' | 'current' | 'expectedClients'>
  readonly coverage: Coverage
  readonly settings: () => GatewayEnforced
  readonly options: ForwardLists & { readonly requestTimeMaxMs: number }
  readonly isLowOnMemory: MemoryGuard['isLowOnMemory']
  readonly metrics: GatewayMetrics
}

export interface CallContext {
  /** The result of routing the call's body: a replica's response, or the lack of a replica. */
  readonly routed: Routed
  /** The part of the replica's response with which it has passed this call on. */
  readonly item?: ForwardItem | undefined
  readonly limits: CallLimits
  /** Limits the total size of the body's responses. */
  readonly budget: ResponseBudget
  /** Limits how long the body waits for the served head to follow the nodes. */
  readonly hold?: HoldBudget | undefined
  /**
   * Set if the response is sent to the caller on its own, not in a batch, so that a replica's response may be
   * streamed.
   */
  readonly mayStream?: boolean
  /**
   * Set if the gateway does not read the response. One that is too large to buffer may then be streamed, even
   * in a batch.
   */
  readonly isPassedOn?: boolean
  /** Set if the node is a dev node such as anvil, which may have reverted to a block before the head. */
  readonly mayRevert?: boolean
  /** Set if the self-check has found that replicas answer such a call differently, so that none may serve it. */
  readonly differs?: boolean | undefined
  /** Set for the gateway's own reads, which may ask for blocks that a reorg has removed. */
  readonly isInternal?: true
  /** Set if the operator wants receipts as soon as a node has them, even from a block after the head. */
  readonly preconfirmations?: boolean | undefined
}

/** A replica's report that it lacks what the call reads. */
type Lack = ForwardItem & Pick<ResponseItem, 'usedClient'> & { readonly from: Link }

/** What a call reads: its method, the part of the chain, and its blocks. */
type Read = Parameters<typeof mayHaveMore>[2]

/** The routing state of one call. Call `fromReplicas` first, and then `fromAnySource` if that returns undefined. */
export class CallRoute {
  #call: Call
  readonly head: FeedHead
  /**
   * The most useful report of a replica that has checked the call and passed it on. Undefined while the call
   * is unchecked.
   */
  lack: Lack | undefined
  /**
   * Set if the call has failed, or has an inexact response, because its sources are no longer on the chain of
   * `head`.
   */
  isStale = false
  /** Why the call needed a node or an upstream, if it did. */
  forwardedFor: ForwardReason | undefined

  readonly #context: CallContext
  readonly #deps: CallRouteDeps
  readonly #replicas: ReplicaSources
  readonly #part: NeededPart

  /** The reports of all replicas that lack what the call reads. */
  readonly #lacking: Lack[] = []
  #attempts: Sent<Served>[] = []
  /** Set if the call reads state, and the replicas' state may be wrong. */
  readonly #isSuspect: boolean
  /** Set once it is known that no replica, not even an unavailable one, can do better than a node. */
  #isBeyondReplicas: boolean
  /** Set if a node that refuses the call may have its block, which is unknown to the replicas. */
  #mayNodeHaveBlock = false
  /** Set if the response is too large for a replica's batch, so that the call must be sent on its own. */
  #needsOwnRequest = false
  /** A replica's response that `rerouteTogether` or `#fromEarlierHead` has already obtained. */
  #earlyResponse: Served | undefined

  constructor(call: Call, context: CallContext, deps: CallRouteDeps) {
    const { routed, item } = context
    this.#call = call
    this.head = routed.head
    this.#context = context
    this.#deps = deps

    this.#part = partReadBy(call.method, call.params)
    this.#isSuspect = deps.router.isSuspect(this.head, requirementsOf(call.method))
    this.#replicas = deps.router.replicasFor(
      { ...requirementsOf(call.method), suitsOnDemand: false },
      routed.kind === 'standIn' ? routed.silences : [],
    )

    this.#isBeyondReplicas = context.differs === true

    if (routed.kind === 'standIn') this.#attempts = [...routed.failures]
    else if (item?.reason === 'batch_size') this.#needsOwnRequest = true
    else if (item !== undefined) this.#noteLack({ ...item, from: routed.from })
  }

  /**
   * Makes the first attempt for several calls of a batch together, with one request to each replica that may
   * store more.
   */
  static async rerouteTogether(routes: readonly CallRoute[]): Promise<void> {
    // Group the calls by replica. A call joins the first group whose replica is among its sources.
    const groups: { readonly holder: Holder; readonly routes: [CallRoute, ...CallRoute[]] }[] = []
    for (const route of routes) {
      if (route.#needsOwnRequest) continue

      const sources = route.#replicaSources()
      const group = groups.find(({ holder }) => sources.some(({ id }) => id === holder.link))
      if (group !== undefined) {
        group.routes.push(route)
        continue
      }

      const holder = route.#replicas.choose(sources)?.holder
      if (holder !== undefined) groups.push({ holder, routes: [route] })
    }

    for (const { holder, routes: grouped } of groups) {
      const [first] = grouped
      const replies = await first.#sendToReplica(grouped, holder, first.#context.limits)

      // Keep only the answers. The planner later retries a call whose attempt has failed.
      for (const [i, route] of grouped.entries()) {
        if (replies[i]?.kind === 'answer') route.#earlyResponse = replies[i].value
      }
    }
  }

  /**
   * The blocks in which a replica has looked for what the call names, such as a transaction: from that
   * replica's oldest block (`chainFrom`) up to the head. The range is empty if no replica has checked the
   * call.
   */
  get searched(): SearchedRange {
    return {
      head: this.head,
      chainFrom: this.lack ? firstBlockOf(this.lack.from, this.lack.prunedBelow) : this.head.head.number + 1,
    }
  }

  /**
   * True if a node has become unreachable during an expensive call of the same body, which may have crashed
   * it.
   */
  get hasLostNode(): boolean {
    return this.#context.budget.hasLostNode
  }

  /** True if a replica asked a node for state before it passed the call on. */
  get hasCausedFetch(): boolean {
    return this.#lacking.some(({ usedClient }) => usedClient)
  }

  /**
   * The request that a node or an upstream gets for the call. Its `held` is set if it names a served block by
   * hash.
   */
  get pinned(): ForwardRequest {
    return pin(this.call, this.searched, this.lack?.blocks ?? [])
  }

  /** The response of the replica that has checked the call, for use if no other source serves it. */
  get fallback(): ForwardResponse | undefined {
    if (this.lack === undefined) return undefined
    const { result = null, error } = JSON.parse(this.lack.otherwise) as ClientResponse
    return error === undefined ? gatewayResult(result) : gatewayError(error)
  }

  /**
   * Returns true if a replica that may have the looked-up transaction has not responded. If none has checked
   * the call, that is assumed whenever the nodes may have pruned their transaction index for blocks that
   * replicas have.
   */
  hasUnansweredReplica(): boolean {
    return this.lack === undefined ? this.#deps.standIn.mayLack('tx') : this.#replicaSources().length > 0
  }

  /** Returns true if the nodes have refused the call or pruned its block, and a replica only waits for their confirmation. */
  lacksOnlyEvidence(served: Served): boolean {
    if (!isForLackOfEvidence(this.lack?.reason) || !isForwarded(served) || !served.isRetryable) return false
    return this.#unboundedRefusal() !== undefined || isMissingData(bestReport(this.#attempts)?.errorKind)
  }

  /** Returns the oldest block whose logs a replica near the head has. */
  oldestLogs(): number {
    // A replica is near if it can serve the head now (`holder`), or lags so little that calls wait for it, in
    // which case its `sinceMs` is finite.
    const near = this.#replicas
      .list(this.head, 'index')
      .filter((one) => one.holder || (one.state === 'behind' && one.sinceMs > -Infinity))
    return oldestLogsAmong(
      this.#lacking,
      near.map(({ id }) => id),
    )
  }

  /**
   * Creates a route for a further call, with the same head and the same budgets.
   *
   * @param untilMs an earlier deadline than the request's
   */
  beside(call: Call, untilMs = this.#context.limits.untilMs): CallRoute {
    const { routed, limits, budget, hold } = this.#context
    return new CallRoute(call, { routed, limits: { ...limits, untilMs }, budget, hold }, this.#deps)
  }

  /**
   * Serves a further call whose result will be appended to `first`, the result that this route has got. Together they
   * count as one response, which may be streamed if this route's may.
   *
   * @param read serves the call on its route
   */
  readRest(call: Call, first: ForwardResponse, read: (route: CallRoute) => Promise<Served>): Promise<Served> {
    const { routed, limits, hold, isPassedOn = false } = this.#context
    return this.#context.budget.forRest(first.streamed ? Infinity : first.json.length, async (budget) => {
      const rest = new CallRoute(call, { routed, limits, budget, hold, isPassedOn }, this.#deps)
      const served = await read(rest)

      // If a source has left the chain of the request's head, that concerns the whole response.
      this.isStale ||= rest.isStale
      return served
    })
  }

  /**
   * The call, with its parameters read in the cluster's variant of the trace_* API. That variant is looked up
   * each time, because it may become known while the call waits.
   */
  get call(): Call {
    const { traceFormat, dialect } = this.#deps.settings()
    this.#call = inTraceFormat(this.#call, traceFormat, dialect)
    return this.#call
  }

  /**
   * Tries the replicas. Returns a replica's response or an error, or undefined if the call is valid and
   * should go on to the nodes.
   */
  async fromReplicas(): Promise<Served | undefined> {
    if (this.#isSuspect && methodOf(this.call.method)?.forwarded === false)
      return gatewayError(retryError('suspect_state'))

    if (isNodeHead(this.head) && this.lack === undefined && !this.#context.differs)
      this.#earlyResponse ??= await this.#fromEarlierHead()
    if (this.#earlyResponse !== undefined) return this.#earlyResponse

    // Run the planner up to the point at which it would turn to the nodes. It then ends with an empty answer.
    if (this.#replicaSources().length > 0) {
      const end = await this.#run(() => [LATER_TIERS])
      if (end.kind !== 'respond') return this.#conclude(end)

      const answer = answerOf(end)
      if (answer !== undefined) return answer
    }

    // No replica has answered, so make the checks that must precede forwarding. A call that a replica has
    // validated needs only those of the limits.
    const check = this.lack === undefined ? checkCall : checkLimits
    return check(this.call, this.head, this.#deps.settings())
  }

  /**
   * Serves the call from any source: a replica, a node or an upstream. Call it after `fromReplicas`.
   *
   * @param options.params the parameters that a node or an upstream gets instead of the call's own. A replica
   * still gets the original call.
   */
  async fromAnySource({
    params = this.call.params,
    search,
  }: ForwardOptions & { params?: unknown } = {}): Promise<Served> {
    const { forwarder, settings } = this.#deps
    const { method } = this.call
    const call = { ...this.call, params }
    const pinned = pin(call, this.searched, this.lack?.blocks ?? [])
    const isOptional = this.#isOptional()

    // A node may also serve a `constant` method, such as `net_version`, because its result never changes.
    const mayForward = methodOf(method)?.forwarded === true || hasTrait(method, 'constant')

    const send = (ask: Ask, limits: CallLimits) => this.#attemptAt(ask, call, limits)
    const request = { ...pinned, isOptional, search, callerKey: this.#context.limits.caller.callerKey }
    const others = () => (mayForward ? forwarder.sourcesFor<Served>(request, this.#attempts, send) : [])

    const reason = this.#context.differs ? 'differs' : this.#reason()
    const served = this.#conclude(await this.#run(others, forwarder.searchMs({ search })))
    if (!isForwarded(served)) return served

    // Count the call as forwarded if it was sent to a node or an upstream, or could not do without one.
    const hasTriedOtherTier = this.#attempts.some(({ source }) => source.tier !== 'replica')
    if (hasTriedOtherTier || (mayForward && !isOptional)) this.forwardedFor = reason

    // For these two reasons, a replica passes on a transaction that it has found but cannot encode. Normally,
    // if a node finds a transaction in a block that a replica has searched, that node is on another branch,
    // and `atServedHead` rewrites the result as pending. Prevent that here by making the searched range
    // empty. Do the same beside a dev node, whose hash of an impersonated transaction replicas cannot derive.
    const isFound = this.lack?.reason === 'client_only' || this.lack?.reason === 'no_rules'
    const searched = { ...this.searched, preconfirmations: this.#context.preconfirmations }
    if (isFound || this.#context.mayRevert) searched.chainFrom = Infinity
    return atServedHead(method, withinLogLimits(pinned, served, settings().logsMax), searched)
  }

  /**
   * Serves the call at a node, in place of the replicas (`--prefer-node`). Returns undefined if no node has served it,
   * for example because it has pruned the data, or must not get such work. The route cannot be used afterwards.
   */
  async fromNodes(): Promise<ForwardResponse | undefined> {
    const { call, head } = this
    const { forwarder, settings } = this.#deps
    if (checkCall(call, head, settings()) !== undefined) return undefined

    const { pinned } = this
    this.#isBeyondReplicas = true
    this.forwardedFor = 'preferred'

    const send = (ask: Ask, limits: CallLimits) => this.#attemptAt(ask, call, limits)
    const sources = () => forwarder.sourcesFor<Served>({ ...pinned, isOptional: true }, this.#attempts, send)
    const served = answerOf(await this.#run(() => sources().filter(({ tier }) => tier === 'node')))

    // Reject a response that the gateway has made itself (`isOwn`), and one that shows a limit of the node.
    const isFromNode = served !== undefined && isForwarded(served) && !served.isOwn
    if (!isFromNode) return undefined
    if (served.errorKind === 'tooLarge' || served.errorKind === 'timeout') return undefined

    const searched = { ...this.searched, preconfirmations: this.#context.preconfirmations }
    return atServedHead(call.method, withinLogLimits(pinned, served, settings().logsMax), searched)
  }

  /**
   * Tries to serve the call from a replica while the served head is a node head, and the replicas are behind
   * it.
   */
  async #fromEarlierHead(): Promise<Served | undefined> {
    const { limits, budget, mayStream } = this.#context
    if (budget.isSpent()) return undefined

    const { item, free, hasSearched } = (await this.#deps.earlier?.read(this.call, this.head, limits)) ?? {}
    if (item !== undefined) {
      if (mayStream) return item
      return (await budget.collect(textOf(item), this.#context).finally(free)).value
    }

    // Leave a lookup to the nodes if the replicas have searched in vain. The remaining blocks are recent, so
    // any node has them.
    this.#isBeyondReplicas ||= hasSearched === true && hasTrait(this.call.method, 'lookup')
    return undefined
  }

  /** Runs the planner over the replicas and the `others`. Of an earlier run, only the attempts at replicas are kept. */
  #run(others: () => readonly Server<Served>[], searchMs?: number): Promise<End<Served>> {
    const { limits, hold } = this.#context
    this.#attempts = this.#attempts.filter(({ source }) => source.tier === 'replica')

    return this.#deps.loop.run<Served>({
      limits,
      hold,
      searchMs,
      head: this.#deps.head,
      attempts: this.#attempts,
      view: () => ({ sources: [...this.#replicaSources(), ...others()], stalled: this.#replicas.stalled() }),
      choose: (due) => this.#replicas.choose(due),
      discard: cancelStreamOf,
    })
  }

  /**
   * Lists the replicas that may still serve the call, including unavailable ones that are worth waiting for.
   * Any replica may serve an unchecked call. Once one has passed the call on, only those count that may have
   * more of what it reads.
   */
  #replicaSources(): (Server<Served> & { readonly holder?: Holder | undefined })[] {
    const { call, head, lack } = this
    if (this.#isBeyondReplicas || this.#isSuspect) return []
    // Try no other replica for a block without trusted rules. All replicas learn from the masters which calls
    // they may run at such a block, so each would pass this one on.
    if (isForLackOfRules(lack?.reason)) return []
    // Try no other replica after a node was lost, because its state fetch could bring down the next node too.
    if (lack !== undefined && this.hasLostNode) return []

    const part = lack === undefined ? partToCheck(call) : this.#part
    const read = { method: call.method, part, need: needAt(call, head, lack?.blocks ?? []) }
    const connected = this.#connectedReplicas(read)
    if (lack === undefined) return [...connected, ...this.#replicas.absent(part)]

    // Do not wait for a disconnected replica to find a hash, if the nodes' history is long enough to find it.
    const { named } = read.need
    if (named && !this.#deps.standIn.mayLack(named.by === 'transaction' ? 'tx' : 'blocks')) return connected

    const lost = this.#replicas.lost(part).filter(({ id }) => this.#isWorthWaitingFor(id, lack, read))
    return [...connected, ...lost]
  }

  /** Returns true if a disconnected replica may serve a call that other replicas have passed on. */
  #isWorthWaitingFor(replica: Link, lack: Lack, read: Read): boolean {
    // An on-demand replica may be gone for good, and adds nothing to a replica that keeps its data. So wait for
    // one only if all that have passed the call on are on-demand too.
    if (replica.member.isOnDemand && !this.#lacking.every(({ from }) => from.member.isOnDemand)) return false

    // Any replica may have kept a block that a reorg has removed. For other data, it must store more.
    const mayReadRemovedBlock = lack.reason === 'unknown_block' && hasTrait(read.method, 'revertsReorgs')
    if (!mayReadRemovedBlock && !storesMore(replica, lack)) return false

    return this.#lacking.every((report) => mayHaveMore(replica, report, read))
  }

  /** Lists the connected replicas that may have more of what the call reads than those that have passed it on. */
  #connectedReplicas(read: Read): Server<Served>[] {
    const { head, lack } = this
    return this.#replicas.list(head, read.part, lack?.reason).flatMap((source): Server<Served> | [] => {
      if (!this.#lacking.every((report) => mayHaveMore(source.id, report, read))) return []

      // A replica has a `holder` if it can serve the head now. Any other can only be waited for.
      const { holder } = source
      if (holder !== undefined)
        return {
          ...source,
          send: async (limits) => (await this.#sendToReplica([this], holder, limits))[0] as Reply<Served>,
        }

      // Do not wait for a silent replica that has older data only because it has stopped. It will prune that
      // data when it resumes. The planner waits for a limited time from `sinceMs`, so -Infinity ends the
      // wait.
      const willPrune = source.state === 'silent' && lack !== undefined && !storesMore(source.id, lack)
      return willPrune ? { ...source, state: 'behind', sinceMs: -Infinity } : source
    })
  }

  /** Sends the calls of several routes to one replica in one request, and returns the outcome of each. */
  async #sendToReplica(
    routes: readonly CallRoute[],
    holder: Holder,
    limits: CallLimits,
  ): Promise<Reply<Served>[]> {
    const { budget, mayStream, isPassedOn } = this.#context
    if (budget.isSpent()) return routes.map(() => ({ kind: 'answer', value: TOO_LARGE }))

    if (this.#lacking.length > 0) {
      this.#deps.metrics.reroutedRequests.add(1)
      limits.caller.explain?.('referred calls that need more than that replica has')
    }

    const body = bodyOf(
      routes.map(({ call }) => call),
      routes.length > 1,
    )
    const { value, ...failure } = await this.#replicas.send(
      body,
      { holder, head: this.head, how: 'unhedged' },
      limits,
    )
    if (value === undefined) return routes.map(() => failure)

    const { items, free } = value.response
    const replies = routes.map(async (route, i): Promise<Reply<Served>> => {
      const item = items.length === routes.length ? items[i] : undefined
      if (item === undefined || item.kind === 'silent') return { kind: 'refused' }

      // The call needs another head if the replica has left this one, or if it waits for a later block.
      if (item.kind === 'retry') {
        const needsOtherHead = item.cause === 'left' || item.block !== undefined
        return needsOtherHead ? { kind: 'left', left: headId(this.head) } : { kind: 'refused' }
      }

      // The replica has served the call. Stream a response that was too large for a batch, if the gateway need
      // not read it. Buffer any other within the budget, unless it goes to the caller on its own.
      if (item.kind === 'streamed' && route.#needsOwnRequest && isPassedOn)
        return { kind: 'answer', value: budget.admit(item.stream) ? item : TOO_LARGE }
      if (item.kind !== 'forward')
        return mayStream ? { kind: 'answer', value: item } : budget.collect(textOf(item), this.#context)

      // Record that this replica has passed the call on too.
      if (item.reason === 'batch_size') route.#needsOwnRequest = true
      else route.#noteLack({ ...item, from: holder.link })
      return { kind: 'lacks' }
    })
    return Promise.all(replies).finally(mayStream ? undefined : free)
  }

  /** Records a replica's report that it lacks what the call reads, and keeps the most useful report in `lack`. */
  #noteLack(lack: Lack): void {
    this.#lacking.push(lack)
    if (lack.reason !== undefined && isForLackOfRules(lack.reason))
      this.#context.limits.caller.explain?.(`${lack.reason}: ${FORWARD_REASONS[lack.reason]}`)
    if (lack.reason === 'node_lost') this.#context.budget.hasLostNode = true

    // Keep the report only if its replica stores the part of the chain that is needed to check the call.
    // Prefer an earlier `missing_state` to `old_state`, because a replica that lacks only some keys can still
    // fetch them.
    const hasCheckedCall = covers(lack.from.member.holds ?? 'all', partToCheck(this.call))
    const isLessUseful = this.lack?.reason === 'missing_state' && lack.reason === 'old_state'
    if (hasCheckedCall && !isLessUseful) this.lack = lack
  }

  /**
   * Serves the call at one node or upstream, with the gas cap, timeouts and fees that a replica would apply.
   * That may take *preparatory* calls first, such as one for the node's suggested tip.
   *
   * @param ask sends one call to that server
   */
  async #attemptAt(ask: Ask, call: Call, limits: CallLimits): Promise<Reply<ForwardResponse>> {
    const { head, lack } = this
    const { standIn, options } = this.#deps
    const settings = { ...this.#deps.settings(), requestTimeMaxMs: options.requestTimeMaxMs }
    const { budget, mayRevert, isPassedOn } = this.#context

    // Build `send`, which applies the body's budget and, for an unchecked call, tracks whether the node has
    // the head. `isCacheable` lets the gateway cache the response until the head moves. `isTrusted` says that
    // the operator allows this caller work whose time or output cannot be limited.
    const isCacheable = isForLackOfRules(lack?.reason) && !mayRevert
    const isTrusted = allowsUnbounded([options, this.#context.limits.caller.forwardLists ?? {}]) || undefined
    const direct = (request: ForwardRequest) =>
      budget.within(ask)({ ...request, isCacheable, isTrusted, traceFormat: call.traceFormat }, limits)
    const send = lack === undefined ? standIn.watch(head, direct) : direct

    // Build `request` for preparatory calls. Their replies are kept, because the last one explains a failure.
    const replies: Reply<ForwardResponse>[] = []
    const request = async (method: string, params: unknown) => {
      replies.push(await send({ method, params, head, at: toCheck(head.head) }))
      return replies.at(-1)?.value
    }
    const failure = () => withoutResponse(replies.at(-1) ?? { kind: 'lacks' })
    const context = { head, settings, request, readHeader: () => this.#readHeader() }

    const needsOwnResult = this.forwardedFor === 'preferred' || this.#context.differs
    if (hasTrait(call.method, 'fee') && !needsOwnResult) {
      // Derive the fee from calls that can be pinned, because the fee methods have no block parameter.
      const fee = await feeResponse(call.method, context)
      if (fee !== undefined) return { kind: 'answer', value: withOriginOf(replies, fee) }

      // Go on to send the fee method itself only if a replica has checked the call, and the server merely lacks
      // the data from which the fee is derived.
      const maySendAsItIs = lack !== undefined && failure().kind === 'lacks'
      if (!maySendAsItIs) return failure()
    }

    // Apply the replicas' gas cap and fees. Each step returns undefined if a preparatory call has failed, and
    // `withEstimatedGas` returns a response instead of a call if the server has rejected the estimate.
    const withGas = await withEstimatedGas(call, context)
    if (withGas === undefined) return failure()
    if ('kind' in withGas) return replies.at(-1) as Reply<ForwardResponse>

    const limited = await withinSettings(withGas, context)
    if (limited === undefined) return failure()

    // Stream only a result that the gateway does not read. It reads those of lookups, simulations and
    // preparatory calls.
    const mayStream = isPassedOn && !hasTrait(call.method, 'lookup') && call.method !== 'eth_simulateV1'
    const reply = await this.#sendPinned(limited, (one) =>
      send({ ...one, mayStream: mayStream && one.method === call.method }),
    )
    if (reply.value?.errorKind === 'unbounded') await this.#lookUpBlock(request)

    const error = limitError({ given: call, sent: limited }, reply.value, settings)
    return error === undefined ? reply : { kind: 'answer', value: error }
  }

  /**
   * Asks a node that has refused the call whether it has the block that the replicas lack. Their "not found"
   * would be wrong for a side block that only the node has.
   */
  async #lookUpBlock(
    request: (method: string, params: unknown) => Promise<ForwardResponse | undefined>,
  ): Promise<void> {
    if (this.lack?.reason !== 'unknown_block') return
    const { named } = needOf(this.call)
    if (named?.by !== 'block') return

    const found = await request('eth_getBlockByHash', [named.hash, false])
    if (found?.json !== 'null') this.#mayNodeHaveBlock = true
  }

  /** Pins a call to the served chain and sends it. An unchecked call goes through the stand-in's checks. */
  async #sendPinned(limited: Call, send: (request: ForwardRequest) => ReturnType<Ask>): ReturnType<Ask> {
    const { head, lack } = this
    if (lack === undefined) {
      // The gateway's own reads name blocks that were once served, so `serveAgain` sends them without first
      // checking that those are on the head's chain.
      const serve = this.#context.isInternal && isNodeHead(head) ? 'serveAgain' : 'serve'
      const reply = await this.#deps.standIn[serve](limited, head, send)

      // With `--prefer-node`, do not trust "not found", because a replica may have a block that the node has deleted.
      if (reply.isDenial && this.forwardedFor === 'preferred') return { kind: 'lacks' }

      const hasNodeResponded = reply.value !== undefined && reply.value.isOwn !== true
      if (reply.isBeyondReplicas && hasNodeResponded) this.#isBeyondReplicas = true
      return reply
    }

    const pinned = pin(limited, this.searched, lack.blocks)

    // `held` is set if the pinned call names a served block by its hash, which a dev node may have reverted.
    const mayBeReverted = this.#context.mayRevert && pinned.held && methodOf(limited.method)?.data === 'state'
    if (mayBeReverted) return this.#atDevNode(limited, pinned, send)

    // With `call_trace`, a replica has run the call and found that its trace is small, so the master may
    // accept it. Say so only if the call is pinned by hash, because on another block's state the trace could
    // be larger.
    const hasRun = lack.reason === 'call_trace' && pinned.held === true
    return send({ ...pinned, blockKey: this.#blockKeyOf(pinned, lack), ...(hasRun && { hasRun }) })
  }

  /** Returns the key under which the response may be cached across heads (block-key.ts), or undefined if it may not. */
  #blockKeyOf(pinned: ForwardRequest, { blocks }: Lack): string | undefined {
    const { masters, settings } = this.#deps
    // Do not cache while the state is suspect, because the node's may be the wrong one, or with a dev node,
    // which can change a block's state.
    if (this.#isSuspect || masters.alive().some(({ member }) => member.isDevNode)) return undefined
    return blockKeyOf(pinned, { head: this.head, known: blocks, callGasMax: settings().callGasMax })
  }

  /** Reads the header of the head from a replica. Returns undefined if no replica is available. */
  async #readHeader(): Promise<unknown> {
    const served =
      this.lack && (await this.beside(ownCall('eth_getHeaderByHash', [this.head.head.hash])).fromReplicas())
    return served?.kind === 'responded' ? JSON.parse(served.json).result : undefined
  }

  /** Sends a pinned call to a dev node. If that has reverted to an earlier block, sends the call again unpinned. */
  async #atDevNode(
    { method, params }: Call,
    pinned: ForwardRequest,
    send: (request: ForwardRequest) => ReturnType<Ask>,
  ) {
    // Empty `leftIf`, so that an error about a missing block is returned here, and not taken for a reorg.
    const reply = await send({ ...pinned, leftIf: [] })
    if (!isMissingData(reply.value?.errorKind)) return reply

    return send({
      method,
      params,
      reportHeadFrom: reportHeadFrom(method, needOf({ method, params }), this.searched),
    })
  }

  /**
   * Returns true if the replica's own response is acceptable when no node responds. That is so if the
   * response is a result, or says that a block is unknown, unless a node may have it. It is never so for a lookup,
   * because a replica searches only its own blocks.
   */
  #isOptional(): boolean {
    const isUnknown = this.lack?.reason === 'unknown_block' && !this.#mayNodeHaveBlock
    const isAbsent = isUnknown || this.fallback?.kind === 'result'
    return isAbsent && !hasTrait(this.call.method, 'lookup')
  }

  /** Returns why the call is forwarded, for metrics and for `X-Drover-Explain`. */
  #reason(): ForwardReason {
    const reason = this.#isSuspect ? 'suspect_state' : (this.lack?.reason ?? 'stand_in')

    // Blame an unavailable replica if it might have served the call. `stand_in` already says that there is no
    // replica, and no replica can serve a `client_only` call.
    const isDataReason = reason !== 'stand_in' && reason !== 'client_only'
    if (isDataReason && this.hasUnansweredReplica()) return 'replica_down'

    // Count a failed lookup as an unknown transaction. A replica reports `old_block` for it, because it
    // cannot tell the hash of a pending transaction from that of an old one.
    return reason === 'old_block' && hasTrait(this.call.method, 'lookup') ? 'unknown_transaction' : reason
  }

  /**
   * Turns the end of the planner's run into the call's response. An answer is returned as it is. Without one,
   * a specific cause takes precedence over the planner's verdict: low memory, suspect state, or a source's
   * refusal of work that it cannot limit.
   */
  #conclude(end: End<Served>): Served {
    if (end.kind !== 'respond' && this.#attempts.at(-1)?.outcome.value === OUT_OF_MEMORY) return OUT_OF_MEMORY

    const refusal = this.#unboundedRefusal()
    if (this.#awaitsSuspectState(end, refusal)) return gatewayError(retryError('suspect_state'))
    if (refusal !== undefined && end.kind !== 'respond' && !this.#isOptional())
      return this.#temporaryError() ?? refusal

    // `missing` means that no source has the data, and `rebind` that a source has left the head, which has
    // since moved.
    switch (end.kind) {
      case 'respond':
        return answerOf(end) as Served
      case 'missing':
        this.isStale = this.#hasStandInLeft()
        if (this.isStale) return gatewayError(retryError('client_left_block'))
        return { ...(this.#isPruned() ? gatewayError(PRUNED_HISTORY) : this.#missing()), isMissing: true }
      case 'timeout':
        return gatewayError(TIMED_OUT)
      case 'unavailable':
        return this.#unavailable(end.source)
      case 'rebind':
        return this.#unavailable(this.#attempts.findLast(({ outcome }) => outcome.kind === 'left')?.source)
    }
  }

  /**
   * Returns the error with which a source has refused the call because it cannot limit its time or output, if
   * one has. A source refuses only a call whose data it may have, so allowing that call would help.
   */
  #unboundedRefusal(): Served | undefined {
    return this.#attempts
      .map(({ outcome }) => outcome.value)
      .find((value) => value?.kind === 'error' && value.errorKind === 'unbounded')
  }

  /**
   * Returns true if the nodes cannot serve a call that skipped the replicas only because their state is suspect.
   * The caller should then retry, instead of getting the node's error as a final one.
   */
  #awaitsSuspectState({ kind }: End<Served>, refusal: Served | undefined): boolean {
    if (!this.#isSuspect || this.#isBeyondReplicas || kind === 'respond') return false
    const reported = kind === 'missing' ? bestReport(this.#attempts)?.errorKind : undefined
    return refusal !== undefined || reported === 'unsupported' || reported === 'prunedState'
  }

  /**
   * Returns a retryable error for a call that the nodes refuse, if a replica may serve it later. That is so
   * if a replica is waiting for the node's confirmations of a portable call, if one that may have the data is
   * unavailable, or if one can still fetch the state. Returns undefined if the refusal is final.
   */
  #temporaryError(): ForwardResponse | undefined {
    const { fallback, lack } = this
    const awaitsConfirmations = isForLackOfEvidence(lack?.reason)
    if (awaitsConfirmations && fallback?.isRetryable) return fallback

    const awaitsFirstReplica = lack === undefined && !this.#isBeyondReplicas
    if (this.#replicaSources().length > 0 || awaitsFirstReplica) return this.#unavailable(undefined)
    if (!fallback?.isRetryable) return undefined

    // Let the caller retry only if the replica can fetch the state, from a node that still has the block. A block
    // is on a side chain if the call names it by hash, and the replica has reported no served block for it.
    const isOnSideChain =
      lack?.reason === 'missing_state' && lack.blocks.includes(undefined) && needOf(this.call).named
    const hasBlock = ({ profile }: ClientStatus) => !isOnSideChain || profile?.sideChains !== 'dropped'
    return this.#deps.masters.expectedClients().filter(hasBlock).some(suppliesState) ? fallback : undefined
  }

  /**
   * Returns true if a node's report of missing data really means that the node has left the head, so that the
   * body should be repeated at the next head.
   *
   * While no replica is available, the head cannot move, so such a report is taken at face value. But if a
   * replica has returned during this call and passed it on, the head can move again, and waiting for it makes
   * sense.
   */
  #hasStandInLeft(): boolean {
    const { routed, mayRevert } = this.#context
    const hasReplicaReturned = routed.kind === 'standIn' && this.lack !== undefined && !mayRevert
    if (!hasReplicaReturned) return false

    // `leftIf` lists the errors which mean that the call's block is no longer on the node's chain.
    return this.pinned.leftIf?.includes(bestReport(this.#attempts)?.errorKind) === true
  }

  /** Returns true if the best response about old blocks may be partial, because its node has pruned them too. */
  #isPruned(): boolean {
    const { reason = 'old_block' } = this.lack ?? {}
    return reason === 'old_block' && bestReport(this.#attempts)?.isIncomplete === true
  }

  /**
   * Returns the response for a call that needed `source`, but was not served by it. That is the replica's own
   * response if the source was optional, and otherwise an error that names what was unavailable. Without a
   * source, it blames the replicas.
   */
  #unavailable(source: Source | undefined): ForwardResponse {
    const { fallback } = this
    const left = this.#attempts.findLast(({ outcome }) => outcome.kind === 'left')
    this.isStale = left !== undefined

    if (fallback !== undefined && source?.isOptional) return { ...fallback, isMissing: true }
    if (source?.tier === 'upstream') return gatewayError(retryError('no_upstream'))
    if (source?.tier !== 'node')
      return gatewayError(retryError(this.#lacking.length > 0 ? 'no_replica_with_data' : 'no_replica'))

    // Return the node's own error if it has sent one and is not down.
    const value = this.#attempts.findLast((attempt) => attempt.source.id === source.id)?.outcome.value
    if (value?.kind === 'error' && source.state !== 'down') return value
    return fallback?.isRetryable ? fallback : gatewayError(this.#deps.coverage.masterError())
  }

  /**
   * Returns the response when no source has the data: either the node's report or the replica's. The caller
   * gets the node's, unless that would mislead, or a retry may succeed at a replica.
   */
  #missing(): ForwardResponse {
    const { call, lack, fallback } = this
    const report = bestReport(this.#attempts)
    if (lack === undefined || fallback === undefined) return report ?? gatewayError(retryError('no_replica'))

    // Without a node's report, fail a lookup. A replica searches only its own blocks, so it cannot confirm
    // that a transaction does not exist.
    const needsNode = hasTrait(call.method, 'lookup') || this.#advisesGateway()
    if (report === undefined) return needsNode ? gatewayError(this.#deps.coverage.masterError()) : fallback

    const { errorKind } = report
    const replicaResponse = { ...fallback, ...(errorKind && { errorKind }) }

    // Hide the node's "unknown block" if the call names a served block (`held`), which is known to exist.
    if (this.pinned.held && errorKind === 'unknownBlock')
      return this.#advisesGateway() ? gatewayError(retryError('client_on_other_chain')) : replicaResponse

    // Ask the caller to retry, as the replica does, only if a retry may succeed.
    if (fallback.isRetryable) return this.#maySucceedLater(lack, errorKind) ? replicaResponse : report

    // Hide the node's refusal if the replica's error is known to be the answer.
    if (errorKind === 'unbounded' && this.#isOptional()) return replicaResponse

    return errorKind === 'unsupported' && this.#isExplainedByReplica(lack) ? replicaResponse : report
  }

  /** Returns true if replicas serve the method and only lack this call's data, so that "method not found" would mislead. */
  #isExplainedByReplica({ reason }: Lack): boolean {
    const lacksBlock = reason === 'old_block' || reason === 'pending'
    return (
      this.#isOptional() ||
      EXPLAINED_BY_REPLICA.includes(reason) ||
      (this.call.method === 'eth_callMany' && lacksBlock)
    )
  }

  /** Returns true if the replica's error is meant for the callers of its own port, whom it tells to use a gateway. */
  #advisesGateway(): boolean {
    const { call, lack, fallback } = this
    const isFinalError = fallback?.kind === 'error' && !fallback.isRetryable
    return isFinalError && isForLackOfRules(lack?.reason) && methodOf(call.method)?.forwarded === true
  }

  /**
   * Returns true if a replica may be able to serve the call later, although a node has failed it with
   * `errorKind`. The replica must either wait only for confirmations, or be able to fetch the state from some
   * node.
   */
  #maySucceedLater({ reason }: Lack, errorKind: ForwardResponse['errorKind']): boolean {
    // Allow a retry if the replica only waits for the node's confirmations of a portable call. It has the
    // state, and the node can give those confirmations even if it has pruned this block's state.
    if (isForLackOfEvidence(reason)) return isMissingData(errorKind)

    // A fetch may still succeed if the node only lacks the method, or lacks data of a block that is known to
    // be served (`held`).
    const mayFetch = errorKind === 'unsupported' || (this.pinned.held === true && isMissingData(errorKind))
    return mayFetch && this.#deps.masters.expectedClients().some(suppliesState)
  }
}

/** Cancels the stream of a response that will not be sent, if it has one. */
function cancelStreamOf(served: Served): void {
  if (isForwarded(served)) served.streamed?.stream.cancel()
  else if (served.kind === 'streamed') served.stream.cancel()
}

/** Returns true if a node serves the proofs with which replicas fetch state, or has not been probed yet. */
function suppliesState({ profile }: ClientStatus): boolean {
  return profile === undefined || profile.oldest.stateproofs !== undefined
}

/**
 * Marks a response that was computed from several replies as shared (taken from an identical call), or as an
 * upstream's, if all of those replies are.
 */
function withOriginOf(
  replies: readonly Reply<ForwardResponse>[],
  response: ForwardResponse,
): ForwardResponse {
  let marked = response
  if (replies.every(({ value }) => value?.isShared)) marked = { ...marked, isShared: true }
  if (replies.every(({ value }) => value?.isUpstream)) marked = { ...marked, isUpstream: true }
  return marked
}
