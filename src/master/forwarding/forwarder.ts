/**
 * Forwards JSON-RPC calls from gateways and replicas to the node. The node has no protection of its own, so
 * the forwarder rejects the methods that sign, control the node or write files. Each call needs one of a
 * fixed number of *permits*, and passes the *gate* (node-gate.ts), which limits its time and output. A
 * *heavy* call, such as a trace, has a `weight` above 0 and tighter limits. Errors and results are translated
 * into geth's.
 *
 * The forwarder sets no deadline beyond the caller's. If the caller gives up, the call keeps its permit for
 * as long as the node still works on it, so the concurrency limit also covers calls that have timed out.
 *
 * The node may be ahead of the served head, or on another branch. There are two checks for that:
 * - A call that cannot be pinned by a block hash carries a block of the served chain (`at`). That block must
 *   be canonical on the node before and after the call, or the gateway retries on another master.
 * - A call that is not pinned at all carries a block number (`reportHeadFrom`). If its response may depend on
 *   that block or a later one, the forwarder adds the node's head, so that the gateway can hold the response
 *   until it serves that head.
 *
 * A call about finalized blocks needs neither check, and may be served from the *history cache*, which keeps
 * the node's responses about such blocks (history-cache.ts).
 *
 * A call passes through these methods of `Forwarder`: `handle` validates it, `#send` acquires a permit,
 * `#respond` checks the node's chain, and `#execute` sends it to the node.
 */
import { LRUCache } from 'lru-cache'
import { orAborted } from '#base/lib/abort.ts'
import { fromUtf8 } from '#base/lib/bytes.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import { shareFreshRead } from '#base/lib/fresh-read.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Caller } from '#cluster/link/requests.ts'
import type { LinkHandler } from '#cluster/link/server-deps.ts'
import type { RetryItem, RpcResponse } from '#ethereum/rpc/server/response.ts'
import { CODE, errorText, RpcFailure } from '#ethereum/rpc/server/errors.ts'
import { isSend, methodOf } from '#ethereum/rpc/methods/method-table.ts'
import { hasForbiddenParams } from '#ethereum/rpc/pass-through/forbidden.ts'
import { type NamedHash, needOf } from '#ethereum/rpc/methods/need.ts'
import {
  blockNamedBy,
  lookUp,
  mayRevealBlock,
  type Outcome,
  requestHead,
} from '#ethereum/rpc/client/revealed-head.ts'
import { CLIENT_HEAD, type ClientState } from '#cluster/link/codec/master-status.ts'
import type { ConnectionPool, PooledCall } from '#master/client/connection-pool.ts'
import type { Requester, RpcError, RpcOutcome } from '#master/client/calls.ts'
import type { RequestCause } from '#master/client/request-count.ts'
import {
  classifyError,
  isMissingData,
  methodNotFound,
  toGethError,
  withKind,
} from '#ethereum/rpc/dialect/client-errors.ts'
import { toGethResult } from '#ethereum/rpc/dialect/client-results.ts'
import { isForwardable } from '#master/client/ipc-allowlist.ts'
import type { MasterMetrics } from '#master/metrics.ts'
import { createCallAdapter } from '#master/profile/adapt-calls.ts'
import type { ClientProfile } from '#master/profile/profile.ts'
import { type ExtraKind, ExtraRequests, type Waiter } from './extra-requests.ts'
import { diagnoseError } from './diagnose-error.ts'
import { type HistoryCache, type Read, toLinkResponse } from './history-cache.ts'
import { ForwardPermits } from './forward-permits.ts'
import { type ChainView, type Delivery, SentTransactions } from './sent-transactions.ts'
import {
  type AbsenceQuery,
  PROVE_ABSENCE,
  RECORD_TRANSACTION,
  type SentTransaction,
} from '#cluster/link/codec/sent-transactions.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import type { Throttle } from '#base/io/net/http.ts'
import { masterLimits } from '#master/limits.ts'
import { isHeavy, workloadOf } from '#ethereum/rpc/node-load/workload.ts'
import { type GatedCall, type GateDeps, NodeGate } from './node-gate.ts'
import { type CheckRequest, PORTABLE_METHODS, type ReportRequest } from '#ethereum/chain/call-profile.ts'
import {
  type FindingSets,
  serveFindings,
  SYNC_FINDINGS,
  type SyncRequest,
} from '#cluster/link/findings/sync.ts'
import type { PortableCalls } from './portable/portable-calls.ts'
import { ResponseMemory } from './response-memory.ts'
import type { Workload } from '#ethereum/rpc/pass-through/table.ts'
import { hasTraceFormat } from '#ethereum/rpc/dialect/trace-format.ts'
import type { Spools } from '#base/io/storage/spools.ts'
import { ResponseSpool } from './response-spool.ts'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'

