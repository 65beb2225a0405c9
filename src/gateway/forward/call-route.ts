/**
 * The route of one read that its body's replica has not served, or for which there was no replica. It stays at the
 * body's head, and offers the planner (routing/plan.ts) the replicas that store more, the nodes and the upstreams.
 *
 * A call is *checked* once a replica has validated it and looked up its blocks. Until then, the absent replicas are
 * among its sources, and a node serves it only through stand-in.ts.
 */
import { covers, type NeededPart } from '#ethereum/chain/part.ts'
import type { HeadView } from '#gateway/head/head.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import type { Holder } from '#gateway/routing/balancer.ts'
import type { Coverage } from '#gateway/routing/coverage.ts'
import type { GatewayEnforced } from '#gateway/routing/endpoint-settings.ts'
import { clientOf, type FeedHead } from '#gateway/routing/members.ts'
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

/** For these reasons, a replica's error only says that the call needs a node. */
const CLIENT_ONLY: readonly ForwardReason[] = ['old_block', 'client_only', 'pending', 'unknown_transaction']
/** Stands for all later tiers, so that the planner ends when it is their turn. */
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
  /** Undefined for reads at the local head. */
  readonly earlier?: EarlierHead | undefined
  readonly masters: Pick<MasterSelector, 'alive' | 'current'>
  readonly coverage: Coverage
  readonly settings: () => GatewayEnforced
  readonly options: ForwardLists & { readonly requestTimeMaxMs: number }
  readonly isShort: MemoryGuard['isShort']
  readonly metrics: GatewayMetrics
}

export interface CallContext {
  readonly routed: Routed
  /** The item of `routed` with which its replica has passed the call on. */
  readonly item?: ForwardItem | undefined
  readonly limits: CallLimits
  readonly budget: ResponseBudget
  readonly hold?: HoldBudget | undefined
  /** Set if the response goes to the caller by itself, so that a replica's may be streamed. */
  readonly mayStream?: boolean
  /** Set if the response is passed on unread, even in a batch, so that one which is too large to buffer may be streamed. */
  readonly isPassedOn?: boolean
  /** Set beside a dev node, which may have reverted to a block before the head. */
  readonly mayRevert?: boolean
  /** Set for the gateway's own reads, which include the blocks that a reorg has removed. */
  readonly isInternal?: true
  readonly preconfirmations?: boolean | undefined
}

/** A replica's report that it lacks what the call reads. */
type Lack = ForwardItem & Pick<ResponseItem, 'usedClient'> & { readonly from: Link }

