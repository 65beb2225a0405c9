/**
 * Forwards JSON-RPC calls from gateways and replicas to the node. The node has no protection of its own,
 * so the forwarder rejects the methods that sign, control the node or write files, limits concurrency, and passes each
 * call through the gate (node-gate.ts). Errors and results are translated into geth's.
 *
 * A call has its caller's time. If the caller gives up, the call keeps its permit for as long as the node still
 * works on it, so the cap also holds for calls that have timed out.
 *
 * A call that cannot be pinned by a block hash carries a block of the served chain (`at`). That block must be canonical on
 * the node before and after the call, or the gateway retries on another master. A call that is not pinned at all
 * asks for the node's head (`reportHeadFrom`), which becomes the block of the response. A call about finalized
 * blocks needs neither, and may be served from the cache (history-cache.ts).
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
import { type RpcError, type RpcOutcome } from '#master/client/calls.ts'
import type { ExecutionClient } from '#master/client/client.ts'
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
import type { PortableCalls } from './portable/portable-calls.ts'
import { ResponseMemory } from './response-memory.ts'
import type { Workload } from '#ethereum/rpc/pass-through/table.ts'
import { hasTraceFormat } from '#ethereum/rpc/dialect/trace-format.ts'
import type { Spools } from '#base/io/storage/spools.ts'
import { ResponseSpool } from './response-spool.ts'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'

/** A replica requests a proof for every cold read. A node that serves none gets one in this many. */
const REFUSED_PROOFS_PER_RETRY = 256

/**
 * How long a call may run once its caller has gone, counted from its start. geth has no timeout for searches and
 * estimates. Other execution clients may finish a cancelled call, so the delay keeps a caller who hangs up from
 * piling them up.
 */
const CANCEL_AFTER_MS: Readonly<Partial<Record<Workload, number>>> = { search: 1_000, call: 5_000 }

/** The pause between two reads for `CLIENT_HEAD`, which bounds what polls for the next block cost the node. */
const HEAD_CHECK_PAUSE_MS = 20
const CHECKED_HEIGHTS_MAX = 256

/** Who pays for a request. Backfill and the self-check have budgets of their own at their senders. */
const PAYERS = {
  forwarded: { label: 'forwarded' },
  prefetch: { label: 'fetch', budget: 'prefetch' },
  fetch: { label: 'fetch', budget: 'fetch' },
  check: { label: 'check', budget: 'check' },
  hedge: { label: 'check', budget: 'check' },
  sample: { label: 'sample' },
  backfill: { label: 'backfill' },
} satisfies Record<string, Payer>

interface Payer {
  readonly label: RequestCause
  readonly budget?: ExtraKind
}

interface Body {
  readonly method?: unknown
  readonly params?: unknown
  readonly at?: { readonly number?: unknown; readonly hash?: unknown }
  readonly reportHeadFrom?: unknown
  readonly transaction?: SentTransaction
  /** The caller's finalized block. Without it, a call bypasses the history cache. */
  readonly finalized?: unknown
  /** The number of the served block that the call names by a hash. */
  readonly blockNumber?: unknown
  /** True for a call of backfill, which yields to all others. */
  readonly bulk?: unknown
  /** True if the operator has allowed the caller unbounded work. */
  readonly isTrusted?: unknown
  /** True if a replica has run this traced call at the block that it names by hash, and has found the trace to be small. */
  readonly hasRun?: unknown
  /** The format in which the caller needs trace_*. */
  readonly traceFormat?: unknown
  /** Set if the node would not get the call without Drover. See `PAYERS`. */
  readonly cause?: unknown
}

interface Call extends Omit<Body, keyof GatedCall>, GatedCall {
  readonly callerKey: Caller['callerKey']
  readonly throttle: Throttle
  readonly spool: ResponseSpool | undefined
  /** False while only the calls that prepare it have been made. */
  isSent: boolean
  /** Set if the call sends a transaction. */
  readonly delivery?: Delivery
  /** Set if the call is repeated because of a reorg: the node's head after the first attempt. */
  readonly repeatedAt?: BlockRef
}