/**
 * While the node refuses `eth_getProof`, only one such request in this many is passed on to it, to see
 * whether it still does. Replicas send one for each account that they lack, so there can be many.
 */
const REFUSED_PROOFS_PER_RETRY = 256

/**
 * How long a call may run, counted from its start, if its caller has abandoned it. geth has no timeout for
 * searches and estimates, so they must be cancelled. Other nodes may finish a call even after it is
 * cancelled, so the delay keeps a caller who disconnects at once from piling calls up.
 */
const CANCEL_AFTER_MS: Readonly<Partial<Record<Workload, number>>> = { search: 1_000, call: 5_000 }

/**
 * The pause between two reads for `CLIENT_HEAD`, the method with which gateways ask for the node's head. It
 * limits the load that polls for the next block put on the node.
 */
const HEAD_CHECK_PAUSE_MS = 20
/** For how many block numbers `createChainCheck` keeps a shared read. */
const CHECKED_HEIGHTS_MAX = 256

/**
 * How a request is accounted for, by its cause. An *extra request* is one that the node would not get without
 * Drover, and is charged to a rate limit, its budget (extra-requests.ts).
 *
 * `prefetch` and `fetch` read state that a replica lacks. `check` is a retry or a lookup, and `hedge` a
 * second copy of a call that is slow at another node. `sample` is a call with which a gateway compares
 * replicas with the node, and `backfill` fetches an old block for a replica. The last two need no budget
 * here, because their senders limit them.
 */
const ACCOUNTING = {
  forwarded: { label: 'forwarded' },
  prefetch: { label: 'fetch', budget: 'prefetch' },
  fetch: { label: 'fetch', budget: 'fetch' },
  check: { label: 'check', budget: 'check' },
  hedge: { label: 'check', budget: 'check' },
  sample: { label: 'sample' },
  backfill: { label: 'backfill' },
} satisfies Record<string, Accounting>

interface Accounting {
  /** The label under which the metrics count the request. */
  readonly label: RequestCause
  /** The budget of extra requests that it is charged to, if any. */
  readonly budget?: ExtraKind
}

/** The JSON body of a request on the link: a JSON-RPC call, and instructions for the master. */
interface Body {
  readonly method?: unknown
  readonly params?: unknown
  /** A block that must be canonical on the node before and after the call. */
  readonly at?: { readonly number?: unknown; readonly hash?: unknown }
  /** A block number. If the response may depend on that block or a later one, the node's head is added to it. */
  readonly reportHeadFrom?: unknown
  /** The transaction that the call sends, if any. */
  readonly transaction?: SentTransaction
  /** The caller's finalized block. Without it, a call bypasses the history cache. */
  readonly finalized?: unknown
  /** The number of the served block that the call names by a hash. */
  readonly blockNumber?: unknown
  /** True for a replica's background fetch of an old block, which yields to all other calls. */
  readonly bulk?: unknown
  /** True if the operator has allowed the caller calls whose time or output the node cannot limit. */
  readonly isTrusted?: unknown
  /** True if a replica has run this traced call at the block that it names by hash, and has found the trace to be small. */
  readonly hasRun?: unknown
  /** True if the gateway needs the number of logs in a result that is streamed. */
  readonly countsLogs?: unknown
  /** Whose format of trace_* the caller needs: reth's or geth's. */
  readonly traceFormat?: unknown
  /** Set if the node would not get the call without Drover. See `ACCOUNTING`. */
  readonly cause?: unknown
}

/** A validated call, with the state that it has while it is forwarded. */
interface Call extends Omit<Body, keyof GatedCall>, GatedCall {
  readonly callerKey: Caller['callerKey']
  readonly throttle: Throttle
  readonly spool: ResponseSpool | undefined
  /** False until the call itself is sent. Probes and checks may precede it. */
  isSent: boolean
  /** Set if the call sends a transaction. */
  readonly delivery?: Delivery
  /** Set if the call is repeated because of a reorg: the node's head after the first attempt. */
  readonly repeatedAt?: BlockRef
}

