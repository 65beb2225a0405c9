/**
 * Slow path of the dispatcher: executes a body whose response cannot be passed through from a replica
 * unchanged. Each call is resolved from the replica's response, by a master, or by the gateway itself. All
 * calls of the body see the same head (P8 in docs/internals/promises.md).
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
import { compose } from './composite-methods.ts'
import { createFilterCallHandler } from '#gateway/filters/filter-methods.ts'
import type { FilterService } from '#gateway/filters/filters.ts'
import { CallRoute, type CallRouteDeps } from '#gateway/forward/call-route.ts'
import { type Call, type Calls, failure, type Settled } from '#gateway/calls/calls.ts'
import { success } from '#gateway/forward/success.ts'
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
import type { Links } from '#gateway/routing/links.ts'
import type { CallLimits } from '#gateway/routing/route-loop.ts'
import type { Routed, RouteResult } from '#gateway/routing/router.ts'
import type { Transactions } from '#gateway/transactions/transactions.ts'
import { withEndpointLimits } from '#ethereum/rpc/node-load/endpoint-limits.ts'
import { denialOf } from '#gateway/calls/policy.ts'
import { isListed } from '#gateway/forward/prefer-node.ts'
import { nonceRequestOf } from '#gateway/transactions/next-nonce.ts'
import { isNodeHead } from '#ethereum/chain/block/decided-head.ts'

/** How often a body is repeated so that a replica can fetch the state of a call that the node has failed. */
const REFETCHES_MAX = 3
const NO_REPLICA = retryError('no_replica')
const BELOW_MIN = retryError('below_min_block')
/** No replica decodes these calls, and execution clients differ in the parameters that they accept. */
const POOL_PARAMS: Readonly<Record<string, readonly Param<unknown>[]>> = {
  eth_sendRawTransaction: [required((value, index) => anyBytes(value, { index, type: 'hexutil.Bytes' }))],
  txpool_content: [],
  txpool_contentFrom: [required(address)],
  txpool_inspect: [],
  txpool_status: [],
}

export interface RequestLimits extends CallLimits {
  readonly minBlock: number
}

export interface BatchDeps {
  /** Who serves reads. */
  readonly sources: CallRouteDeps
  readonly openHold: OpenHold
  readonly filters: FilterService
  readonly transactions: Transactions
  readonly devNodeOverride: DevNodeOverride
  readonly links: Pick<Links, 'identity'>
  /** Returns the current value of `--prefer-node`. */
  readonly preferNode: () => readonly string[]
  readonly syncStatus: () => SyncStatus | undefined
  readonly options: ForwardLists & { readonly preconfirmations?: boolean | undefined }
  readonly clock: Clock
}

export class BatchExecution {
  /** The body's head, if a read failed because the nodes have left it. See hold.ts. */
  staleHead: HeadContext | undefined
  /** The reads that failed for that reason. */
  readonly staleReads = new Set<Call>()
  readonly hold: Hold
  readonly #deps: BatchDeps
  readonly #isBatch: boolean
  readonly #budget: ResponseBudget
  readonly #limits: RequestLimits
  #bound: RouteResult | undefined
  #toReplicas: readonly Call[] = []
  #head: Promise<HeadContext | undefined> | undefined
  /** Who else produced a response to a read. A response that a replica's has replaced does not count. */
  #forwardedReads: boolean | 'upstream' = false
  #hasMasterResponse = false
  /** What was forwarded before the last `bind`. */
  #beforeBind: { readonly reads: boolean | 'upstream'; readonly bytes: number } = { reads: false, bytes: 0 }
  #rebinds = 0
  /** The routes of the calls that the body's replica has passed on, until each is taken. */
  #referrals: Promise<Map<Call, CallRoute>> | undefined
  /** The calls that needed a node. They still count as such if a replica answers after a rebind. */
  readonly #forwards = new Map<Call, Origin>()
  #filterCalls: ReturnType<typeof createFilterCallHandler> | undefined

  constructor({ batch }: Pick<Calls, 'batch'>, limits: RequestLimits, deps: BatchDeps) {
    this.hold = deps.openHold(limits)
    this.#isBatch = batch
    this.#budget = new ResponseBudget(deps.sources.isShort)
    this.#deps = deps
    this.#limits = limits
  }