export class CallRoute {
  #call: Call
  readonly head: FeedHead
  /** The most useful report of a replica that has checked the call. */
  lack: Lack | undefined
  /** Set if the call has failed, or has an inexact response, because its sources have left the head. */
  isStale = false
  /** Why the call needed a node or an upstream, if it did. */
  forwardedFor: ForwardReason | undefined
  readonly #context: CallContext
  readonly #deps: CallRouteDeps
  readonly #replicas: ReplicaSources
  readonly #part: NeededPart
  /** The replicas that lack what the call reads. */
  readonly #lacking: Lack[] = []
  #attempts: Sent<Served>[] = []
  /** Set if the call reads state, and that of the replicas may be wrong. */
  readonly #isSuspect: boolean
  #isBeyondReplicas = false
  /** Set if the response is too large for a batch at a replica. */
  #goesAlone = false
  /** The answer from `referTogether`, or from an earlier head. */
  #referred: Served | undefined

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
    if (routed.kind === 'standIn') this.#attempts = [...routed.failures]
    else if (item?.reason === 'batch_size') this.#goesAlone = true
    else if (item !== undefined) this.#noteLack({ ...item, from: routed.from })
  }

  /** Makes the first attempts of a batch's calls, in one request to each replica that may have more. */
  static async referTogether(routes: readonly CallRoute[]): Promise<void> {
    const groups: { readonly holder: Holder; readonly routes: [CallRoute, ...CallRoute[]] }[] = []
    for (const route of routes) {
      if (route.#goesAlone) continue
      const sources = route.#replicaSources()
      const group = groups.find(({ holder }) => sources.some(({ id }) => id === holder.link))
      const holder = group ? undefined : route.#replicas.choose(sources)?.holder
      group?.routes.push(route)
      if (holder !== undefined) groups.push({ holder, routes: [route] })
    }
    for (const { holder, routes: some } of groups) {
      const replies = await some[0].#sendToReplica(some, holder, some[0].#context.limits)
      // The planner repeats an attempt that has failed.
      for (const [i, route] of some.entries())
        if (replies[i]?.kind === 'answer') route.#referred = replies[i].value
    }
  }

  /** The blocks that a replica has searched. Without one, everything up to the head is older than those. */
  get searched(): SearchedRange {
    return {
      head: this.head,
      chainFrom: this.lack ? firstBlockOf(this.lack.from, this.lack.prunedBelow) : this.head.head.number + 1,
    }
  }

  /** True if a node has gone away during a heavy call of the same body. */
  get hasLostNode(): boolean {
    return this.#context.budget.hasLostNode
  }

  /** True if a replica that has passed the call on has asked a node for its state. */
  get hasCausedFetch(): boolean {
    return this.#lacking.some(({ usedClient }) => usedClient)
  }

  /** The request that a node or an upstream gets for the call. */
  get pinned(): ForwardRequest {
    return pin(this.call, this.searched, this.lack?.blocks ?? [])
  }

  /** The response of the replica that has checked the call, for use if nobody else serves it. */
  get fallback(): ForwardResponse | undefined {
    if (this.lack === undefined) return undefined
    const { result = null, error } = JSON.parse(this.lack.otherwise) as ClientResponse
    return error === undefined ? gatewayResult(result) : gatewayError(error)
  }

  /** Returns true if a replica that may have the transaction of a lookup has not responded. */
  hasUnheardReplica(): boolean {
    return this.lack === undefined ? this.#deps.standIn.mayLack('tx') : this.#replicaSources().length > 0
  }

  /** Returns the oldest block whose logs a replica near the head has. */
  oldestLogs(): number {
    const near = this.#replicas
      .list(this.head, 'index')
      .filter((one) => one.holder || (one.state === 'behind' && one.sinceMs > -Infinity))
    return oldestLogsAmong(
      this.#lacking,
      near.map(({ id }) => id),
    )
  }

  /**
   * Opens the route of a further call at the same head.
   *
   * @param untilMs an earlier deadline than the request's
   */
  beside(call: Call, untilMs = this.#context.limits.untilMs): CallRoute {
    const { routed, limits, budget, hold } = this.#context
    return new CallRoute(call, { routed, limits: { ...limits, untilMs }, budget, hold }, this.#deps)
  }

  /** The trace format may become known only while the call waits for a replica. */
  get call(): Call {
    return (this.#call = inTraceFormat(this.#call, this.#deps.settings().traceFormat))
  }

  /** Tries the replicas. Returns undefined when it is the turn of the nodes, and the call is valid. */
  async fromReplicas(): Promise<Served | undefined> {
    if (this.#isSuspect && methodOf(this.call.method)?.forwarded === false)
      return gatewayError(retryError('suspect_state'))
    if (isNodeHead(this.head) && this.lack === undefined) this.#referred ??= await this.#fromEarlierHead()
    if (this.#referred !== undefined) return this.#referred
    const end = this.#replicaSources().length === 0 ? undefined : await this.#run(() => [LATER_TIERS])
    if (end !== undefined && end.kind !== 'respond') return this.#conclude(end)
    const check = this.lack === undefined ? checkCall : checkLimits
    return (end && answerOf(end)) ?? check(this.call, this.head, this.#deps.settings())
  }

  /**
   * Continues with all sources, after `fromReplicas`.
   *
   * @param options.params replace the call's own at a node or an upstream. A replica still serves the whole call.
   */
  async fromAnyone({
    params = this.call.params,
    search,
  }: ForwardOptions & { params?: unknown } = {}): Promise<Served> {
    const { forwarder, settings } = this.#deps
    const { method } = this.call
    const call = { ...this.call, params }
    const pinned = pin(call, this.searched, this.lack?.blocks ?? [])
    const isOptional = this.#isOptional()
    const mayForward = methodOf(method)?.forwarded === true || hasTrait(method, 'constant')
    const send = (ask: Ask, limits: CallLimits) => this.#attemptAt(ask, call, limits)
    const request = { ...pinned, isOptional, search, callerKey: this.#context.limits.caller.callerKey }
    const others = () => (mayForward ? forwarder.sourcesFor<Served>(request, this.#attempts, send) : [])
    const reason = this.#reason()
    const served = this.#conclude(await this.#run(others, forwarder.searchMs({ search })))
    const hasAsked = this.#attempts.some(({ source }) => source.tier !== 'replica')
    if (!isForwarded(served)) return served
    if (hasAsked || (mayForward && !isOptional)) this.forwardedFor = reason
    // For these reasons a replica passes on a transaction that it has found, but cannot encode.
    const isFound = this.lack?.reason === 'client_only' || this.lack?.reason === 'no_rules'
    const { preconfirmations } = this.#context
    const searched = { ...this.searched, ...(isFound && { chainFrom: Infinity }), preconfirmations }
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
    if (served === undefined || !isForwarded(served) || served.isOwn) return undefined
    if (served.errorKind === 'tooLarge' || served.errorKind === 'timeout') return undefined
    const searched = { ...this.searched, preconfirmations: this.#context.preconfirmations }
    return atServedHead(call.method, withinLogLimits(pinned, served, settings().logsMax), searched)
  }

  async #fromEarlierHead(): Promise<Served | undefined> {
    const { limits, budget, mayStream } = this.#context
    if (budget.isSpent()) return undefined
    const { item, free, hasSearched } = (await this.#deps.earlier?.read(this.call, this.head, limits)) ?? {}
    if (item !== undefined) return mayStream ? item : (await budget.collect(textOf(item)).finally(free)).value
    // The blocks that the replicas have not searched are recent, so a node has them.
    this.#isBeyondReplicas ||= hasSearched === true && hasTrait(this.call.method, 'lookup')
    return undefined
  }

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
      discard: (served) =>
        isForwarded(served)
          ? served.streamed?.stream.cancel()
          : served.kind === 'streamed' && served.stream.cancel(),
    })
  }

  #replicaSources(): (Server<Served> & { readonly holder?: Holder | undefined })[] {
    const { call, head, lack } = this
    if (this.#isBeyondReplicas || this.#isSuspect) return []
    // No replica has more rules for a block than the master had, and all share the masters' facts.
    if (isForLackOfRules(lack?.reason)) return []
    // Another replica would fetch state from another node.
    if (lack !== undefined && this.hasLostNode) return []
    const part = lack === undefined ? partToCheck(call) : this.#part
    const read = { method: call.method, part, need: needAt(call, head, lack?.blocks ?? []) }
    const connected = this.#replicas.list(head, part, lack?.reason).flatMap((source): Server<Served> | [] => {
      const { holder } = source
      if (!this.#lacking.every((own) => mayHaveMore(source.id, own, read))) return []
      if (holder !== undefined)
        return {
          ...source,
          send: async (limits) => (await this.#sendToReplica([this], holder, limits))[0] as Reply<Served>,
        }
      const willPrune = source.state === 'silent' && lack !== undefined && !storesMore(source.id, lack)
      return willPrune ? { ...source, state: 'behind', sinceMs: -Infinity } : source
    })
    if (lack === undefined) return [...connected, ...this.#replicas.absent(part)]
    // Any replica may have a removed block. An unknown hash is no reason to wait for one if the nodes would know it.
    const { named } = read.need
    const isRemoved = lack.reason === 'unknown_block' && hasTrait(call.method, 'revertsReorgs')
    if (named && !this.#deps.standIn.mayLack(named.by === 'transaction' ? 'tx' : 'blocks')) return connected
    // An on-demand replica may be gone for good, and adds nothing to one that keeps its data.
    const isMissed = ({ id }: { readonly id: Link }): boolean =>
      (!id.member.isOnDemand || this.#lacking.every(({ from }) => from.member.isOnDemand)) &&
      (isRemoved || storesMore(id, lack)) &&
      this.#lacking.every((own) => mayHaveMore(id, own, read))
    return [...connected, ...this.#replicas.lost(part).filter(isMissed)]
  }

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
      if (item?.kind === 'retry' && (item.cause === 'left' || item.block !== undefined))
        return { kind: 'left', left: headId(this.head) }
      if (item === undefined || item.kind === 'silent' || item.kind === 'retry') return { kind: 'refused' }
      if (item.kind === 'streamed' && route.#goesAlone && isPassedOn)
        return { kind: 'answer', value: budget.admit(item.stream) ? item : TOO_LARGE }
      if (item.kind !== 'forward')
        return mayStream ? { kind: 'answer', value: item } : budget.collect(textOf(item))
      if (item.reason === 'batch_size') route.#goesAlone = true
      else route.#noteLack({ ...item, from: holder.link })
      return { kind: 'lacks' }
    })
    return Promise.all(replies).finally(mayStream ? undefined : free)
  }

  #noteLack(lack: Lack): void {
    this.#lacking.push(lack)
    if (lack.reason !== undefined && isForLackOfRules(lack.reason))
      this.#context.limits.caller.explain?.(`${lack.reason}: ${FORWARD_REASONS[lack.reason]}`)
    if (lack.reason === 'node_lost') this.#context.budget.hasLostNode = true
    // A replica that lacks only some keys of an old state can still fetch them.
    const isWorse = this.lack?.reason === 'missing_state' && lack.reason === 'old_state'
    if (covers(lack.from.member.holds ?? 'all', partToCheck(this.call)) && !isWorse) this.lack = lack
  }

  /** Serves the call at one node or upstream, with the endpoint's settings. */
  async #attemptAt(ask: Ask, call: Call, limits: CallLimits): Promise<Reply<ForwardResponse>> {
    const { head, lack } = this
    const { standIn, options } = this.#deps
    const settings = { ...this.#deps.settings(), requestTimeMaxMs: options.requestTimeMaxMs }
    const { budget, mayRevert, isPassedOn } = this.#context
    const isCacheable = isForLackOfRules(lack?.reason) && !mayRevert
    const isTrusted = allowsUnbounded([options, this.#context.limits.caller.forwardLists ?? {}]) || undefined
    const direct = (request: ForwardRequest) =>
      budget.within(ask)({ ...request, isCacheable, isTrusted, traceFormat: call.traceFormat }, limits)
    const send = lack === undefined ? standIn.watch(head, direct) : direct
    const replies: Reply<ForwardResponse>[] = []
    const request = async (method: string, params: unknown) => {
      replies.push(await send({ method, params, head, at: toCheck(head.head) }))
      return replies.at(-1)?.value
    }
    const failure = () => withoutResponse(replies.at(-1) ?? { kind: 'lacks' })
    const context = { head, settings, request, readHeader: () => this.#readHeader() }
    if (hasTrait(call.method, 'fee') && this.forwardedFor !== 'preferred') {
      // These methods name no block, so their results are derived from calls that can be pinned.
      const fee = await feeResponse(call.method, context)
      if (fee !== undefined) return { kind: 'answer', value: withOriginOf(replies, fee) }
      if (lack === undefined || failure().kind !== 'lacks') return failure()
    }
    const filled = await withEstimatedGas(call, context)
    if (filled !== undefined && 'kind' in filled) return replies.at(-1) as Reply<ForwardResponse>
    const limited = filled && (await withinSettings(filled, context))
    if (limited === undefined) return failure()
    // The gateway reads the results of lookups, of simulations, and of the calls that prepare another.
    const mayStream = isPassedOn && !hasTrait(call.method, 'lookup') && call.method !== 'eth_simulateV1'
    const reply = await this.#sendPinned(limited, (one) =>
      send({ ...one, mayStream: mayStream && one.method === call.method }),
    )
    const error = limitError({ given: call, sent: limited }, reply.value, settings)
    return error === undefined ? reply : { kind: 'answer', value: error }
  }

  async #sendPinned(limited: Call, send: (request: ForwardRequest) => ReturnType<Ask>): ReturnType<Ask> {
    const { head, lack } = this
    if (lack === undefined) {
      const serve = this.#context.isInternal && isNodeHead(head) ? 'serveAgain' : 'serve'
      const reply = await this.#deps.standIn[serve](limited, head, send)
      // A replica may have a block that the node has deleted.
      if (reply.isDenial && this.forwardedFor === 'preferred') return { kind: 'lacks' }
      this.#isBeyondReplicas ||=
        reply.isBeyondReplicas === true && reply.value?.isOwn !== true && reply.value !== undefined
      return reply
    }
    const pinned = pin(limited, this.searched, lack.blocks)
    const mayBeReverted = this.#context.mayRevert && pinned.held && methodOf(limited.method)?.data === 'state'
    if (mayBeReverted) return this.#atDevNode(limited, pinned, send)

    // The replica's run bounds a trace only on the same state.
    const hasRun = lack.reason === 'call_trace' && pinned.held === true
    return send({ ...pinned, blockKey: this.#blockKeyOf(pinned, lack), ...(hasRun && { hasRun }) })
  }

  #blockKeyOf(pinned: ForwardRequest, { blocks }: Lack): string | undefined {
    const { masters, settings } = this.#deps
    // A dev node can change a block's state, and a suspect state may be the node's.
    if (this.#isSuspect || masters.alive().some(({ member }) => member.isDevNode)) return undefined
    return blockKeyOf(pinned, { head: this.head, known: blocks, callGasMax: settings().callGasMax })
  }

  async #readHeader(): Promise<unknown> {
    const served =
      this.lack && (await this.beside(ownCall('eth_getHeaderByHash', [this.head.head.hash])).fromReplicas())
    return served?.kind === 'responded' ? JSON.parse(served.json).result : undefined
  }

  async #atDevNode(
    { method, params }: Call,
    pinned: ForwardRequest,
    send: (request: ForwardRequest) => ReturnType<Ask>,
  ) {
    const reply = await send({ ...pinned, leftIf: [] })
    if (!isMissingData(reply.value?.errorKind)) return reply
    return send({
      method,
      params,
      reportHeadFrom: reportHeadFrom(method, needOf({ method, params }), this.searched),
    })
  }

  /** Returns true if the replica's own response will do without a node. */
  #isOptional(): boolean {
    const isAbsent = this.lack?.reason === 'unknown_block' || this.fallback?.kind === 'result'
    return isAbsent && !hasTrait(this.call.method, 'lookup')
  }

  #reason(): ForwardReason {
    const reason = this.#isSuspect ? 'suspect_state' : (this.lack?.reason ?? 'stand_in')
    if (reason !== 'stand_in' && reason !== 'client_only' && this.hasUnheardReplica()) return 'replica_down'
    // To a replica, the hash of a pending transaction could also be from an old block.
    return reason === 'old_block' && hasTrait(this.call.method, 'lookup') ? 'unknown_transaction' : reason
  }

  #conclude(end: End<Served>): Served {
    if (end.kind !== 'respond' && this.#attempts.at(-1)?.outcome.value === OUT_OF_MEMORY) return OUT_OF_MEMORY
    // A node's report of missing data is its answer, whatever an upstream was not asked.
    const hasReport = end.kind === 'missing' && isMissingData(bestReport(this.#attempts)?.errorKind)
    const refusal = this.#attempts
      .filter(({ source }) => source.tier !== 'upstream' || !hasReport)
      .map(({ outcome }) => outcome.value)
      .find((value) => value?.kind === 'error' && value.errorKind === 'unbounded')
    if (this.#awaitsSuspectState(end, refusal)) return gatewayError(retryError('suspect_state'))
    if (refusal !== undefined && end.kind !== 'respond' && !this.#isOptional())
      return this.#passingError() ?? refusal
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

  /** Returns true if no node can serve a call that a replica with trusted state would, so that their error is not final. */
  #awaitsSuspectState({ kind }: End<Served>, refusal: Served | undefined): boolean {
    if (!this.#isSuspect || this.#isBeyondReplicas || kind === 'respond') return false
    const reported = kind === 'missing' ? bestReport(this.#attempts)?.errorKind : undefined
    return refusal !== undefined || reported === 'unsupported' || reported === 'prunedState'
  }

  /** Returns the error for a call that nodes refuse, if a replica will serve it once it is back or has the state. */
  #passingError(): ForwardResponse | undefined {
    const { fallback, lack } = this
    if (isForLackOfEvidence(lack?.reason) && fallback?.isRetryable) return fallback
    if (this.#replicaSources().length > 0 || (lack === undefined && !this.#isBeyondReplicas))
      return this.#unavailable(undefined)
    const isOnSideChain =
      lack?.reason === 'missing_state' && lack.blocks.includes(undefined) && needOf(this.call).named
    const hasBlock = (master: Link) => !isOnSideChain || clientOf(master)?.profile?.sideChains !== 'dropped'
    return fallback?.isRetryable && this.#deps.masters.alive().filter(hasBlock).some(suppliesState)
      ? fallback
      : undefined
  }

  /**
   * Returns true if a node that stood in for a stalled replica has left the head. Its report passed for missing data,
   * because the head could not move then, but the replica has since returned and passed the call on.
   */
  #hasStandInLeft(): boolean {
    const { routed, mayRevert } = this.#context
    const hasReturned = routed.kind === 'standIn' && this.lack !== undefined && !mayRevert
    return hasReturned && this.pinned.leftIf?.includes(bestReport(this.#attempts)?.errorKind) === true
  }

  /** Returns true if the best response about old blocks may be partial, because its node has pruned them too. */
  #isPruned(): boolean {
    const { reason = 'old_block' } = this.lack ?? {}
    return reason === 'old_block' && bestReport(this.#attempts)?.isIncomplete === true
  }

  /** Returns the error that names a source which has not served the call. */
  #unavailable(source: Source | undefined): ForwardResponse {
    const { fallback } = this
    const left = this.#attempts.findLast(({ outcome }) => outcome.kind === 'left')
    this.isStale = left !== undefined
    if (fallback !== undefined && source?.isOptional) return { ...fallback, isMissing: true }
    if (source?.tier === 'upstream') return gatewayError(retryError('no_upstream'))
    if (source?.tier !== 'node')
      return gatewayError(retryError(this.#lacking.length > 0 ? 'no_replica_with_data' : 'no_replica'))
    const value = this.#attempts.findLast((attempt) => attempt.source.id === source.id)?.outcome.value
    if (value?.kind === 'error' && source.state !== 'down') return value
    return fallback?.isRetryable ? fallback : gatewayError(this.#deps.coverage.masterError())
  }

  /**
   * Chooses between a node's report of missing data and the replica's. The node's reaches the caller as it is, unless
   * it would mislead, or a retry can succeed without that node's help.
   */
  #missing(): ForwardResponse {
    const { call, lack, fallback } = this
    const report = bestReport(this.#attempts)
    if (lack === undefined || fallback === undefined) return report ?? gatewayError(retryError('no_replica'))
    // A replica searches only its own blocks, so it cannot confirm that a transaction does not exist.
    if (report === undefined)
      return hasTrait(call.method, 'lookup') ? gatewayError(this.#deps.coverage.masterError()) : fallback
    const { errorKind } = report
    const own = { ...fallback, ...(errorKind && { errorKind }) }
    // The replica has the block, so the caller must not be told that it does not exist.
    if (this.pinned.held && errorKind === 'unknownBlock') return own
    if (fallback.isRetryable) return this.#maySucceedLater(lack, errorKind) ? own : report
    // Callers who have seen a method work must not be told that it does not exist.
    const isOurs = call.method === 'eth_callMany' || this.#isOptional() || !CLIENT_ONLY.includes(lack.reason)
    return (errorKind === 'unsupported' || errorKind === 'unbounded') && isOurs ? own : report
  }

  /** Returns true if a replica can serve the call after a while, although a node has failed it in this way. */
  #maySucceedLater({ reason }: Lack, errorKind: ForwardResponse['errorKind']): boolean {
    // The replica has the state, and waits only for evidence, which need not come from that block's state at the node.
    if (isForLackOfEvidence(reason)) return isMissingData(errorKind)

    const mayFetch = errorKind === 'unsupported' || (this.pinned.held === true && isMissingData(errorKind))
    return mayFetch && this.#deps.masters.alive().some(suppliesState)
  }
}

/** Replicas fetch missing state with proofs. A node that has not been probed may serve them. */
function suppliesState(master: Link): boolean {
  const profile = clientOf(master)?.profile
  return profile === undefined || profile.oldest.stateproofs !== undefined
}

/** Marks a response as coming from where the responses that it was derived from did. */
function withOriginOf(
  replies: readonly Reply<ForwardResponse>[],
  response: ForwardResponse,
): ForwardResponse {
  const all = (mark: 'isShared' | 'isUpstream') =>
    replies.every(({ value }) => value?.[mark]) && { [mark]: true }
  return { ...response, ...all('isShared'), ...all('isUpstream') }
}