interface ForwarderDeps extends GateDeps {
  readonly callsMax: number
  readonly permits?: ForwardPermits
  readonly portable?: PortableCalls
  readonly findings?: FindingSets
  /** Paces the reads for `CLIENT_HEAD`, and the extra requests. */
  readonly clock?: Clock
  /** The connections for calls. `client` is used without a pool, and for light calls if no connection can be opened. */
  readonly pool?: Pick<ConnectionPool, 'request'> | undefined
  readonly spools?: Spools | undefined
  readonly clientState: () => ClientState
  readonly profile?: () => ClientProfile | undefined
  readonly isProfileStale?: () => boolean
  readonly chain?: () => ChainView | undefined
  readonly history?: HistoryCache
  /** Called with the node's untranslated message when it rejects a transaction. */
  readonly onTransactionRejected?: (message: string) => void
  readonly metrics: MasterMetrics
}

/**
 * What the link knows of a request: its caller, its signal, and `holdPermit`, which keeps a resource until
 * the response has been sent.
 */
type RequestContext = Parameters<LinkHandler<undefined>>[1]

/** The outcome of a call whose response must carry the node's head. */
interface UnpinnedOutcome {
  readonly response: () => RpcResponse
  readonly result: unknown
  /** The node's head before the call, if it is known. */
  readonly headBefore: BlockRef | undefined
}

/** Creates the link's handler of forwarded calls. */
export function createForwarder(deps: ForwarderDeps): LinkHandler<undefined> {
  const forwarder = new Forwarder(deps)
  return (body, context) => forwarder.handle(body, context)
}

class Forwarder {
  readonly #deps: ForwarderDeps

  readonly #extras: ExtraRequests | undefined
  readonly #permits: ForwardPermits
  readonly #gate: NodeGate
  readonly #memory = new ResponseMemory(masterLimits.forwardedBytesMax.value)
  readonly #sent: SentTransactions
  readonly #requestAdapted = createCallAdapter()

  /** Returns whether a block is canonical on the node. */
  readonly #isOnChain: (at: Call['at']) => Promise<boolean>
  /** Reads the node's head. Concurrent calls share a read. */
  readonly #readHead: () => Promise<BlockRef | undefined>
  /** Responds to `CLIENT_HEAD`. */
  readonly #checkHead: () => Promise<RpcResponse>

  /**
   * While the node's profile lists proofs as refused: how many have been requested since the node last refused one.
   * Undefined before the first attempt, and after one that the node did not refuse.
   */
  #sinceRefusedProof: number | undefined
  /** The proof request in flight that tests whether such a node serves proofs after all. */
  #proofProbe: Promise<Outcome> | undefined

