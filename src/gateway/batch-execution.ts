/**
 * Slow path of the dispatcher: executes a body whose response cannot be passed through from a replica
 * unchanged. Each call is resolved from the replica's response, by a master, or by the gateway itself. All
 * calls of the body see the same head (P8 in docs/internals/promises.md).
 */
import { fromUtf8, joinParts } from '#lib/bytes.ts'
import type { Clock } from '#io/clock.ts'
import { MEMORY_POLL_INTERVAL_MS } from '#io/memory-guard.ts'
import type { HeadContext } from '#chain/block/head-context.ts'
import type { ResponseItem } from '#rpc/response.ts'
import { type Call, failure, type Settled, success } from './forward/calls.ts'
import { CODE, type RpcError, RpcFailure, TIMED_OUT } from '#rpc/errors.ts'
import { encodeSyncing, type SyncStatus } from '#rpc/sync-status.ts'
import { isMissingData } from '#rpc/dialect/client-errors.ts'
import { anyBytes } from '#rpc/decode/geth-hex.ts'
import { address, type Param, readParams, required } from '#rpc/decode/params.ts'
import type { FilterService } from './filters/filters.ts'
import { createFilterCallHandler } from './filters/filter-methods.ts'
import {
  type ForwardResponse,
  gatewayError,
  ON_OTHER_CHAIN,
  readForwardRequest,
  TOO_LARGE,
  UPSTREAM_DOWN,
  type ForwardRequest,
} from './forward/master-request.ts'
import { clusterCapabilities } from './forward/capabilities.ts'
import { clusterModules } from './forward/modules.ts'
import type { Forwarder } from './forward/forward.ts'
import type { DevNodeOverride } from './forward/dev-node-override.ts'
import {
  executeOnReplica,
  hasClientLeft,
  mayDifferWhenWarm,
  mayTraceAtNextHead,
  needsReplicaHistory,
} from './forward/cold-calls.ts'
import type { Holds } from './forward/hold.ts'
import { derivedFrom } from './forward/read-ahead.ts'
import { oldestBlockOf } from './routing/referral.ts'
import { feedOf, type Links } from './routing/links.ts'
import type { GatewayMetrics } from './metrics.ts'
import { atServedHead, needsMasterToConfirmAbsence } from './forward/transaction-lookup.ts'
import type { ResponseCache } from './cache/cache.ts'
import { UNKNOWN } from './transactions/pending-queries.ts'
import { type NonceRequest, nonceRequestOf } from './transactions/next-nonce.ts'
import type { Transactions } from './transactions/transactions.ts'
import type { Caller } from '#link/requests.ts'
import type { ForwardLists } from '#rpc/pass-through/table.ts'
import type { RouteResult, Router } from './routing/router.ts'
import { gatewayLimits } from './limits.ts'
import { retryError } from '#rpc/retry-reasons.ts'
import {
  CONFIRMED,
  type Origin,
  originAtMaster,
  originOfForward,
  originOfItem,
  reasonOf,
} from './forward/origin.ts'
import { prefersFallback } from './forward/fallback.ts'
import type { Coverage } from './routing/coverage.ts'
import type { GatewayEnforced } from '#gateway/routing/endpoint-settings.ts'
import { FEE_METHODS, feeResponse } from './forward/stand-in-settings.ts'
import { quantityText } from '#rpc/encode/encode.ts'
import { withinLogLimits } from './forward/log-limits.ts'
import { readOnReplica, readSplitLogs, splitLogQuery } from './forward/split-logs.ts'
import type { Link } from '#link/client.ts'
import { oldestLogsAmong } from './routing/referral.ts'
import { isWithin } from './routing/wait-policy.ts'
import { isConditionalSend } from '#rpc/method-table.ts'

