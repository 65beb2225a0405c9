/**
 * Forwards JSON-RPC calls from gateways to the execution client. The client has no protection of its own, so
 * the forwarder rejects the methods that sign, control the node or write files, and limits concurrency. Errors and
 * results are translated into geth's.
 *
 * A call has its caller's time. If the caller gives up, the call keeps its permit for as long as the client still
 * works on it, so the cap also holds for calls that have timed out.
 *
 * A call that cannot be pinned by a block hash carries a block of the served chain (`at`). That block must be canonical on
 * the client before and after the call, or the gateway retries on another master. A call that is not pinned at all
 * asks for the client's head (`reportHeadFrom`), which becomes the block of the response.
 */
import { fromUtf8 } from '#lib/bytes.ts'
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import type { LinkHandler } from '#link/server-deps.ts'
import type { RpcResponse } from '#rpc/response.ts'
import { CODE } from '#rpc/errors.ts'
import { isSend, methodOf } from '#rpc/method-table.ts'
import { PASS_THROUGH } from '#rpc/pass-through/table.ts'
import { hasForbiddenParams } from '#rpc/pass-through/forbidden.ts'
import { mayRevealBlock, type Outcome } from '#rpc/revealed-head.ts'
import { RESULT_PREFIX, type ClientState } from '#link/codec/master-status.ts'
import type { CancellableRequest } from '#master/client/cancellable-calls.ts'
import { isResponseTooLarge, type RpcError, type RpcOutcome } from '#master/client/calls.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { classifyError, isMissingData, methodNotFound, toGethError } from '#rpc/dialect/client-errors.ts'
import { toGethResult } from '#rpc/dialect/client-results.ts'
import { isForwardable } from '#master/client/ipc-allowlist.ts'
import type { MasterMetrics } from '#master/metrics.ts'
import { requestAdapted } from '#master/profile/adapt-calls.ts'
import type { ClientProfile } from '#master/profile/profile.ts'
import { diagnoseError } from './diagnose-error.ts'
import { createHeadReader } from './head-reader.ts'
import { ForwardPermits } from './forward-permits.ts'
import { retryError, type RetryReason } from '#rpc/retry-reasons.ts'

/** A larger call gets a dedicated connection, because a client may close the connection that it arrives on. */
const SHARED_BODY_BYTES_MAX = 4 * 1024 * 1024
/**
 * Methods whose response or run time a caller can make arbitrarily large. Like heavy pass-through methods, they get a
 * dedicated connection: closing it cancels the call, and an oversized response, which closes a WebSocket, fails no
 * other call.
 */
const UNBOUNDED_RESPONSE =
  /^(debug_trace|trace_|(eth_createAccessList|eth_getLogs|eth_pendingTransactions|eth_simulateV1|txpool_content|txpool_inspect)$)/

/** A replica requests a proof for every cold read. A client that serves none gets one in this many. */
const REFUSED_PROOFS_PER_RETRY = 256

interface Call {
  readonly method?: unknown
  readonly params?: unknown
  readonly at?: { readonly number?: unknown; readonly hash?: unknown }
  readonly reportHeadFrom?: unknown
}