  constructor(deps: ForwarderDeps) {
    this.#deps = deps

    this.#extras = deps.clock && new ExtraRequests(deps.clock)
    this.#permits = deps.permits ?? new ForwardPermits(deps.callsMax)
    this.#gate = new NodeGate({
      ...deps,
      client: this.#withBudget('check'),
      responseBytesMax: deps.spools?.responseBytesMax,
    })
    this.#sent = new SentTransactions({
      chain: () => deps.chain?.(),
      connectionId: deps.connectionId,
      request: (method, params, caller) => this.#requestForSent(method, params, caller),
    })

    const chainReader = this.#withBudget('chain')
    this.#isOnChain = createChainCheck(chainReader)
    this.#readHead = shareFreshRead(() => requestHead(chainReader.request))
    this.#checkHead = shareFreshRead(
      () =>
        this.#readHead().then(
          (block) => ({ ...resultResponse(true), ...(block && { block }) }),
          (error: unknown) => responseToFailure(error, { weight: 0, isSent: true }),
        ),
      async () => deps.clock?.sleep(HEAD_CHECK_PAUSE_MS),
    )
  }

  /**
   * Validates a request, and serves it. In the order of the checks:
   * - A malformed or forbidden request gets an error.
   * - `portable.*`, `SYNC_FINDINGS`, `PROVE_ABSENCE` and `RECORD_TRANSACTION` are served by the master,
   * whatever the node's state.
   * - While the node is unavailable, any other request is returned for a retry at another master.
   * - `CLIENT_HEAD` gets the node's head, and a call that the node's profile rules out is rejected.
   * - Every other call is served from the history cache or by the node.
   */
  async handle(body: Uint8Array, context: RequestContext): Promise<RpcResponse> {
    const { portable, findings, history } = this.#deps
    const { callerKey } = context

    const given = parse(body)
    if (given === undefined) return failure({ code: -32600, message: 'invalid request' })

    const { method, finalized } = given
    if (typeof method !== 'string') return failure({ code: -32600, message: 'invalid request' })
    if (portable && method.startsWith('portable.')) return servePortable(portable, given)
    if (findings && method === SYNC_FINDINGS)
      return resultResponse(serveFindings(findings, ...(given.params as [SyncRequest])))
    if (!isForwardable(method)) return failure(methodNotFound(method))

    // Reject malformed parameters here with geth's message, because other nodes word this error differently.
    const params = given.params ?? []
    if (!Array.isArray(params)) return failure({ code: -32602, message: 'non-array args' })
    if (hasForbiddenParams(method, params)) return failure({ code: -32602, message: 'too many arguments' })

    // Serve the methods that need only the master's record of sent transactions (sent-transactions.ts), even
    // while the node is unavailable. `PROVE_ABSENCE` proves that a transaction is in no old block, and
    // `RECORD_TRANSACTION` adds a transaction to that record without sending it. `checkSent` starts that
    // proof early, before a caller polls for the transaction.
    const checkSent = given.transaction && this.#sent.record(given.transaction, callerKey)
    if (method === PROVE_ABSENCE)
      return resultResponse(
        await orAborted(this.#sent.provesAbsence(params[0] as AbsenceQuery), context.signal),
      )
    if (method === RECORD_TRANSACTION) {
      checkSent?.()
      return resultResponse(true)
    }

    const unavailable = this.#retryIfUnavailable()
    if (unavailable !== undefined) return unavailable
    if (method === CLIENT_HEAD) return this.#checkHead()

    const traceFormat = hasTraceFormat(method) ? this.#deps.profile?.()?.traceFormat : undefined
    const unsupported = this.#rejectByProfile(method, given.traceFormat, traceFormat)
    if (unsupported !== undefined) return unsupported

    // Account for the response's memory until the link has sent it, or it has been written to a spool.
    const { throttle, beforeSending, release } = this.#memory.reserve()
    context.holdPermit(release)
    const spool = this.#spoolFor(method, callerKey, release)
    if (spool !== undefined) spool.countsLogs = given.countsLogs === true

    try {
      const gated = this.#gate.classify(method, params, {
        ...given,
        isTrusted: given.isTrusted === true,
        traceFormat,
      })
      const call = { ...given, ...gated, callerKey, traceFormat, throttle, spool, isSent: false }

      const read = typeof finalized === 'number' ? history?.open({ ...call, finalized }) : undefined
      const response = await (history && read
        ? history.serve(read, context, (caller) => this.#send(call, caller, read))
        : this.#sendOrDeliver(call, context))

      const [item] = response.items
      if (item?.kind === 'responded') await beforeSending(item.json.length, context.signal)
      return response
    } catch (error) {
      if (error instanceof RpcFailure) return failure(error.error)
      throw error
    } finally {
      spool?.drop()
    }
  }

  /** Returns a response that sends the caller to another master, or undefined if the node is available. */
  #retryIfUnavailable(): RpcResponse | undefined {
    const state = this.#deps.clientState()
    if (state === 'connected') return undefined
    return retryLater(state === 'silent' ? 'stalled' : 'deferred', state)
  }

  /** Returns the response to a call that the node's profile rules out, or undefined if the call may proceed. */
  #rejectByProfile(
    method: string,
    wantedFormat: Body['traceFormat'],
    nodeFormat: Call['traceFormat'],
  ): RpcResponse | undefined {
    // Serve a trace only if the node is known to return the format that the caller needs.
    if (wantedFormat !== undefined && hasTraceFormat(method)) {
      if (wantedFormat !== nodeFormat) return failure(methodNotFound(method))
      if (this.#deps.isProfileStale?.())
        return retryLater('deferred', 'it has not been probed since it reconnected')
    }

    // Pass only an occasional proof request to a node that refuses them.
    if (this.#isUnofferedProof(method) && this.#sinceRefusedProof !== undefined) {
      this.#sinceRefusedProof++
      if (this.#sinceRefusedProof < REFUSED_PROOFS_PER_RETRY) return failure(methodNotFound(method))
    }
    return undefined
  }

  /** Returns true for `eth_getProof` if the node's profile lists proofs as refused. */
  #isUnofferedProof(method: string): boolean {
    return method === 'eth_getProof' && this.#deps.profile?.()?.stateproofs.kind === 'refused'
  }

  /**
   * Creates the spool for a call's response, in case it is large. `eth_simulateV1` gets none, because its caller
   * controls the size, and a gateway would not stream it.
   */
  #spoolFor(
    method: string,
    callerKey: Caller['callerKey'],
    onWritten: () => void,
  ): ResponseSpool | undefined {
    const { spools } = this.#deps
    return spools && method !== 'eth_simulateV1' ? new ResponseSpool(spools, callerKey, onWritten) : undefined
  }

  /**
   * Like `#send`, but for a transaction it also records whether the node has accepted it. If a gateway
   * rebroadcasts one that the node has already received, this returns its hash without sending it again.
   */
  #sendOrDeliver(call: Call, caller: Caller): Promise<RpcResponse> {
    const { transaction } = call
    if (transaction === undefined) return this.#send(call, caller)

    return this.#sent.deliver(transaction, caller.callerKey, async (delivery) => {
      if (transaction.isRebroadcast && delivery.isDuplicate)
        return toLinkResponse({ kind: 'result', json: JSON.stringify(transaction.hash) })
      return this.#send({ ...call, delivery }, caller)
    })
  }

  /** Charges a call to its budget, waits for a permit, and makes the call. */
  async #send(call: Call, caller: Caller, read?: Read): Promise<RpcResponse> {
    const { callerKey, signal } = caller
    const extras = this.#extras
    const permits = this.#permits

    const accounting = accountingOf(call)
    const { budget } = accounting
    if (accounting === ACCOUNTING.forwarded) extras?.countOwnCall()
    if (budget !== undefined) {
      // Do not queue a hedge, but return it to the gateway if the budget is empty. The gateway can then still
      // send it as an ordinary call, should the node with the first copy become unavailable.
      const isHedge = accounting === ACCOUNTING.hedge
      const isAdmitted = isHedge ? extras?.tryAdmit(budget) : await extras?.admit(budget, caller)
      if (isAdmitted === false)
        return retryLater(isHedge ? 'deferred' : 'refused', 'the budget for extra requests is used up')
    }

    const release = await (call.bulk ? permits.acquireBulk(signal) : permits.acquire(call, callerKey, signal))
    if (release === undefined)
      return retryLater('refused', signal.aborted ? 'the call was cancelled' : 'too many calls are queued')

    try {
      // Check the node again, because it may have stalled while the call was queued.
      const unavailable = this.#retryIfUnavailable()
      if (unavailable !== undefined) return unavailable

      this.#deps.metrics.forwardedCalls.add(1)
      return await this.#respond(call, caller.signal, read)
    } catch (error) {
      return responseToFailure(error, call)
    } finally {
      release()
    }
  }

  /**
   * Makes a call with the checks of the node's chain that it needs.
   *
   * A call about finalized blocks needs none. If a call names a hash, that may become clear only from its
   * result. Such a call is therefore first made without checks, and is repeated with them if its block turns
   * out not to be finalized. For any other call, `at` must be canonical before and after it, and the node's
   * head is added to the response if `reportHeadFrom` asks for that.
   *
   * @param read the call's state in the history cache, unless it bypasses the cache
   */
  async #respond(call: Call, signal: AbortSignal, read: Read | undefined): Promise<RpcResponse> {
    const { history } = this.#deps
    const { method, params, at, reportHeadFrom: from } = call
    const wantsHead = typeof from === 'number'
    const headBefore = wantsHead ? (call.repeatedAt ?? this.#deps.polledHead?.()) : undefined

    // Check the node's chain before the call, unless the call may be about finalized blocks. If it names a
    // hash whose block is still unknown, skipping the check is a guess, which is verified below.
    const mayBeFinal = read !== undefined && history?.mayBeFinal(read) === true
    const isFinalityGuessed = mayBeFinal && read.location === undefined
    if (!mayBeFinal && !(await this.#isOnChain(at))) return retryLater('left')

    // Make the call. Leave it to another master if the node reports that it is overloaded or unavailable.
    const outcome = await (this.#isUnofferedProof(method)
      ? this.#executeUnofferedProof(call, signal)
      : this.#execute(call, signal))
    const { error } = outcome
    const errorKind = error && classifyError(error)
    if (error !== undefined && (errorKind === 'overloaded' || errorKind === 'unavailable'))
      return retryLater('refused', error.message)

    // If the call sends a transaction, record that the node now has it.
    if (error === undefined || errorKind === 'alreadyKnown') call.delivery?.onAccepted()

    // If the call names a hash, find the number of that block, so that the cache can tell whether it is
    // finalized. If the result does not show it, ask the node, but only for a call that wants the node's
    // head. `mayRevealBlock` makes the same request below for such a call, and `onceEach` sends it once.
    const request = onceEach(this.#checkerFor(call, signal))
    const find = wantsHead ? (named: NamedHash) => lookUp(named, request) : undefined
    if (read !== undefined) await history?.locate(read, outcome, find)

    // Offer the response to the history cache. A response about finalized blocks needs no further check.
    const encoded = {
      kind: error ? 'error' : 'result',
      json: JSON.stringify(error ?? outcome.result),
      errorKind,
    } as const
    const spooled = outcome.result instanceof ResponseSpool ? outcome.result : undefined
    const settled = read && history?.settle(read, outcome, spooled ? undefined : encoded)
    const isDuplicate = (error && call.delivery?.isDuplicate) || undefined
    const response = () =>
      spooled?.toResponse(settled?.mark) ??
      toLinkResponse({ ...encoded, history: settled?.mark, isDuplicate })
    if (settled?.isFinal) return response()

    // If the guess that the call is about a finalized block was wrong, `at` should have been checked first.
    // Repeat the call without the cache, and so with both checks.
    if (isFinalityGuessed && at !== undefined) return this.#respond(call, signal, undefined)

    // Check the node's chain after the call.
    if (!(await this.#isOnChain(at))) return retryLater('left')

    // Add the node's head if the response may depend on the block `from` or a later one.
    const needsHead = wantsHead && (await mayRevealBlock({ method, params, from }, outcome, request))
    if (!needsHead) return response()
    return this.#withHead(call, { response, result: outcome.result, headBefore }, signal)
  }

  /**
   * Adds the node's head to a response.
   *
   * A reorg during the call can make that head misleading: geth's head passes through each block of the new
   * branch, so the call may have read a block that is lower than both the old and the new head. In that case
   * the call is repeated once, here if it is light, and by the gateway if it is heavy. A head that has only
   * advanced on the same chain needs no repetition.
   */
  async #withHead(
    call: Call,
    { response, result, headBefore }: UnpinnedOutcome,
    signal: AbortSignal,
  ): Promise<RpcResponse> {
    const headAfter = await this.#readHead()
    const method = methodOf(call.method)
    if (headAfter === undefined)
      return retryLater(call.weight > 0 && method ? 'refused' : 'lost', 'it reports no head')

    // Accept the response if the head has not moved during the call, if the call is not safe to repeat, or if
    // it reads only the blocks that its parameters select (it is not `isOpen`).
    const hasMoved = headBefore !== undefined && headBefore.hash !== headAfter.hash
    if (!hasMoved || !method?.repeatable || !needOf(call).isOpen) return { ...response(), block: headAfter }

    // Give up if the head has moved during the repetition too.
    if (call.repeatedAt !== undefined) return retryLater('deferred', 'it is in a reorg')

    // Accept the response if the chain has only grown, so that the old head is still canonical. The block that
    // the result names must be canonical too. Otherwise the node has added that block and replaced it again,
    // and it may never appear on the feed.
    const isCanonical = async ({ number, hash }: BlockRef) =>
      hash === headAfter.hash || this.#isOnChain({ number: quantityText(number), hash })
    const resultBlock = blockNamedBy(call.method, result, headAfter.number) ?? headAfter
    const hasOnlyGrown = headAfter.number > headBefore.number && (await isCanonical(headBefore))
    if (hasOnlyGrown && (await isCanonical(resultBlock))) return { ...response(), block: headAfter }

    // There was a reorg. Repeat a light call here, and leave the retry of a heavy one to the gateway.
    if (call.weight > 0) return retryLater('deferred', 'it has had a reorg')
    return this.#respond({ ...call, repeatedAt: headAfter }, signal, undefined)
  }

  /**
   * Like `#execute`, for `eth_getProof` at a node whose profile lists proofs as refused. The first request
   * tests whether that is still so. Concurrent ones wait for it, and fail without being sent if the node has
   * refused it.
   */
  async #executeUnofferedProof(call: Call, signal: AbortSignal): Promise<Outcome> {
    if (this.#proofProbe === undefined) {
      this.#proofProbe = this.#execute(call, signal).finally(() => {
        this.#proofProbe = undefined
      })
      return this.#proofProbe
    }

    await Promise.allSettled([this.#proofProbe])
    if (this.#sinceRefusedProof !== undefined) return { error: methodNotFound(call.method) }
    return this.#execute(call, signal)
  }

  /** Makes one call, and translates its outcome into geth's. */
  async #execute(call: Call, signal: AbortSignal): Promise<Outcome> {
    const { method, params, throttle, spool } = call
    const options = {
      cause: accountingOf(call).label,
      signal,
      throttle,
      overflow: spool?.open,
      drained: spool?.drained,
      cancelAfterMs: CANCEL_AFTER_MS[workloadOf(call)],
    }

    // Charge every request after the first to the budget for checks. There are several if a method that the node
    // lacks is derived from others, if the gate examines the call, or if the call is repeated after a reorg.
    let hasRequested = call.isSent
    const checker = this.#checkerFor(call, signal)
    const request: Requester['request'] = (name, values) => {
      if (hasRequested) return checker.request(name, values, { ...options, cause: 'check' })
      hasRequested = true
      return this.#request(name, values, options)
    }

    const hasProofs = !this.#isUnofferedProof(method)
    const raw = await this.#gate.pass(call, (limited, name = method) => {
      call.isSent ||= name === method
      return this.#requestAdapted(request, this.#deps.profile?.(), [name, limited])
    })

    // Unless the call is a trace in geth's format, let `diagnoseError` find out whether an unknown error
    // means that the node has dropped the block or pruned its state.
    const outcome =
      call.traceFormat === 'geth' ? raw : await diagnoseError(checker, raw, { method, params, hasProofs })

    // Judge whether the node refuses proofs by its own response, and not by the error that `diagnoseError`
    // may have put in its place. That error can show that the block is missing, but not that the node has the
    // method.
    if (!hasProofs) this.#sinceRefusedProof = isRefusal(raw) ? 0 : undefined

    if ('result' in outcome && outcome.result instanceof ResponseSpool) {
      await outcome.result.flush()
      return outcome
    }
    if ('result' in outcome) return { result: toGethResult(method, outcome.exact ?? outcome.result) ?? null }

    if (isSend(method)) this.#deps.onTransactionRejected?.(String(outcome.error.message))
    return { error: toGethError(method, outcome.error, params, call.traceFormat) }
  }

  /**
   * Sends a request on a pooled connection. If none can be opened, a request that is not heavy uses the
   * master's main connection instead.
   */
  #request(method: string, params: readonly unknown[], options?: PooledCall): Promise<RpcOutcome> {
    const { pool, client } = this.#deps
    if (pool === undefined) return client.request(method, params)

    return pool.request(method, params, options).catch((error: unknown) => {
      if (!isUnsent(error) || isHeavy({ method, params })) throw error
      return client.request(method, params)
    })
  }

  /** Returns a sender whose requests first wait for a budget of extra requests. */
  #withBudget(kind: 'chain' | 'check', waiter?: Waiter): Pick<ConnectionPool, 'request'> {
    return {
      request: async (method, params, options) => {
        const isAdmitted = await this.#extras?.admit(kind, waiter)
        if (isAdmitted === false) throw new Fault('master/call-unsent', 'the call was cancelled')
        return this.#request(method, params, options)
      },
    }
  }

  /** Returns the sender of the extra requests that accompany a call. */
  #checkerFor({ callerKey }: Call, signal: AbortSignal): Pick<ConnectionPool, 'request'> {
    return this.#withBudget('check', { callerKey, signal })
  }

  /** Makes a read for `SentTransactions`. Returns undefined if the node is unavailable. */
  async #requestForSent(
    method: string,
    params: readonly unknown[],
    callerKey: Caller['callerKey'],
  ): Promise<RpcOutcome | undefined> {
    await this.#extras?.admit('check', { callerKey })

    const release = await this.#permits.acquire({ method }, callerKey, new AbortController().signal)
    try {
      return this.#deps.clientState() === 'connected' ? await this.#request(method, params) : undefined
    } catch (error) {
      if (faultCode(error) === undefined) throw error
      return undefined // the node is unreachable or slow
    } finally {
      release?.()
    }
  }
}