/** Forwarded responses that a batch may hold while it waits for memory. */
const WAITING_BYTES_MAX = 1024 * 1024
const FORWARDED_BYTES_MAX = gatewayLimits.forwardedBytesMax.value
/** How often a body is repeated so that a replica can fetch the state of a call that the client has failed. */
const REFETCHES_MAX = 3
const NO_REPLICA = retryError('no_replica')
const BELOW_MIN = retryError('below_min_block')
const LOW_MEMORY = retryError('low_memory')
const OUT_OF_MEMORY = gatewayError(LOW_MEMORY)
/** No replica decodes these calls, and clients differ in the parameters that they accept. */
const POOL_PARAMS: Readonly<Record<string, readonly Param<unknown>[]>> = {
  eth_sendRawTransaction: [required((value, index) => anyBytes(value, { index, type: 'hexutil.Bytes' }))],
  txpool_content: [],
  txpool_contentFrom: [required(address)],
  txpool_inspect: [],
  txpool_status: [],
}

export interface RequestLimits {
  readonly minBlock: number
  readonly untilMs: number
  readonly caller: Caller
}

export interface DispatcherDeps {
  readonly settings: () => GatewayEnforced
  readonly filters: FilterService
  readonly router: Router
  readonly forward: Forwarder
  readonly forwardLists: ForwardLists
  readonly preconfirmations?: boolean | undefined
  readonly holds: Holds
  readonly devNodeOverride: DevNodeOverride
  readonly transactions: Transactions
  readonly cache: Pick<ResponseCache, 'route'>
  readonly syncStatus: () => SyncStatus | undefined
  readonly links: Links
  readonly coverage: Coverage
  readonly clock: Clock
  readonly metrics: GatewayMetrics
  /** Reports memory pressure. See MemoryGuard. */
  readonly isShort: (wantedBytes?: number) => boolean
}

export class BatchExecution {
  /** The body's head, if a read failed because the execution clients have left it. See hold.ts. */
  staleHead: HeadContext | undefined
  /** The reads that failed for that reason. */
  readonly staleReads = new Set<Call>()
  readonly #deps: DispatcherDeps
  readonly #limits: RequestLimits
  #bound: Promise<RouteResult> | undefined
  #toReplicas: readonly Call[] = []
  #head: Promise<HeadContext | undefined> | undefined
  /** Who else produced a response to a read. A response that a replica's has replaced does not count. */
  #forwardedReads: boolean | 'upstream' = false
  #hasMasterResponse = false
  #forwardedBytes = 0
  /** What was forwarded before the last `bind`. */
  #beforeBind: { readonly reads: boolean | 'upstream'; readonly bytes: number } = { reads: false, bytes: 0 }
  #rebinds = 0
  /** The calls that needed an execution client. They still count as such if a replica answers after a rebind. */
  readonly #forwards = new Map<Call, Origin>()
  #filterCalls: ReturnType<typeof createFilterCallHandler> | undefined

  constructor(deps: DispatcherDeps, limits: RequestLimits) {
    this.#deps = deps
    this.#limits = limits
  }