export function createForwarder(
  deps: GateDeps & {
    readonly callsMax: number
    readonly permits?: ForwardPermits
    readonly portable?: PortableCalls
    /** Paces the reads for `CLIENT_HEAD`, and the extra requests. */
    readonly clock?: Clock
    /** Without it, calls use `client`. So do light ones while the node accepts no further connection. */
    readonly pool?: Pick<ConnectionPool, 'request'> | undefined
    readonly spools?: Spools | undefined
    readonly clientState: () => ClientState
    readonly profile?: () => ClientProfile | undefined
    readonly isProfileStale?: () => boolean
    readonly chain?: () => ChainView | undefined
    readonly history?: HistoryCache
    /** Receives the node's own message. */
    readonly onTransactionRejected?: (message: string) => void
    readonly metrics: MasterMetrics
  },
): LinkHandler<undefined> {
  const { pool, clientState, history, metrics } = deps
  const client = {
    request: (method: string, params: readonly unknown[], options?: PooledCall): Promise<RpcOutcome> =>
      pool?.request(method, params, options).catch((error: unknown) => {
        if (!isUnsent(error) || isHeavy({ method, params })) throw error
        return deps.client.request(method, params)
      }) ?? deps.client.request(method, params),
  }
  const extras = deps.clock && new ExtraRequests(deps.clock)
  const paidFrom = (kind: 'chain' | 'check', waiter?: Waiter): typeof client => ({
    async request(...call) {
      if ((await extras?.admit(kind, waiter)) === false)
        throw new Fault('master/call-unsent', 'the call was cancelled')
      return client.request(...call)
    },
  })
  const checkerFor = ({ callerKey }: Call, signal: AbortSignal) => paidFrom('check', { callerKey, signal })
  const isOnChain = createChainCheck(paidFrom('chain'))
  const gate = new NodeGate({
    ...deps,
    client: paidFrom('check'),
    responseBytesMax: deps.spools?.responseBytesMax,
  })
  const memory = new ResponseMemory(masterLimits.forwardedBytesMax.value)
  const { permits = new ForwardPermits(deps.callsMax) } = deps
  /** The proofs requested since the node last refused one, while its profile has none. */
  let sinceRefusedProof: number | undefined
  /** The proof that is in flight while the profile has none. */
  let proofProbe: Promise<Outcome> | undefined
  const requestAdapted = createCallAdapter()
  const readHead = shareFreshRead(() => requestHead(paidFrom('chain').request))
  const checkHead = shareFreshRead(
    () =>
      readHead().then(
        (block) => ({ ...verdict(true), ...(block && { block }) }),
        (error: unknown) => responseToFailure(error, { weight: 0, isSent: true }),
      ),
    async () => deps.clock?.sleep(HEAD_CHECK_PAUSE_MS),
  )
  const sent = new SentTransactions({
    chain: () => deps.chain?.(),
    connectionId: deps.connectionId,
    async request(method, params, caller) {
      await extras?.admit('check', { callerKey: caller })

      const release = await permits.acquire({ method }, caller, new AbortController().signal)
      try {
        return clientState() === 'connected' ? await client.request(method, params) : undefined
      } catch (error) {
        if (faultCode(error) === undefined) throw error
        return undefined // the node is unreachable or slow
      } finally {
        release?.()
      }
    },
  })
  const isDoubtedProof = (method: string): boolean =>
    method === 'eth_getProof' && deps.profile?.()?.stateproofs.kind === 'refused'

  /** Makes one call, and translates its outcome into geth's. */
  const execute = async (call: Call, signal: AbortSignal): Promise<Outcome> => {
    const { method, params, throttle, spool } = call
    const options = {
      cause: payerOf(call).label,
      signal,
      throttle,
      overflow: spool?.open,
      drained: spool?.drained,
      cancelAfterMs: CANCEL_AFTER_MS[workloadOf(call)],
    }

    // Only the first request is the call itself. A method that the node lacks may be derived from several others,
    // and a call is repeated after a reorg.
    let requests = call.isSent ? 1 : 0
    const checker = checkerFor(call, signal)
    const request: ExecutionClient['request'] = (name, values) =>
      requests++ === 0
        ? client.request(name, values, options)
        : checker.request(name, values, { ...options, cause: 'check' })

    const hasProofs = !isDoubtedProof(method)
    const own = await gate.pass(call, (limited) => {
      call.isSent = true
      return requestAdapted(request, deps.profile?.(), [method, limited])
    })
    const outcome =
      call.traceFormat === 'geth' ? own : await diagnoseError(checker, own, { method, params, hasProofs })
    // The diagnosis shows only that the block is missing too, and not that the node has the method.
    if (!hasProofs) sinceRefusedProof = isRefusal(own) ? 0 : undefined
    if ('result' in outcome && outcome.result instanceof ResponseSpool) {
      await outcome.result.flush()
      return outcome
    }
    if ('result' in outcome) return { result: toGethResult(method, outcome.exact ?? outcome.result) ?? null }
    if (isSend(method)) deps.onTransactionRejected?.(String(outcome.error.message))
    return { error: toGethError(method, outcome.error, params, call.traceFormat) }
  }

  /** Like `execute`, but concurrent proofs wait for the first, and share its refusal. */
  const executeDoubtedProof = async (call: Call, signal: AbortSignal): Promise<Outcome> => {
    if (proofProbe === undefined) {
      proofProbe = execute(call, signal).finally(() => (proofProbe = undefined))
      return proofProbe
    }
    await Promise.allSettled([proofProbe])
    return sinceRefusedProof === undefined ? execute(call, signal) : { error: methodNotFound(call.method) }
  }

  /** Makes a call with the checks of the node's chain that it needs. */
  const respond = async (call: Call, signal: AbortSignal, read: Read | undefined): Promise<RpcResponse> => {
    const { method, params, at, reportHeadFrom: from } = call
    const isUnchecked = read !== undefined && history?.mayBeFinal(read) === true
    const before = typeof from === 'number' ? (call.repeatedAt ?? deps.polledHead?.()) : undefined
    const wasLocated = read?.location !== undefined
    if (!isUnchecked && !(await isOnChain(at))) return retryLater('left')
    const outcome = await (isDoubtedProof(method) ? executeDoubtedProof : execute)(call, signal)
    const { error } = outcome
    if (error !== undefined && ['overloaded', 'unavailable'].includes(classifyError(error)))
      return retryLater('refused', error.message)
    if (error === undefined || classifyError(error) === 'alreadyKnown') call.delivery?.onAccepted()
    const request = onceEach(checkerFor(call, signal))
    // The lookup would otherwise follow in `mayRevealBlock`.
    const find = typeof from === 'number' ? (named: NamedHash) => lookUp(named, request) : undefined
    if (read !== undefined) await history?.locate(read, outcome, find)
    const own = {
      kind: error ? 'error' : 'result',
      json: JSON.stringify(error ?? outcome.result),
      errorKind: error && classifyError(error),
    } as const
    const spooled = outcome.result instanceof ResponseSpool ? outcome.result : undefined
    const settled = read && history?.settle(read, outcome, spooled ? undefined : own)
    const isDuplicate = (error && call.delivery?.isDuplicate) || undefined
    const response = () =>
      spooled?.toResponse(settled?.mark) ?? toLinkResponse({ ...own, history: settled?.mark, isDuplicate })
    if (settled?.isFinal) return response()
    // The hash has turned out not to be in a finalized block, so the call needs both checks after all.
    if (isUnchecked && !wasLocated && at !== undefined) return respond(call, signal, undefined)
    if (!(await isOnChain(at))) return retryLater('left')
    if (typeof from !== 'number' || !(await mayRevealBlock({ method, params, from }, outcome, request)))
      return response()
    return withHead(call, { response, result: outcome.result, before }, signal)
  }

  /**
   * Adds the node's head to a response. During a reorg, geth's head passes through each block of the new branch, so a
   * read at that head may be of a lower block than the node had before and has afterwards. It is repeated once.
   */
  const withHead = async (
    call: Call,
    {
      response,
      result,
      before,
    }: Outcome & { readonly response: () => RpcResponse; readonly before: BlockRef | undefined },
    signal: AbortSignal,
  ): Promise<RpcResponse> => {
    const block = await readHead()
    const method = methodOf(call.method)
    if (block === undefined)
      return retryLater(call.weight > 0 && method ? 'refused' : 'lost', 'it reports no head')
    const hasMoved = before !== undefined && before.hash !== block.hash
    if (!hasMoved || !method?.repeatable || !needOf(call).isOpen) return { ...response(), block }
    if (call.repeatedAt !== undefined) return retryLater('deferred', 'it is in a reorg')
    const isKept = async ({ number, hash }: BlockRef) =>
      hash === block.hash || isOnChain({ number: quantityText(number), hash })
    // The node may also have added a block and replaced it, in which case the feed need never carry that one.
    const named = blockNamedBy(call.method, result, block.number) ?? block
    if (block.number > before.number && (await isKept(before)) && (await isKept(named)))
      return { ...response(), block }
    if (call.weight > 0) return retryLater('deferred', 'it has had a reorg')
    return respond({ ...call, repeatedAt: block }, signal, undefined)
  }

  const send = async (call: Call, caller: Caller, read?: Read): Promise<RpcResponse> => {
    const { callerKey: key, signal } = caller
    const payer = payerOf(call)
    if (payer === PAYERS.forwarded) extras?.countOwnCall()
    // Defer a hedge instead of queueing it, so that the gateway sends it as its own call once the other node is away.
    const isHedge = payer === PAYERS.hedge
    const isAdmitted =
      payer.budget && (isHedge ? extras?.tryAdmit(payer.budget) : await extras?.admit(payer.budget, caller))
    if (isAdmitted === false)
      return retryLater(isHedge ? 'deferred' : 'refused', 'the budget for extra requests is used up')

    const release = await (call.bulk ? permits.acquireBulk(signal) : permits.acquire(call, key, signal))
    if (release === undefined)
      return retryLater('refused', signal.aborted ? 'the call was cancelled' : 'too many calls are queued')
    try {
      // The node may have stalled while the call was queued. Another master can still take it.
      const state = clientState()
      if (state !== 'connected') return retryLater(state === 'silent' ? 'stalled' : 'deferred', state)
      metrics.forwardedCalls.add(1)
      return await respond(call, caller.signal, read)
    } catch (error) {
      return responseToFailure(error, call)
    } finally {
      release()
    }
  }

  /** Like `send`, but a node that has had a transaction gets it again only from a caller. */
  const sendOrDeliver = (call: Call, caller: Caller): Promise<RpcResponse> => {
    const { transaction } = call
    if (transaction === undefined) return send(call, caller)
    return sent.deliver(transaction, caller.callerKey, async (delivery) =>
      transaction.isRebroadcast && delivery.isDuplicate
        ? toLinkResponse({ kind: 'result', json: JSON.stringify(transaction.hash) })
        : send({ ...call, delivery }, caller),
    )
  }

  /** A simulation's size is up to its caller, and a gateway would not stream it. */
  const spoolFor = (method: string, caller: Caller['callerKey'], onWritten: () => void) =>
    deps.spools && method !== 'eth_simulateV1' ? new ResponseSpool(deps.spools, caller, onWritten) : undefined

  return async (body, work) => {
    const given = parse(body)
    if (given === undefined) return failure({ code: -32600, message: 'invalid request' })
    const { method, finalized } = given
    if (typeof method !== 'string') return failure({ code: -32600, message: 'invalid request' })
    if (deps.portable && method.startsWith('portable.')) return servePortable(deps.portable, given)
    if (!isForwardable(method)) return failure(methodNotFound(method))
    const list = given.params ?? []
    // Use geth's message, because other execution clients word this error differently.
    if (!Array.isArray(list)) return failure({ code: -32602, message: 'non-array args' })
    if (hasForbiddenParams(method, list)) return failure({ code: -32602, message: 'too many arguments' })
    const checkSent = given.transaction && sent.record(given.transaction, work.callerKey)
    if (method === PROVE_ABSENCE)
      return verdict(await orAborted(sent.provesAbsence(list[0] as AbsenceQuery), work.signal))
    if (method === RECORD_TRANSACTION) {
      checkSent?.()
      return verdict(true)
    }
    const state = clientState()
    if (state !== 'connected') return retryLater(state === 'silent' ? 'stalled' : 'deferred', state)
    if (method === CLIENT_HEAD) return checkHead()
    const traceFormat = hasTraceFormat(method) ? deps.profile?.()?.traceFormat : undefined
    if (given.traceFormat !== undefined && hasTraceFormat(method)) {
      if (given.traceFormat !== traceFormat) return failure(methodNotFound(method))
      if (deps.isProfileStale?.())
        return retryLater('deferred', 'it has not been probed since it reconnected')
    }
    if (
      isDoubtedProof(method) &&
      sinceRefusedProof !== undefined &&
      ++sinceRefusedProof < REFUSED_PROOFS_PER_RETRY
    )
      return failure(methodNotFound(method))
    const { throttle, beforeSending, release } = memory.reserve()
    work.holdPermit(release)
    const spool = spoolFor(method, work.callerKey, release)
    try {
      const gated = gate.classify(method, list, {
        ...given,
        isTrusted: given.isTrusted === true,
        traceFormat,
      })
      const { callerKey } = work
      const call = { ...given, ...gated, callerKey, traceFormat, throttle, spool, isSent: false }
      const read = typeof finalized === 'number' ? history?.open({ ...call, finalized }) : undefined
      const response = await (history && read
        ? history.serve(read, work, (caller) => send(call, caller, read))
        : sendOrDeliver(call, work))
      const [item] = response.items
      if (item?.kind === 'responded') await beforeSending(item.json.length, work.signal)
      return response
    } catch (error) {
      if (error instanceof RpcFailure) return failure(error.error)
      throw error
    } finally {
      spool?.drop()
    }
  }
}