/**
 * Serves a replica's request about portable calls: for a report of what the node has confirmed, or for a
 * check, which runs a test call at the node.
 */
async function servePortable(portable: PortableCalls, { method, params }: Body): Promise<RpcResponse> {
  const [request] = params as [ReportRequest & CheckRequest]
  const result = await (method === PORTABLE_METHODS.check
    ? portable.check(request)
    : portable.report(request))
  return resultResponse(result)
}

/** Converts a fault of the connection to the node into a response, and rethrows any other error. */
function responseToFailure(error: unknown, { weight, isSent }: Pick<Call, 'weight' | 'isSent'>): RpcResponse {
  const code = faultCode(error)
  if (code === undefined) throw error

  if (code === 'net/response-too-large') return failure(tooLarge(messageOf(error)))
  if (isRefusedAsTooLarge(error)) return failure(REQUEST_TOO_LARGE)
  if (code === 'master/response-dropped') return retryLater('deferred', messageOf(error))

  // Report a heavy call as `lost` only if the node may have run it. Gateways do not retry such a call on another
  // node, because it may have caused the failure.
  if (weight > 0 && code === 'master/client-busy') return retryLater('refused', messageOf(error))
  if (weight > 0 && (!isSent || isUnsent(error))) return retryLater('deferred', messageOf(error))
  return retryLater('lost', messageOf(error))
}

