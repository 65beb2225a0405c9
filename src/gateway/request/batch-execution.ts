/**
 * Slow path for a request *body*, which is a single call or a batch. It runs if a replica's response cannot
 * be passed through to the caller unchanged. Each call is resolved from the replica's response, by a master,
 * or by the gateway itself. All calls of the body see the same head (P8 in docs/internals/promises.md).
 *
 * A replica's response has one *item* for each call. An item of the kind `forward` means that the replica
 * cannot serve that call, which then gets a *route* of its own to other replicas, nodes and upstreams.
 */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import type { Clock } from '#base/io/clock.ts'
import { fromUtf8, joinParts } from '#base/lib/bytes.ts'
import { anyBytes } from '#ethereum/rpc/decode/geth-hex.ts'
import { address, type Param, readParams, required } from '#ethereum/rpc/decode/params.ts'
import { type RpcError, RpcFailure, TIMED_OUT } from '#ethereum/rpc/server/errors.ts'
import { hasTrait } from '#ethereum/rpc/methods/method-table.ts'
import { needOf } from '#ethereum/rpc/methods/need.ts'
import type { ForwardLists } from '#ethereum/rpc/pass-through/table.ts'
import { hasNullResult } from '#ethereum/rpc/server/response-error.ts'
import type { ForwardItem, ResponseItem } from '#ethereum/rpc/server/response.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { encodeSyncing, type SyncStatus } from '#ethereum/rpc/methods/sync-status.ts'
import { BATCH_RESPONSE_BYTES_MAX } from '#ethereum/rpc/server/settings.ts'
import { BatchRemainder } from './batch-remainder.ts'
import { compose } from './composite-methods.ts'
import { createFilterCallHandler } from '#gateway/filters/filter-methods.ts'
import type { FilterService } from '#gateway/filters/filters.ts'
import { CallRoute, type CallRouteDeps, type Served } from '#gateway/forward/call-route.ts'
import { EvidenceWait } from '#gateway/forward/evidence-wait.ts'
import { type Call, type Calls, failure, type Settled } from '#gateway/calls/calls.ts'
import { passOn, success } from '#gateway/forward/success.ts'
import { asIfWarm, traceWithFetchedState } from '#gateway/forward/cold-calls.ts'
import type { DevNodeOverride } from '#gateway/forward/dev-node-override.ts'
import type { ForwardOptions } from '#gateway/forward/forward.ts'
import type { Hold, OpenHold } from '#gateway/forward/hold.ts'
import { type ForwardResponse, gatewayError, isForwarded } from '#gateway/forward/master-request.ts'
import { CONFIRMED, FETCHED, originAtMaster, originOfForward, originOfItem } from '#gateway/forward/origin.ts'
import type { Origin } from '#gateway/calls/origin.ts'
import { reportHeadFrom } from '#gateway/forward/pin.ts'
import { ResponseBudget } from '#gateway/forward/response-budget.ts'
import { atServedHead } from '#gateway/forward/transaction-lookup.ts'
import { type Links, replicasOfFeed } from '#gateway/routing/links.ts'
import type { CallLimits } from '#gateway/routing/route-loop.ts'
import type { Routed, RouteResult } from '#gateway/routing/router.ts'
import type { Transactions } from '#gateway/transactions/transactions.ts'
import { withEndpointLimits } from '#ethereum/rpc/node-load/endpoint-limits.ts'
import { denialOf } from '#gateway/calls/policy.ts'
import { isListed } from '#gateway/forward/prefer-node.ts'
import type { Findings } from '#gateway/self-check/findings.ts'
import { nonceRequestOf } from '#gateway/transactions/next-nonce.ts'
import { isNodeHead } from '#ethereum/chain/block/decided-head.ts'

/**
 * How often a body may be repeated at a newer head because a replica lacked the state for one of its calls. A
 * repeat is needed if the node's response to that call is not usable, and the replica cannot fetch the state
 * either, because the node returns proofs only for its own head and has moved on. At the next served head,
 * the fetch can succeed.
 */