async function servePortable(portable: PortableCalls, { method, params }: Body): Promise<RpcResponse> {
  const [request] = params as [ReportRequest & CheckRequest]
  const result = await (method === PORTABLE_METHODS.check
    ? portable.check(request)
    : portable.report(request))
  return toLinkResponse({ kind: 'result', json: JSON.stringify(result) })
}

/** Converts a fault of the connection to the node, and rethrows any other error. */
function responseToFailure(error: unknown, { weight, isSent }: Pick<Call, 'weight' | 'isSent'>): RpcResponse {
  const code = faultCode(error)
  if (code === undefined) throw error
  if (code === 'net/response-too-large') return failure(tooLarge(messageOf(error)))
  if (isRefusedAsTooLarge(error)) return failure(REQUEST_TOO_LARGE)
  if (code === 'master/response-dropped') return retryLater('deferred', messageOf(error))
  // A heavy call that is lost goes to no other node, so it counts as lost only if it may be the cause.
  if (weight > 0 && code === 'master/client-busy') return retryLater('refused', messageOf(error))
  return retryLater(weight > 0 && (!isSent || isUnsent(error)) ? 'deferred' : 'lost', messageOf(error))
}

function payerOf({ bulk, transaction, cause }: Body): Payer {
  if (bulk) return PAYERS.backfill
  if (transaction?.isRebroadcast) return PAYERS.check

  const isKnown = typeof cause === 'string' && Object.hasOwn(PAYERS, cause)
  return isKnown ? PAYERS[cause as keyof typeof PAYERS] : PAYERS.forwarded
}