function accountingOf({ bulk, transaction, cause }: Body): Accounting {
  if (bulk) return ACCOUNTING.backfill
  if (transaction?.isRebroadcast) return ACCOUNTING.check

  const isKnown = typeof cause === 'string' && Object.hasOwn(ACCOUNTING, cause)
  return isKnown ? ACCOUNTING[cause as keyof typeof ACCOUNTING] : ACCOUNTING.forwarded
}

function isUnsent(error: unknown): boolean {
  return faultCode(error) === 'master/call-unsent'
}

/** Returns a function that sends each distinct call to the node only once. */
function onceEach(client: Requester): Requester['request'] {
  const sent = new Map<string, Promise<RpcOutcome>>()
  return (method, params) => {
    const key = JSON.stringify([method, params])
    const outcome = sent.get(key) ?? client.request(method, params)
    sent.set(key, outcome)
    return outcome
  }
}

/**
 * Returns whether an outcome shows that the node does not offer the method. An error about a missing block or
 * state does not show that.
 */
function isRefusal(outcome: RpcOutcome): boolean {
  return 'error' in outcome ? !isMissingData(classifyError(outcome.error)) : outcome.result === null
}

/** Returns whether the node rejected a request for its size, with HTTP status 413 or WebSocket close code 1009. */
function isRefusedAsTooLarge(error: unknown): boolean {
  if (!(error instanceof Fault)) return false
  const { status, closeCode } = error.detail
  return status === 413 || closeCode === 1009 || isRefusedAsTooLarge(error.cause)
}