const REFETCHES_MAX = 3
const NO_REPLICA = retryError('no_replica')
const BELOW_MIN = retryError('below_min_block')
/**
 * The parameters of the transaction pool's methods. The gateway validates them itself, because no replica
 * decodes these calls, and execution clients differ in what they accept.
 */
const POOL_PARAMS: Readonly<Record<string, readonly Param<unknown>[]>> = {
  eth_sendRawTransaction: [required((value, index) => anyBytes(value, { index, type: 'hexutil.Bytes' }))],
  txpool_content: [],
  txpool_contentFrom: [required(address)],
  txpool_inspect: [],
  txpool_status: [],
}

export interface RequestLimits extends CallLimits {
  /** The lowest head at which the request may be served. */
  readonly minBlock: number
}

export interface BatchDeps {
  /**
   * The router, the forwarder and the other parts through which a read reaches a replica, a node or an
   * upstream.
   */
  readonly sources: CallRouteDeps
  readonly openHold: OpenHold
  readonly filters: FilterService
  readonly transactions: Transactions
  readonly devNodeOverride: DevNodeOverride
  readonly links: Pick<Links, 'identity' | 'all'>
  /** Returns the current value of `--prefer-node`. */
  readonly preferNode: () => readonly string[]
  /** The calls that are known to differ from the node's. Undefined without a self-check. */
  readonly findings: Pick<Findings, 'covers' | 'mayCover'> | undefined
  readonly syncStatus: () => SyncStatus | undefined
  readonly options: ForwardLists & {
    readonly bodyBytesMax: number
    readonly preconfirmations?: boolean | undefined
  }
  readonly clock: Clock
}

/**
 * Produces the response to each call of one body; `batch-order.ts` decides when. To *settle* a call is to produce
 * its response, and to *bind* the body is to fix the head at which its calls are read.
 */
export class BatchExecution {
  /**
   * The body's head, if a read has failed because the nodes have moved away from it, as in a reorg. The body
   * is then repeated at the next served head.
   */
  staleHead: HeadContext | undefined
  /** The reads that failed because the nodes have left `staleHead`. */
  readonly staleReads = new Set<Call>()
  /** Delays a response that depends on a node's newer block until that block is served. */
  readonly hold: Hold

  readonly #deps: BatchDeps
  readonly #isBatch: boolean
  readonly #budget: ResponseBudget
  readonly #limits: RequestLimits
  #filterCalls: ReturnType<typeof createFilterCallHandler> | undefined

  /** The result of sending `#toReplicas` to a replica. Undefined if the body has no such calls, or is not bound yet. */
  #bound: RouteResult | undefined
  /** The calls for replicas, in the order of the response items in `#bound`. */
  #toReplicas: readonly Call[] = []
  #head: Promise<HeadContext | undefined> | undefined
  /** The routes of the calls that the body's replica could not serve. Each is removed when its call is settled. */
  #referrals: Promise<Map<Call, CallRoute>> | undefined
  #remainder: BatchRemainder | undefined
  #evidenceWait: EvidenceWait | undefined
  #rebinds = 0

  /** Whether a node (true) or an upstream has served a read. A response that `rebind` has discarded does not count. */
  #forwardedReads: boolean | 'upstream' = false
  /**
   * Whether a master has produced a response that may remain after a `rebind`, such as that to a transaction.
   */
  #hasMasterResponse = false
  /**
   * The values of `#forwardedReads` and of the bytes counted in `#budget` at the last `bind`, which `rebind`
   * restores.
   */
  #beforeBind: { readonly reads: boolean | 'upstream'; readonly bytes: number } = { reads: false, bytes: 0 }
  /**
   * The origin of each call that needed a node, for metrics. It stays even if a replica serves the call after a
   * rebind.
   */
  readonly #forwards = new Map<Call, Origin>()