  async settle(call: Call): Promise<Settled> {
    const settled = await this.#settle(call)
    const forward = this.#forwards.get(call)
    return {
      ...settled,
      origin: forward ?? (await this.#replicaOrigin(call)),
      atMs: this.#deps.clock.nowMs(),
    }
  }

  async #replicaOrigin(call: Call): Promise<Origin | undefined> {
    const routed = call.where === 'replica' ? await this.#bound : undefined
    if (routed?.kind !== 'response') return undefined
    const item = routed.response.items[this.#toReplicas.indexOf(call)]
    return item && originOfItem(item, routed)
  }

  #settle(call: Call): Promise<Settled> | Settled {
    if (call.where === 'replica') return this.#fromReplica(call)
    if (call.where === 'gateway') return this.#serveLocally(call)
    if (call.where === 'filter') {
      const bound = () => this.#headOfBody()
      this.#filterCalls ??= createFilterCallHandler({ ...this.#limits, filters: this.#deps.filters, bound })
      return this.#filterCalls(call)
    }
    const shape = POOL_PARAMS[call.method]
    const rejected = shape && paramsError(call.params, shape)
    if (rejected !== undefined) return failure(call, rejected)
    const { transactions } = this.#deps
    if (isConditionalSend(call.method))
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

  /** Whether an execution client or an upstream produced one of the responses. */
  get forwarded(): boolean | 'upstream' {
    return this.#forwardedReads || this.#hasMasterResponse
  }

  /** Binds the following calls to the head of a replica's responses or, without those, to the head at their first use. */
  bind(routed: RouteResult | undefined, toReplicas: readonly Call[]): void {
    this.#bound = routed && Promise.resolve(routed)
    this.#toReplicas = toReplicas
    this.#head = undefined
    this.#beforeBind = { reads: this.#forwardedReads, bytes: this.#forwardedBytes }
    this.staleHead = undefined
    this.staleReads.clear()
  }

  /** Binds the body to the head of new responses from a replica. Its reads must then be settled again. */
  rebind(routed: RouteResult | undefined): void {
    this.#forwardedReads = this.#beforeBind.reads
    this.#forwardedBytes = this.#beforeBind.bytes
    this.#rebinds++
    this.bind(routed, this.#toReplicas)
  }

  /** Returns the head that the whole body was bound to, for the response headers. */
  async boundTo(): Promise<{ head?: HeadContext; verifiedNumber?: number }> {
    const routed = this.#bound && (await this.#bound)
    if (routed?.kind === 'response') {
      const { verifiedNumber } = routed.response
      return { head: routed.head, ...(verifiedNumber !== undefined && { verifiedNumber }) }
    }
    const head = await this.#head
    return head === undefined ? {} : { head }
  }

  async #fromReplica(call: Call): Promise<Settled> {
    const routed = (await this.#bound) as RouteResult
    if (routed.kind === 'late') return failure(call, TIMED_OUT)
    if (routed.kind === 'unavailable') return this.#unavailable(call)
    this.#forwardedReads ||= routed.forwarded ?? false
    const item = routed.response.items[this.#toReplicas.indexOf(call)]
    switch (item?.kind) {
      case undefined: // fewer items than calls: a faulty replica omitted this one
        return failure(call, NO_REPLICA)
      case 'silent':
        return {}
      case 'responded':
      case 'encoded':
        if (call.method === 'eth_getTransactionReceipt' && mayBePreconfirmed(item, this.#deps))
          return this.#preconfirmed(call, routed.head)
        return this.#confirmed(call, item, routed.head)
      case 'streamed':
        return { json: item.stream }
      case 'retry':
        return { json: item.json, retryLater: true }
      case 'forward':
        return this.#forwardUnserved(call, item, routed)
    }
  }

  /** Asks an execution client for a receipt that no block up to `head` has. */
  async #preconfirmed(call: Call, head: HeadContext): Promise<Settled> {
    const response = await this.#forward({ method: call.method, params: call.params, hasFallback: true })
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
    const response = await devNodeOverride.compare(own, call, { ...this.#limits, head })
    if (response !== undefined || item.usedClient) this.#forwards.set(call, originOfForward('dev_node'))
    else if (!this.#forwards.has(call)) this.#forwards.set(call, CONFIRMED)
    return response === undefined ? { json } : this.#forwardedResponse(call, response)
  }

  #forwardedResponse(call: Call, response: ForwardResponse): Settled {
    this.#forwardedReads = response.isUpstream ? 'upstream' : this.#forwardedReads || true
    if (response.clientHead !== undefined) this.#hasMasterResponse = true // it may outlast a `rebind`
    return success(call, response)
  }

  /** Forwards a call that the replica cannot serve but a master may. */
  async #forwardUnserved(
    call: Call,
    item: ResponseItem & { kind: 'forward' },
    { head, from }: RouteResult & { kind: 'response' },
  ): Promise<Settled> {
    if (call.method === 'eth_capabilities')
      return success(call, clusterCapabilities(item.otherwise, this.#deps.links.all('master')))
    if (call.method === 'rpc_modules') {
      const offered = await this.#forward({ method: call.method, hasFallback: true })
      if (offered !== undefined) this.#forwards.set(call, originOfForward('client_only', offered))
      const lists = [this.#deps.forwardLists, this.#limits.caller.forwardLists ?? {}]
      return success(call, clusterModules(item.otherwise, offered, lists))
    }
    // A stand-in has searched no block, so everything up to the head is older than its range.
    const status = from?.lastStatus()?.status
    const searched = { head, chainFrom: status?.kind === 'status' ? status.chainFrom : head.head.number + 1 }
    const read = readForwardRequest(item.request)
    const isAbsent = read.reason === 'unknown_block' || 'result' in JSON.parse(item.otherwise)
    const request: ForwardRequest = {
      ...read,
      head,
      chainFrom: searched.chainFrom,
      hasFallback: !needsMasterToConfirmAbsence(call.method) && isAbsent,
    }
    if (call.method === 'drover_transactionStatus')
      return this.#fromMaster(call, async (params, limits) => {
        const response = await this.#deps.transactions.status((params as [string])[0], searched, limits)
        return request.isAtReplica === true && response === UNKNOWN ? undefined : response // see mayBeFalseNegative
      })
    // With preconfirmations, the client may have a receipt from after the served head.
    const isPoll = call.method === 'eth_getTransactionReceipt' && !this.#deps.preconfirmations
    const isMissing = isPoll && (read.reason === 'old_block' || read.reason === 'replica_down')
    if (isMissing && (await this.#deps.transactions.isUnmined(call.params, searched, this.#limits)))
      return success(call, { kind: 'result', json: 'null' })
    let response = await (request.reason === 'no_rules' && FEE_METHODS.test(call.method)
      ? this.#forwardFee(request, head)
      : this.#forwardOlder(request, { head, from }))
    if (response !== undefined || !request.hasFallback)
      this.#forwards.set(call, originOfForward(reasonOf(request), response))
    response &&= withinLogLimits(request, response, this.#deps.settings().logsMax)
    if (response === OUT_OF_MEMORY) return failure(call, LOW_MEMORY)
    const isUnanswered = response === undefined || response === UPSTREAM_DOWN
    if (isUnanswered && !request.hasFallback && this.#isLate()) return failure(call, TIMED_OUT)
    if (response === UPSTREAM_DOWN) return failure(call, retryError('no_upstream'))
    if (response === ON_OTHER_CHAIN) {
      this.#markStale(call, head)
      return request.hasFallback
        ? { json: item.otherwise }
        : failure(call, retryError('client_on_other_chain'))
    }
    const { coverage, links } = this.#deps
    // A master that is down now is expected to return, so the replica's error is not final.
    const isTransient = () => !request.hasFallback && coverage.expectsMaster() && isFinalError(item.otherwise)
    if (
      response === undefined &&
      (needsMasterToConfirmAbsence(call.method) || nonceRequestOf(request) || isTransient())
    )
      return failure(call, coverage.masterError())
    const isHeld = request.held === true || request.isAtReplica === true
    const fallback = { json: item.otherwise, retryLater: isRetryable(item.otherwise) }
    if (this.#deps.devNodeOverride.isActive(call)) {
      // A dev node may have reverted to a block before the served head.
      if (isMissingData(response?.errorKind) && isHeld) response = await this.#forwardRead(call)
    } else if (response !== undefined && request.held === true) {
      if (isStale({ call, request }, response, head)) {
        this.#markStale(call, head)
        return fallback.retryLater ? fallback : failure(call, retryError('client_left_block'))
      }
      if (
        fallback.retryLater &&
        (mayDifferWhenWarm(call, response) || needsReplicaHistory(request, response))
      ) {
        this.#forwards.set(call, originOfForward(reasonOf(request)))
        const json = await executeOnReplica(call, { ...this.#limits, head }, this.#deps)
        if (json !== undefined) return { json }
        await this.#repeatIfClientLeft(call, head)
      } else if (fallback.retryLater && mayTraceAtNextHead(call, this.#deps.links.all('master')))
        await this.#repeatIfClientLeft(call, head)
    }
    const masters = links.all('master')
    if (response === undefined || prefersFallback(request, response, { ...fallback, masters })) {
      if (request.isReplicaStalled === true) this.#markStale(call, head) // repeat the body until that replica is back
      return fallback
    }
    // For these reasons a replica forwards a transaction that it has found, but cannot encode.
    const isFound = request.reason === 'client_only' || request.reason === 'no_rules'
    const chainFrom = isFound ? Infinity : searched.chainFrom
    return this.#forwardedResponse(
      call,
      atServedHead(call.method, response, { head, chainFrom, preconfirmations: this.#deps.preconfirmations }),
    )
  }

  /** These methods name no block, so their results are derived from calls that can be pinned to the served head. */
  async #forwardFee(request: ForwardRequest, head: HeadContext): Promise<ForwardResponse | undefined> {
    const at = { number: quantityText(head.head.number), hash: head.head.hash }
    const responses: (ForwardResponse | undefined)[] = []
    const derived = await feeResponse(request.method, {
      head,
      settings: this.#deps.settings(),
      request: async (method, params) => {
        responses.push(await this.#forward({ method, params, at, reason: request.reason }))
        return responses.at(-1)
      },
    })
    if (derived === undefined) {
      const last = responses.at(-1)
      return last === undefined || last.isOwn ? last : this.#forward(request)
    }
    return responses.every((one) => one?.isShared) ? { ...derived, isShared: true } : derived
  }

  /** A client that proves only its own head can supply the state at the next served head. */
  async #repeatIfClientLeft(call: Call, head: HeadContext): Promise<void> {
    if (this.#rebinds < REFETCHES_MAX && (await hasClientLeft(head, this.#limits, this.#deps)))
      this.#markStale(call, head)
  }

  #markStale(call: Call, head: HeadContext): void {
    this.staleHead = head
    this.staleReads.add(call)
  }

  async #fromMaster(call: Call, send?: Transactions['send']): Promise<Settled> {
    this.#forwards.set(call, originAtMaster(call, this.#limits.caller))
    const response = await (send?.(call.params, this.#limits) ?? this.#forward(call))
    if (response === undefined)
      return failure(call, this.#isLate() ? TIMED_OUT : this.#deps.coverage.masterError())
    if (response.isOwn && response.kind === 'error')
      return failure(call, JSON.parse(response.json) as RpcError)
    if (!response.isOwn) this.#hasMasterResponse = true
    return success(call, response)
  }

  /** Forwards a read. Of a log query that begins before the blocks of every replica, it forwards only that part. */
  #forwardOlder(
    request: ForwardRequest,
    { head, from }: { readonly head: HeadContext; readonly from: Link | undefined },
  ): Promise<ForwardResponse | undefined> {
    if (request.method !== 'eth_getLogs' || from === undefined) return this.#forwardRead(request)
    const { links, clock } = this.#deps
    const replicas = links.within(feedOf(from.member)).all('replica')
    const oldest = oldestLogsAmong([from, ...replicas.filter((link) => isWithin(1, link, head, clock))])
    const split = splitLogQuery(request, { oldest, head })
    if (split === undefined) return this.#forwardRead(request)
    this.#limits.caller.explain?.(`split eth_getLogs at the replicas' oldest block, ${oldest}`)
    return readSplitLogs(split, {
      logsMax: this.#deps.settings().logsMax,
      forward: (part) => this.#forward(part),
      readLocally: async (part) => {
        const bytesMax = FORWARDED_BYTES_MAX - this.#forwardedBytes
        const response = await readOnReplica(part, { ...this.#limits, head, bytesMax }, this.#deps.router)
        this.#forwardedBytes += response?.json.length ?? 0
        return response
      },
    })
  }

  #forwardRead(call: ForwardRequest): Promise<ForwardResponse | undefined> {
    const search = this.#deps.transactions.planPoolSearch(call, this.#limits.caller.client)
    const nonceRequest = nonceRequestOf(call)
    return nonceRequest === undefined
      ? this.#forward({ ...call, ...search })
      : this.#withNextNonce(nonceRequest)
  }

  async #withNextNonce({ address, withNonce }: NonceRequest): Promise<ForwardResponse | undefined> {
    const nonce = await this.#deps.transactions.pendingNonce(address, this.#limits)
    if (withNonce === undefined || nonce?.kind !== 'result') return nonce
    const response = await this.#forward(withNonce(JSON.parse(nonce.json) as string))
    return response?.isOwn || response === TOO_LARGE ? response : response && derivedFrom(nonce, response)
  }

  /**
   * Forwards a call within the batch's size limit. All responses of a batch stay in memory until the last one
   * arrives.
   */
  async #forward(call: ForwardRequest): Promise<ForwardResponse | undefined> {
    if (this.#forwardedBytes > FORWARDED_BYTES_MAX) return TOO_LARGE
    const { forward, holds, isShort, clock } = this.#deps
    while (isShort()) {
      // A batch that holds responses gives up, which frees their memory.
      if (this.#forwardedBytes > WAITING_BYTES_MAX) return OUT_OF_MEMORY
      if (clock.nowMs() >= this.#limits.untilMs || this.#limits.caller.signal.aborted) return OUT_OF_MEMORY
      await clock.sleep(MEMORY_POLL_INTERVAL_MS)
    }
    const response = await forward.request(holds.watch(call), this.#limits)
    // A response that was dropped under memory pressure must not look as if no execution client had it.
    if (isShort(response?.json.length) && response === undefined) return OUT_OF_MEMORY
    this.#forwardedBytes += response?.json.length ?? 0
    return this.#forwardedBytes > FORWARDED_BYTES_MAX ? TOO_LARGE : response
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
    const { router } = this.#deps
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
    const { router } = this.#deps
    this.#head ??=
      this.#bound?.then((routed) =>
        routed.kind === 'response' ? routed.head : router.boundNow(this.#limits),
      ) ?? router.head(this.#limits.minBlock, this.#limits.caller, this.#limits.untilMs)
    return this.#head
  }
}

/**
 * Returns true if the execution clients have left the block of a call: they have dropped it, or it is the
 * served head and they keep no state or proofs below their own.
 */
function isStale(
  { call, request }: { readonly call: Call; readonly request: ForwardRequest },
  { errorKind }: ForwardResponse,
  { head, finalized }: HeadContext,
): boolean {
  if (errorKind === 'prunedState') return JSON.stringify(request.params).includes(head.hash)
  const number = oldestBlockOf(call)
  return errorKind === 'unknownBlock' && !(typeof number === 'number' && number <= finalized.number)
}

/** Returns true for a replica's null, which with `--preconfirmations` is not the last word on a receipt. */
export function mayBePreconfirmed(item: ResponseItem, { preconfirmations }: DispatcherDeps): boolean {
  return preconfirmations === true && item.kind === 'responded' && item.json.endsWith('"result":null}')
}

function isFinalError(response: string): boolean {
  const { error } = JSON.parse(response) as { readonly error?: RpcError }
  return error !== undefined && error.code !== CODE.limit
}

function isRetryable(response: string): boolean {
  const { error } = JSON.parse(response) as { readonly error?: RpcError }
  return error?.code === CODE.limit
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