const REQUEST_TOO_LARGE: RpcError = {
  code: CODE.invalidRequest,
  message: 'request too large for the node',
}

/**
 * Builds the error for an oversized response. It includes `reason` only if that comes from
 * ethereum/rpc/client/large-responses.ts, because other messages may contain the node's address.
 */
function tooLarge(reason: string): RpcError {
  const message = reason.startsWith('response too large') ? reason : 'response too large'
  return withKind({ code: CODE.tooLarge, message }, 'tooLarge')
}

/** Returns a function that checks whether a block is canonical at the node. Concurrent checks of one height share a read. */
function createChainCheck(client: Requester): (at: Call['at']) => Promise<boolean> {
  const reads = new LRUCache<string, () => Promise<RpcOutcome>>({ max: CHECKED_HEIGHTS_MAX })
  return async (at) => {
    if (at === undefined) return true

    const height = String(at.number)
    const read =
      reads.get(height) ?? shareFreshRead(() => client.request('eth_getBlockByNumber', [at.number, false]))
    reads.set(height, read)

    const outcome = await read()
    return 'result' in outcome && (outcome.result as { readonly hash?: unknown } | null)?.hash === at.hash
  }
}

/** Parses the body of a request. Returns undefined unless it is a JSON object. */
function parse(body: Uint8Array): Body | undefined {
  try {
    // Change the prefix 0X to 0x, because geth and replicas accept it, but reth does not.
    const value: unknown = JSON.parse(fromUtf8(body).replace(/"0X(?=[\da-fA-F]*")/g, '"0x'))
    return typeof value === 'object' && value !== null ? value : undefined
  } catch {
    return undefined // reported as an invalid request
  }
}

function resultResponse(result: unknown = false): RpcResponse {
  return toLinkResponse({ kind: 'result', json: JSON.stringify(result) })
}

function failure(error: RpcError): RpcResponse {
  return toLinkResponse({ kind: 'error', json: JSON.stringify(error), errorKind: classifyError(error) })
}

/**
 * Builds a response that makes the gateway retry on another master. The causes are:
 * - `left`: the node is not on the chain of the call's block.
 * - `deferred`, `stalled`: the node is unavailable or silent, and the call can safely be sent again.
 * - `refused`: the master or the node is overloaded.
 * - `lost`: the node may have run the call, but its response is missing.
 */
function retryLater(cause: RetryItem['cause'], detail?: string): RpcResponse {
  const error = retryError(cause === 'left' ? 'client_on_other_chain' : 'client_unavailable', detail)
  return { batch: false, items: [{ kind: 'retry', cause, json: errorText('1', error) }] }
}