  constructor({ batch }: Pick<Calls, 'batch'>, limits: RequestLimits, deps: BatchDeps) {
    this.hold = deps.openHold(limits)
    this.#isBatch = batch
    this.#budget = new ResponseBudget(
      deps.sources.isLowOnMemory,
      deps.sources.settings().batchResponseBytesMax,
    )
    this.#deps = deps
    this.#limits = limits
  }

  /** Produces the response to a call, and adds where it came from and when it was ready. */
  async settle(call: Call): Promise<Settled> {
    const settled = await this.#settle(call)
    return { ...settled, origin: this.#forwards.get(call) ?? settled.origin, atMs: this.#deps.clock.nowMs() }
  }

  #settle(call: Call): Promise<Settled> | Settled {
    if (call.where === 'replica') return this.#fromReplica(call)
    if (call.where === 'gateway') return this.#serveLocally(call)
    if (call.where === 'filter') return this.#serveFilterCall(call)
    return this.#servePoolCall(call)
  }

  #serveFilterCall(call: Call): Promise<Settled> {
    const bound = () => this.#headOfBody()
    const { forwardLists = {} } = this.#limits.caller
    const lists = [this.#deps.options, forwardLists, { denyMethods: forwardLists.deny }]
    this.#filterCalls ??= createFilterCallHandler(
      { ...this.#limits, filters: this.#deps.filters, bound },
      (method) => denialOf({ method }, lists) !== undefined,
      { bytesMax: this.#budget.bytesMax, isLowOnMemory: this.#deps.sources.isLowOnMemory },
    )
    return this.#filterCalls(call)
  }

  /** Serves a call that always goes to a master, such as a transaction or a read of the pool. */
  #servePoolCall(call: Call): Promise<Settled> | Settled {
    const shape = POOL_PARAMS[call.method]
    const rejected = shape && paramsError(call.params, shape)
    if (rejected !== undefined) return failure(call, rejected)

    const { transactions } = this.#deps
    if (hasTrait(call.method, 'conditional'))
      return this.#fromMaster(call, (params, limits) => transactions.send(params, limits, call.method))
    switch (call.method) {
      case 'eth_sendRawTransaction':
        return this.#fromMaster(call, transactions.send)
      case 'eth_sendRawTransactionSync':
        return this.#fromMaster(call, transactions.sendSync)
      case 'drover_sendPrivateRawTransaction':
        return this.#fromMaster(call, transactions.sendPrivate)
      default:
        return this.#fromMaster(call)
    }
  }

  /** Whether a node or an upstream produced one of the responses. */
  get forwarded(): boolean | 'upstream' {
    return this.#forwardedReads || this.#hasMasterResponse
  }

  /**
   * Binds the following calls to the head at which a replica has served `toReplicas`. If `routed` is
   * undefined, they are bound to the head that is served when the first of them needs one.
   */
  bind(routed: RouteResult | undefined, toReplicas: readonly Call[]): void {
    this.#bound = routed
    this.#toReplicas = toReplicas
    this.#head = undefined
    this.#referrals = undefined
    this.#remainder = undefined

    this.#beforeBind = { reads: this.#forwardedReads, bytes: this.#budget.bytes }
    this.staleHead = undefined
    this.staleReads.clear()
  }

  /** Binds the body to the head of new responses from a replica. Its reads must then be settled again. */
  rebind(routed: RouteResult | undefined): void {
    this.#forwardedReads = this.#beforeBind.reads
    this.#budget.bytes = this.#beforeBind.bytes
    this.#rebinds++
    this.bind(routed, this.#toReplicas)
  }

  /**
   * Returns the head that the whole body was bound to, and the block up to which every block is proven, for
   * the response headers.
   */
  async boundTo(): Promise<{ head?: HeadContext; verifiedNumber?: number }> {
    const routed = this.#bound
    if (routed?.kind === 'response') {
      const { verifiedNumber } = routed.response
      return { head: routed.head, ...(verifiedNumber !== undefined && { verifiedNumber }) }
    }

    const head = routed?.kind === 'standIn' ? routed.head : await this.#head
    if (head === undefined) return {}

    // At a node head, only the blocks that the node's chain has in common with the replicas' can be verified.
    // So report the lower of the newest such block, and the verified block that a replica has last reported.
    const { earlier, standIn } = this.#deps.sources
    const common = await earlier?.commonBlock(head)
    if (!isNodeHead(head)) return { head }
    return { head, verifiedNumber: Math.min(common?.number ?? 0, standIn.verifiedNumber ?? 0) }
  }

  /** Settles a read with its item of the replica's response, or routes it further if that item has no result. */
  async #fromReplica(call: Call): Promise<Settled> {
    const routed = this.#bound as RouteResult
    if (call.notification) return {}
    if (routed.kind === 'late') return failure(call, TIMED_OUT)
    if (routed.kind === 'unavailable') return this.#unavailable(call)
    if (routed.kind === 'standIn')
      return prefersNode(call, this.#deps) ? this.#fromNodeFirst(call, routed) : this.#route(call, routed)

    // Fail the call if its item is missing, which happens only with a faulty replica.
    const item = routed.response.items[this.#toReplicas.indexOf(call)]
    if (item === undefined) return failure(call, NO_REPLICA)

    if (this.#isRemainder(item)) {
      const { settings, isLowOnMemory } = this.#deps.sources
      this.#remainder ??= new BatchRemainder(
        routed.response.items,
        settings().batchResponseBytesMax,
        isLowOnMemory,
      )
      const settled = await this.#remainder.settle(call, () => this.#route(call, routed, item))
      return { origin: originOfItem(item), ...settled }
    }

    const settled = await (item.kind === 'forward'
      ? this.#route(call, routed, item)
      : this.#fromItem(call, item, routed.head))
    return { origin: originOfItem(item, routed.isCached), ...settled }
  }

  /** Returns true if a replica has left out a call for lack of room on its link, and the batch may be larger. */
  #isRemainder(item: ResponseItem | undefined): item is ForwardItem & { readonly reason: 'batch_size' } {
    if (item?.kind !== 'forward' || item.reason !== 'batch_size') return false
    return this.#deps.sources.settings().batchResponseBytesMax > BATCH_RESPONSE_BYTES_MAX
  }

  /** Serves a call that `--prefer-node` lists at a node, and falls back to the replicas. */
  async #fromNodeFirst(call: Call, routed: Routed): Promise<Settled> {
    // Give the node half of the remaining time, so that a replica has the other half if the node hangs.
    const untilMs = (this.#deps.clock.nowMs() + this.#limits.untilMs) / 2
    const response = await this.#openRoute(call, routed, { untilMs }).fromNodes()
    if (response === undefined) return this.#route(call, routed)

    this.#forwards.set(call, originOfForward('preferred', response))
    return this.#forwardedResponse(call, response)
  }

  /** Converts a replica's response item into the response to its call. */
  #fromItem(call: Call, item: ResponseItem, head: HeadContext): Promise<Settled> | Settled {
    if (item.kind === 'silent' || item.kind === 'forward') return {}
    if (item.kind === 'streamed') return { json: item.stream }
    if (item.kind === 'retry')
      return this.#isLate() ? failure(call, TIMED_OUT) : { json: item.json, retryLater: true }

    if (call.method === 'eth_getTransactionReceipt' && nodeMayHaveReceipt(item, this.#deps))
      return this.#receiptAtNode(call, head)
    return this.#confirmed(call, item, head)
  }

  #openRoute(
    call: Call,
    routed: Routed,
    {
      item,
      untilMs = this.#limits.untilMs,
    }: { readonly item?: ForwardItem | undefined; readonly untilMs?: number },
  ): CallRoute {
    const { sources, devNodeOverride, findings, options } = this.#deps
    const { caller, ownCalls } = this.#limits
    // A call of the remainder is sent as if it had come alone, because `#remainder` counts its response.
    const isAlone = this.#isRemainder(item)
    const context = {
      routed,
      item,
      limits: { untilMs, caller, ownCalls },
      budget: isAlone ? new ResponseBudget(sources.isLowOnMemory) : this.#budget,
      hold: this.hold,
      mayStream: isAlone || !this.#isBatch,
      isPassedOn: true,
      mayRevert: devNodeOverride.isActive(),
      differs: findings?.covers(call),
      preconfirmations: options.preconfirmations,
    }
    return new CallRoute(call, context, sources)
  }

  /**
   * Opens the routes of all calls that the body's replica could not serve. If there are several, it sends
   * them in batches, instead of one by one, to replicas that store more data than that one.
   */
  async #rerouteTogether(routed: Routed): Promise<Map<Call, CallRoute>> {
    const routes = new Map<Call, CallRoute>()
    for (const [i, call] of this.#toReplicas.entries()) {
      const item = routed.kind === 'response' ? routed.response.items[i] : undefined
      if (item?.kind === 'forward') routes.set(call, this.#openRoute(call, routed, { item }))
    }

    if (routes.size > 1) await CallRoute.rerouteTogether([...routes.values()])
    return routes
  }

  /** Routes a read that the body's replica has not served. */
  async #route(call: Call, routed: Routed, item?: ForwardItem): Promise<Settled> {
    const { sources, transactions, devNodeOverride, options, clock } = this.#deps
    const { preconfirmations } = options
    const limits = this.#limits

    this.#referrals ??= this.#rerouteTogether(routed)
    const referrals = await this.#referrals
    let route = referrals.get(call) ?? this.#openRoute(call, routed, { item })
    referrals.delete(call)

    // Try the other replicas first. If a replica lacked the state for a trace, ask one to fetch that state.
    // Then try the nodes and upstreams, whose responses `compose` combines with a replica's for some methods.
    const { forwarder } = sources
    const masters = sources.masters.current()
    const lists = [options, limits.caller.forwardLists ?? {}]
    const { logsMax } = sources.settings()
    const replicas = () => replicasOfFeed(this.#deps.links)
    const parts = { limits, forwarder, masters, replicas, transactions, lists, logsMax, preconfirmations }
    const beyondReplicas = async (): Promise<Served> =>
      (await traceWithFetchedState(route)) ?? (await compose(route, parts)) ?? this.#noMaster()
    let served = (await route.fromReplicas()) ?? (await beyondReplicas())

    // Start over once a replica has the node's confirmation of a call that no node serves without it.
    if (route.lacksOnlyEvidence(served)) {
      this.#evidenceWait ??= new EvidenceWait(clock)
      const again = await this.#evidenceWait.reroute(() => this.#openRoute(call, routed, {}), limits)
      if (again !== undefined) {
        again.route.forwardedFor ??= route.forwardedFor
        route = again.route
        served = again.fromReplica ?? (await beyondReplicas())
      }
    }

    // If the call was forwarded for lack of state, make its response match what a replica with that state would return.
    if (isForwarded(served) && !devNodeOverride.isActive(call)) {
      const mayRepeat = this.#rebinds < REFETCHES_MAX
      served = await asIfWarm(route, served, { limits, forwarder, masters, clock, mayRepeat })
    }

    // A route is stale if its sources are no longer on the chain of the body's head.
    if (route.isStale) {
      this.staleHead = routed.head
      this.staleReads.add(call)
    }
    if (route.forwardedFor !== undefined)
      this.#forwards.set(call, originOfForward(route.forwardedFor, isForwarded(served) ? served : undefined))

    if (isForwarded(served)) return this.#forwardedResponse(call, served)
    const origin = route.hasCausedFetch ? FETCHED : originOfItem(served)
    return { ...(await this.#fromItem(call, served, routed.head)), origin }
  }

  /** Asks a node for a receipt that a replica has not found up to `head`. */
  async #receiptAtNode(call: Call, head: HeadContext): Promise<Settled> {
    const response = await this.#forward(call, { isOptional: true })
    if (response?.kind !== 'result') return success(call, { kind: 'result', json: 'null' })

    this.#forwards.set(call, originOfForward('unknown_transaction', response))

    // Return the node's receipt if its block is after `head`, and otherwise null. A replica has not found the
    // transaction up to `head`, so a receipt from those blocks means that the node is on another branch.
    // That does not hold for a dev node, so accept its receipts from all served blocks.
    const { devNodeOverride, options } = this.#deps
    const chainFrom = devNodeOverride.isActive() ? Infinity : 0
    const searched = { head, chainFrom, preconfirmations: options.preconfirmations }
    return this.#forwardedResponse(call, atServedHead(call.method, response, searched))
  }

  /**
   * Returns the replica's response. With a dev node such as anvil, whose state can change without a block, a
   * state read also goes to that node, and its response wins if they differ.
   */
  async #confirmed(
    call: Call,
    item: ResponseItem & { kind: 'responded' | 'encoded' },
    head: HeadContext,
  ): Promise<Settled> {
    const { devNodeOverride } = this.#deps
    const json = item.kind === 'responded' ? item.json : item.parts
    if (!devNodeOverride.isActive(call)) return { json }

    const own = typeof json === 'string' ? json : fromUtf8(joinParts(json))
    this.#limits.caller.explain?.('checked the state read against the dev node')
    const limited = { ...call, params: withEndpointLimits(call, this.#deps.sources.settings()) }
    const response = await devNodeOverride.compare(own, limited, { ...this.#limits, head })

    if (response !== undefined || item.usedClient) this.#forwards.set(call, originOfForward('dev_node'))
    else if (!this.#forwards.has(call)) this.#forwards.set(call, CONFIRMED)
    return response === undefined ? { json } : this.#forwardedResponse(call, response)
  }

  /** Converts the response to a forwarded read, and records whether a node or an upstream has produced it. */
  #forwardedResponse(call: Call, response: ForwardResponse): Settled {
    if (!response.isOwn) {
      if (response.isUpstream) this.#forwardedReads = 'upstream'
      else this.#forwardedReads ||= true
    }

    // A `rebind` resets `#forwardedReads`, because it repeats the reads. But a response that came with the
    // node's head, such as a read of `pending`, is kept if that is the new head. So record it in
    // `#hasMasterResponse` too, which is never reset.
    if (response.clientHead !== undefined) this.#hasMasterResponse = true
    return passOn(call, response)
  }

  /** Serves a call at a master: with `send` if it submits a transaction, and otherwise by forwarding it unchanged. */
  async #fromMaster(call: Call, send?: Transactions['send']): Promise<Settled> {
    this.#forwards.set(call, originAtMaster(call, this.#limits.caller))

    const request = send?.(call.params, this.#limits) ?? this.#forward(call, { mayStream: true })
    const response = (await request) ?? this.#noMaster()
    if (!response.isOwn) this.#hasMasterResponse = true
    return success(call, response)
  }

  /**
   * Forwards a call without pinning it. If the response may depend on a block that is not served yet, the
   * master must report its node's head with it (`reportHeadFrom`).
   */
  #forward(
    { method, params }: Call,
    options: ForwardOptions & { readonly mayStream?: boolean },
  ): Promise<ForwardResponse | undefined> {
    const { forwarder, head } = this.#deps.sources
    const served = head.served()
    const from = reportHeadFrom(method, needOf({ method, params }), served && { head: served, chainFrom: 0 })
    return forwarder.request({ method, params, reportHeadFrom: from, ...options }, this.#limits, this.#budget)
  }

  #noMaster(): ForwardResponse {
    return gatewayError(this.#isLate() ? TIMED_OUT : this.#deps.sources.coverage.masterError())
  }

  /** Serves a call in the gateway as a replica would, at the same head as the rest of the body. */
  async #serveLocally(call: Call): Promise<Settled> {
    const rejected = validateLocalCall(call, this.#limits)
    if (rejected !== undefined) return rejected
    if (call.method === 'eth_syncing')
      return success(call, { kind: 'result', json: JSON.stringify(encodeSyncing(this.#deps.syncStatus())) })

    // The chain id is known only once a member has connected, which the wait for the first head includes.
    if (this.#deps.links.identity() === undefined) await this.#headOfBody()
    const identity = this.#deps.links.identity()
    if (identity === undefined) return this.#unavailable(call)
    if (call.method === 'eth_chainId') return result(call, BigInt(identity.chainId))

    const head = await this.#headOfBody()
    return head === undefined ? this.#unavailable(call) : result(call, head.head.number)
  }

  #isLate(): boolean {
    return this.#deps.clock.nowMs() >= this.#limits.untilMs
  }

  #unavailable(call: Call): Settled {
    return failure(call, this.#isLate() ? TIMED_OUT : this.routingError('unavailable'))
  }

  /** Explains why the router has found no replica for the body. */
  routingError(outcome: 'unavailable' | 'late'): RpcError {
    const { router } = this.#deps.sources
    const expired = router.expiredLease()
    if (expired !== undefined) {
      const detail = `it serves only blocks up to finalized block ${expired.finalized.number}, by number or hash`
      return retryError('no_read_lease', detail)
    }

    const { minBlock, caller } = this.#limits
    const served = router.boundNow({ minBlock: 0, caller })
    if (served !== undefined && served.head.number < minBlock) return BELOW_MIN
    return outcome === 'late' ? TIMED_OUT : NO_REPLICA
  }

  /**
   * Returns the head that the body is bound to. If the body was sent to a replica and got no head, this does
   * not wait for one again, because the router already has.
   */
  #headOfBody(): Promise<HeadContext | undefined> {
    if (this.#head !== undefined) return this.#head

    const { router } = this.#deps.sources
    const routed = this.#bound
    if (routed === undefined)
      this.#head = router.head(this.#limits.minBlock, this.#limits.caller, this.#limits.untilMs)
    else this.#head = Promise.resolve('head' in routed ? routed.head : router.boundNow(this.#limits))
    return this.#head
  }
}

/**
 * Returns true if `--prefer-node` lists a call. Calls that read the transaction pool are excluded, because
 * their usual route already leads to the nodes.
 */
export function prefersNode(call: Call, { preferNode }: BatchDeps): boolean {
  return isListed(call, preferNode()) && !needOf(call).isPending && nonceRequestOf(call) === undefined
}

/**
 * Returns true if a replica has returned null, but a node may have a receipt. With `--preconfirmations`, it
 * may be from the next block. anvil gives the transaction of an impersonated sender a hash that replicas cannot derive.
 */
export function nodeMayHaveReceipt(item: ResponseItem, { options, devNodeOverride }: BatchDeps): boolean {
  const asksNode = options.preconfirmations === true || devNodeOverride.isActive()
  return asksNode && item.kind === 'responded' && hasNullResult(item.json)
}

/** Validates a call that the gateway serves itself. Returns its error response, or undefined if it is valid. */
export function validateLocalCall(call: Call, { caller }: RequestLimits): Settled | undefined {
  caller.explain?.(`the gateway served ${call.method} itself`)
  const rejected = paramsError(call.params, [])
  return rejected && failure(call, rejected)
}

/** Returns geth's error if the parameters do not have this shape. */
function paramsError(params: unknown, shape: readonly Param<unknown>[]): RpcError | undefined {
  try {
    readParams(params, ...shape)
    return undefined
  } catch (error) {
    if (error instanceof RpcFailure) return error.error
    throw error
  }
}

/** Builds the successful response to a call whose result is a quantity. */
export function result(call: Call, quantity: number | bigint): Settled {
  return success(call, { kind: 'result', json: `"0x${quantity.toString(16)}"` })
}