  async settle(call: Call): Promise<Settled> {
    const settled = await this.#settle(call)
    return { ...settled, origin: this.#forwards.get(call) ?? settled.origin, atMs: this.#deps.clock.nowMs() }
  }

  #settle(call: Call): Promise<Settled> | Settled {
    if (call.where === 'replica') return this.#fromReplica(call)
    if (call.where === 'gateway') return this.#serveLocally(call)
    if (call.where === 'filter') {
      const bound = () => this.#headOfBody()
      const { forwardLists = {} } = this.#limits.caller
      const lists = [this.#deps.options, forwardLists, { denyMethods: forwardLists.deny }]
      this.#filterCalls ??= createFilterCallHandler(
        { ...this.#limits, filters: this.#deps.filters, bound },
        (method) => denialOf({ method }, lists) !== undefined,
      )
      return this.#filterCalls(call)
    }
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

  /** Binds the following calls to the head of a replica's responses or, without those, to the head at their first use. */
  bind(routed: RouteResult | undefined, toReplicas: readonly Call[]): void {
    this.#bound = routed
    this.#toReplicas = toReplicas
    this.#head = this.#referrals = undefined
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

  /** Returns the head that the whole body was bound to, for the response headers. */
  async boundTo(): Promise<{ head?: HeadContext; verifiedNumber?: number }> {
    const routed = this.#bound
    if (routed?.kind === 'response') {
      const { verifiedNumber } = routed.response
      return { head: routed.head, ...(verifiedNumber !== undefined && { verifiedNumber }) }
    }
    const head = routed?.kind === 'standIn' ? routed.head : await this.#head
    if (head === undefined) return {}
    const { earlier, standIn } = this.#deps.sources
    const common = await earlier?.commonBlock(head)
    return {
      head,
      ...(isNodeHead(head) && { verifiedNumber: Math.min(common?.number ?? 0, standIn.verifiedNumber ?? 0) }),
    }
  }

  async #fromReplica(call: Call): Promise<Settled> {
    const routed = this.#bound as RouteResult
    if (call.notification) return {}
    if (routed.kind === 'late') return failure(call, TIMED_OUT)
    if (routed.kind === 'unavailable') return this.#unavailable(call)
    if (routed.kind === 'standIn')
      return prefersNode(call, this.#deps) ? this.#fromNodeFirst(call, routed) : this.#route(call, routed)
    const item = routed.response.items[this.#toReplicas.indexOf(call)]
    // Only a faulty replica omits an item.
    if (item === undefined) return failure(call, NO_REPLICA)
    const settled = await (item.kind === 'forward'
      ? this.#route(call, routed, item)
      : this.#fromItem(call, item, routed.head))
    return { origin: originOfItem(item, routed.isCached), ...settled }
  }

  async #fromNodeFirst(call: Call, routed: Routed): Promise<Settled> {
    // The other half of the time is for a replica, in case the node hangs.
    const untilMs = (this.#deps.clock.nowMs() + this.#limits.untilMs) / 2
    const response = await this.#openRoute(call, routed, { untilMs }).fromNodes()
    if (response === undefined) return this.#route(call, routed)
    this.#forwards.set(call, originOfForward('preferred', response))
    return this.#forwardedResponse(call, response)
  }

  #fromItem(call: Call, item: ResponseItem, head: HeadContext): Promise<Settled> | Settled {
    if (item.kind === 'silent' || item.kind === 'forward') return {}
    if (item.kind === 'streamed') return { json: item.stream }
    if (item.kind === 'retry')
      return this.#isLate() ? failure(call, TIMED_OUT) : { json: item.json, retryLater: true }
    return call.method === 'eth_getTransactionReceipt' && mayBePreconfirmed(item, this.#deps)
      ? this.#preconfirmed(call, head)
      : this.#confirmed(call, item, head)
  }

  #openRoute(
    call: Call,
    routed: Routed,
    {
      item,
      untilMs = this.#limits.untilMs,
    }: { readonly item?: ForwardItem | undefined; readonly untilMs?: number },
  ): CallRoute {
    const {
      sources,
      devNodeOverride,
      options: { preconfirmations },
    } = this.#deps
    const { caller, ownCalls } = this.#limits
    const limits = { untilMs, caller, ownCalls }
    const budget = this.#budget
    const hold = this.hold
    const mayStream = !this.#isBatch
    const mayRevert = devNodeOverride.isActive()
    return new CallRoute(
      call,
      { routed, item, limits, budget, hold, mayStream, isPassedOn: true, mayRevert, preconfirmations },
      sources,
    )
  }

  async #referTogether(routed: Routed): Promise<Map<Call, CallRoute>> {
    const routes = this.#toReplicas.flatMap((call, i) => {
      const item = routed.kind === 'response' ? routed.response.items[i] : undefined
      return item?.kind === 'forward' ? [[call, this.#openRoute(call, routed, { item })] as const] : []
    })
    if (routes.length > 1) await CallRoute.referTogether(routes.map(([, route]) => route))
    return new Map(routes)
  }

  /** Routes a read that the body's replica has not served. */
  async #route(call: Call, routed: Routed, item?: ForwardItem): Promise<Settled> {
    const { sources, transactions, devNodeOverride, options, clock } = this.#deps
    const { preconfirmations } = options
    const limits = this.#limits
    const referrals = await (this.#referrals ??= this.#referTogether(routed))
    const route = referrals.get(call) ?? this.#openRoute(call, routed, { item })
    referrals.delete(call)
    const nodes = { limits, forwarder: sources.forwarder, masters: sources.masters.current() }
    const lists = [options, limits.caller.forwardLists ?? {}]
    const { logsMax } = sources.settings()
    let served =
      (await route.fromReplicas()) ??
      (await traceWithFetchedState(route)) ??
      (await compose(route, { ...nodes, transactions, lists, logsMax, preconfirmations })) ??
      this.#noMaster()
    if (isForwarded(served) && !devNodeOverride.isActive(call))
      served = await asIfWarm(route, served, { ...nodes, clock, mayRepeat: this.#rebinds < REFETCHES_MAX })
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

  /** Asks a node for a receipt that no block up to `head` has. */
  async #preconfirmed(call: Call, head: HeadContext): Promise<Settled> {
    const response = await this.#forward(call, { isOptional: true })
    if (response?.kind !== 'result') return success(call, { kind: 'result', json: 'null' })
    this.#forwards.set(call, originOfForward('unknown_transaction', response))
    const searched = { head, chainFrom: 0, preconfirmations: true }
    return this.#forwardedResponse(call, atServedHead(call.method, response, searched))
  }

  /** Returns the replica's response, unless a dev node overrides it. */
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

  #forwardedResponse(call: Call, response: ForwardResponse): Settled {
    if (!response.isOwn)
      this.#forwardedReads = response.isUpstream ? 'upstream' : this.#forwardedReads || true
    if (response.clientHead !== undefined) this.#hasMasterResponse = true // it may outlast a `rebind`
    return success(call, response)
  }

  async #fromMaster(call: Call, send?: Transactions['send']): Promise<Settled> {
    this.#forwards.set(call, originAtMaster(call, this.#limits.caller))
    const response =
      (await (send?.(call.params, this.#limits) ?? this.#forward(call, { mayStream: true }))) ??
      this.#noMaster()
    if (!response.isOwn) this.#hasMasterResponse = true
    return success(call, response)
  }

  /** Forwards a call without pinning it. */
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
   * Returns the head of the replica's responses, if there are any. A body that has already waited for those
   * does not wait again.
   */
  #headOfBody(): Promise<HeadContext | undefined> {
    const { router } = this.#deps.sources
    const routed = this.#bound
    this.#head ??= routed
      ? Promise.resolve('head' in routed ? routed.head : router.boundNow(this.#limits))
      : router.head(this.#limits.minBlock, this.#limits.caller, this.#limits.untilMs)
    return this.#head
  }
}

/** Returns true if `--prefer-node` lists a call. One that needs the pool reaches the nodes by its usual route. */
export function prefersNode(call: Call, { preferNode }: BatchDeps): boolean {
  return isListed(call, preferNode()) && !needOf(call).isPending && nonceRequestOf(call) === undefined
}

/** Returns true for a replica's null, which with `--preconfirmations` is not the last word on a receipt. */
export function mayBePreconfirmed(item: ResponseItem, { options }: BatchDeps): boolean {
  return options.preconfirmations === true && item.kind === 'responded' && hasNullResult(item.json)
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

export function result(call: Call, quantity: number | bigint): Settled {
  return success(call, { kind: 'result', json: `"0x${quantity.toString(16)}"` })
}