export function createForwarder(deps: {
  readonly client: Pick<ExecutionClient, 'request'>
  readonly callsMax: number
  /** Sends a call on a dedicated connection. Closing that connection is also the only way to cancel a log search in geth. */
  readonly cancellableRequest?: CancellableRequest | undefined
  readonly clientState: () => ClientState
  readonly profile?: () => ClientProfile | undefined
  /** Receives the client's own message. */
  readonly onTransactionRejected?: (message: string) => void
  readonly metrics: MasterMetrics
}): LinkHandler<undefined> {
  const { client, cancellableRequest, clientState, metrics } = deps
  const permits = new ForwardPermits(deps.callsMax)
  /** The proofs requested since the client last refused one, while its profile has none. */
  let sinceRefusedProof: number | undefined
  const readHead = createHeadReader(client)
  const withHead = async (response: RpcResponse, call: Call, outcome: Outcome): Promise<RpcResponse> => {
    const { method, params, reportHeadFrom: from } = call
    if (typeof from !== 'number') return response
    const request: ExecutionClient['request'] = (name, values) => client.request(name, values)
    if (!(await mayRevealBlock({ method: String(method), params, from }, outcome, request))) return response
    const block = await readHead()
    return block ? { ...response, block } : retryLater('client_unavailable', 'it reports no head')
  }
  return async (body, work) => {
    const call = parse(body)
    if (call === undefined) return failure({ code: -32600, message: 'invalid request' })
    const { method, params, at } = call
    if (typeof method !== 'string') return failure({ code: -32600, message: 'invalid request' })
    if (!isForwardable(method)) return failure(methodNotFound(method))
    const list = params ?? []
    // Use geth's message, because other clients word this error differently.
    if (!Array.isArray(list)) return failure({ code: -32602, message: 'non-array args' })
    if (hasForbiddenParams(method, list)) return failure({ code: -32602, message: 'too many arguments' })
    const state = clientState()
    if (state !== 'connected') return retryLater('client_unavailable', state)
    const isDoubtedProof = method === 'eth_getProof' && deps.profile?.()?.stateproofs.kind === 'refused'
    if (isDoubtedProof && sinceRefusedProof !== undefined && ++sinceRefusedProof < REFUSED_PROOFS_PER_RETRY)
      return failure(methodNotFound(method))
    const isLarge = body.length > SHARED_BODY_BYTES_MAX
    const release = await permits.acquire(method, work.client, work.signal)
    if (release === undefined) return retryLater('client_unavailable', 'the call was cancelled')
    try {
      // The client may have stalled while the call was queued. Another master can still take it.
      const stateNow = clientState()
      if (stateNow !== 'connected') return retryLater('client_unavailable', stateNow)
      metrics.forwardedCalls.add(1)
      if (!(await isOnChain(client, at))) return retryLater('client_on_other_chain')
      const isDedicated = cancellableRequest !== undefined && (isLarge || isUnbounded(method))
      const request: ExecutionClient['request'] = (name, values) =>
        isDedicated
          ? cancellableRequest(name, values, work.signal).catch(rejectIfTooLarge)
          : client.request(name, values)
      const own = await requestAdapted(request, deps.profile?.(), [method, list])
      const outcome = await diagnoseError(client, own, { method, params: list, hasProofs: !isDoubtedProof })
      if (isDoubtedProof) sinceRefusedProof = isRefusal(outcome) ? 0 : undefined
      if (!(await isOnChain(client, at))) return retryLater('client_on_other_chain')
      if ('result' in outcome) {
        const result = toGethResult(method, outcome.exact ?? outcome.result) ?? null
        const response = toResponse('responded', `${RESULT_PREFIX}${JSON.stringify(result)}}`)
        return await withHead(response, call, { result })
      }
      if (isSend(method)) deps.onTransactionRejected?.(String(outcome.error.message))
      const error = toGethError(method, outcome.error, list)
      const kind = classifyError(error)
      return kind === 'overloaded' || kind === 'unavailable'
        ? retryLater('client_unavailable', error.message)
        : await withHead(failure(error), call, { error })
    } catch (error) {
      if (faultCode(error) === undefined) throw error
      if (faultCode(error) === 'net/response-too-large') return failure(TOO_LARGE)
      if (isLarge && REFUSED_AS_TOO_LARGE.test(messageOf(error))) return failure(REQUEST_TOO_LARGE)
      return retryLater('client_unavailable', messageOf(error)) // the client is unreachable or slow
    } finally {
      release()
    }
  }
}

function isUnbounded(method: string): boolean {
  const passed = PASS_THROUGH.get(method)
  if (passed !== undefined) return passed.executes === true || passed.off !== undefined
  return UNBOUNDED_RESPONSE.test(method) || methodOf(method) === undefined
}

/** A client that only lacks the block or its state does offer the method. */
function isRefusal(outcome: RpcOutcome): boolean {
  return 'error' in outcome ? !isMissingData(classifyError(outcome.error)) : outcome.result === null
}

/** The HTTP status, or the WebSocket close code. */
const REFUSED_AS_TOO_LARGE = /HTTP status 413|closed the connection: 1009/
const REQUEST_TOO_LARGE: RpcError = {
  code: CODE.invalidRequest,
  message: 'request too large for the execution client',
}
const TOO_LARGE: RpcError = { code: CODE.tooLarge, message: 'response too large' }

/** On a dedicated connection, an oversized response can only belong to the one call. */
function rejectIfTooLarge(error: unknown): never {
  throw isResponseTooLarge(error) ? new Fault('net/response-too-large', messageOf(error)) : error
}

async function isOnChain(client: Pick<ExecutionClient, 'request'>, at: Call['at']): Promise<boolean> {
  if (at === undefined) return true
  const outcome = await client.request('eth_getBlockByNumber', [at.number, false])
  return 'result' in outcome && (outcome.result as { readonly hash?: unknown } | null)?.hash === at.hash
}

function parse(body: Uint8Array): Call | undefined {
  try {
    // geth and replicas accept the prefix 0X, but reth does not.
    const value: unknown = JSON.parse(fromUtf8(body).replace(/"0X(?=[\da-fA-F]*")/g, '"0x'))
    return typeof value === 'object' && value !== null ? value : undefined
  } catch {
    return undefined // reported as an invalid request
  }
}

function toResponse(kind: 'responded' | 'retry', json: string): RpcResponse {
  return { batch: false, items: [{ kind, json }] }
}

function failure(error: RpcError): RpcResponse {
  return toResponse('responded', errorResponse(error))
}

/** Builds a response that makes the gateway retry on another master. */
function retryLater(reason: RetryReason, detail?: string): RpcResponse {
  return toResponse('retry', errorResponse(retryError(reason, detail)))
}

function errorResponse(error: RpcError): string {
  return JSON.stringify({ jsonrpc: '2.0', id: 1, error })
}