function isUnsent(error: unknown): boolean {
  return faultCode(error) === 'master/call-unsent'
}

/** Returns a function that sends each distinct call to the node only once. */
function onceEach(client: Pick<ExecutionClient, 'request'>): ExecutionClient['request'] {
  const sent = new Map<string, Promise<RpcOutcome>>()
  return (method, params) => {
    const key = JSON.stringify([method, params])
    const outcome = sent.get(key) ?? client.request(method, params)
    sent.set(key, outcome)
    return outcome
  }
}

/** A node that only lacks the block or its state does offer the method. */
function isRefusal(outcome: RpcOutcome): boolean {
  return 'error' in outcome ? !isMissingData(classifyError(outcome.error)) : outcome.result === null
}

function isRefusedAsTooLarge(error: unknown): boolean {
  if (!(error instanceof Fault)) return false
  const { status, closeCode } = error.detail
  return status === 413 || closeCode === 1009 || isRefusedAsTooLarge(error.cause)
}

const REQUEST_TOO_LARGE: RpcError = {
  code: CODE.invalidRequest,
  message: 'request too large for the node',
}

/** Passes on only the messages of ethereum/rpc/client/large-responses.ts, because others may name the node's address. */
function tooLarge(reason: string): RpcError {
  const message = reason.startsWith('response too large') ? reason : 'response too large'
  return withKind({ code: CODE.tooLarge, message }, 'tooLarge')
}

/** Returns a function that checks whether a block is canonical at the node. Concurrent checks of one height share a read. */
function createChainCheck(client: Pick<ExecutionClient, 'request'>): (at: Call['at']) => Promise<boolean> {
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

function parse(body: Uint8Array): Body | undefined {
  try {
    // geth and replicas accept the prefix 0X, but reth does not.
    const value: unknown = JSON.parse(fromUtf8(body).replace(/"0X(?=[\da-fA-F]*")/g, '"0x'))
    return typeof value === 'object' && value !== null ? value : undefined
  } catch {
    return undefined // reported as an invalid request
  }
}

function verdict(result = false): RpcResponse {
  return toLinkResponse({ kind: 'result', json: String(result) })
}

function failure(error: RpcError): RpcResponse {
  return toLinkResponse({ kind: 'error', json: JSON.stringify(error), errorKind: classifyError(error) })
}

/** Builds a response that makes the gateway retry on another master. */
function retryLater(cause: RetryItem['cause'], detail?: string): RpcResponse {
  const error = retryError(cause === 'left' ? 'client_on_other_chain' : 'client_unavailable', detail)
  return { batch: false, items: [{ kind: 'retry', cause, json: errorText('1', error) }] }
}
