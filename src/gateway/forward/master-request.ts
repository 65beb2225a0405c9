/**
 * Sends one JSON-RPC call to one master, which forwards it to its execution client, and classifies the
 * response.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { HeadContext } from '#chain/block/head-context.ts'
import { utf8 } from '#lib/bytes.ts'
import type { Clock } from '#io/clock.ts'
import type { Link } from '#link/client.ts'
import type { Caller } from '#link/requests.ts'
import { CODE, type RpcError, TIMED_OUT } from '#rpc/errors.ts'
import { classifyError } from '#rpc/dialect/client-errors.ts'
import type { ErrorKind } from '#rpc/dialect/error-table.ts'
import { type LinkResponse, responseText } from '#link/codec/response.ts'
import {
  CLIENT_STATES,
  clientUnavailable,
  NOT_EXECUTED,
  OTHER_CHAIN,
  readMasterResponse,
} from '#link/codec/master-status.ts'
import type { SentTransaction } from '#link/codec/sent-transactions.ts'
import { retryError } from '#rpc/retry-reasons.ts'

export interface ForwardRequest {
  readonly method: string
  readonly params?: unknown
  /**
   * A block that must be on the execution client's chain, because no block hash in the call ensures that.
   */
  readonly at?: { readonly number: string; readonly hash: string }
  /** The head that the call is bound to. A master may use its history cache for the finalized blocks of that head. */
  readonly head?: HeadContext & { readonly feed?: string }
  /** The number of the served block that the call names by a hash, if the replica has it. */
  readonly blockNumber?: unknown
  /** Set if the replica has the block that the call refers to. */
  readonly held?: unknown
  /** Set if a replica that is currently unreachable has the result. */
  readonly isAtReplica?: unknown
  /** Set if that replica has only stalled. */
  readonly isReplicaStalled?: unknown
  /** Set if the call looks up a transaction and should search the pool of every execution client. */
  readonly isForAllPools?: boolean
  /** Set if that transaction was sent through this gateway, and is therefore not old. */
  readonly isTracked?: boolean
  /**
   * The replica's first block. An execution client that has not reached it cannot rule out a result in older
   * blocks.
   */
  readonly chainFrom?: number
  /** Why the replica cannot serve the call. See `toForwardReason`. */
  readonly reason?: unknown
  /** Set if the replica's own result will do, so that the call does not wait for a stalled master. */
  readonly hasFallback?: boolean
  /** Asks for the server's head with a response that may depend on a block from this number on. */
  readonly reportHeadFrom?: number | undefined
}

/**
 * Parses the request that a replica has prepared. `tracerParams` takes the place of `params` if the call has a
 * tracer that the forwarding policy must have accepted.
 */
export function readForwardRequest(text: string): ForwardRequest {
  const { tracerParams, ...request } = JSON.parse(text) as ForwardRequest & { tracerParams?: unknown }
  return tracerParams === undefined ? request : { ...request, params: tracerParams }
}

/**
 * The response to a forwarded call. `json` is the text of the result or of the error object, without the id.
 */
export interface ForwardResponse {
  readonly kind: 'result' | 'error'
  readonly json: string
  /** Present for an execution client's error. */
  readonly errorKind?: ErrorKind
  /** The response comes from outside the cluster. */
  readonly isUpstream?: true
  /** The response is that of an identical call, so this call was not sent. */
  readonly isShared?: true
  /** The response is about finalized blocks, and says nothing about the execution client's head. */
  readonly isHistory?: true
  /** The execution client may have pruned what the result lacks. */
  readonly isIncomplete?: true
  /** The gateway generated the response itself. */
  readonly isOwn?: true
  /** The server's head after it had responded. See `ForwardRequest.reportHeadFrom`. */
  readonly clientHead?: BlockRef | undefined
  /** The response is the hash of a transaction that a block already included when it was sent. */
  readonly wasIncluded?: true
}

/**
 * Sends a body to one master. Returns undefined after a timeout, or after a failure that another master may
 * not have.
 *
 * @param options.onDeferred called if the master has not passed the call to its client, and may do so later
 * @param options.isAtMostOnce returns `OUTCOME_UNKNOWN` instead of undefined if the client may have received the call
 */
export async function requestMaster(
  link: Link,
  body: Uint8Array,
  {
    untilMs,
    caller,
    clock,
    isTransaction,
    isAtMostOnce,
    onDeferred,
  }: {
    readonly untilMs: number
    readonly caller: Caller
    readonly clock: Clock
    readonly isTransaction?: boolean
    readonly isAtMostOnce?: boolean
    readonly onDeferred?: () => void
  },
): Promise<ForwardResponse | undefined> {
  const deadlineMs = untilMs - clock.nowMs()
  if (deadlineMs <= 0) return undefined
  const outcome = await link.request({ body, deadlineMs, isTransaction }, caller)
  const [item] = outcome.kind === 'response' ? outcome.response.items : []
  const isUnavailable =
    item?.kind === 'retry' && CLIENT_STATES.some((state) => item.json.includes(clientUnavailable(state)))
  if (isUnavailable) onDeferred?.()
  const isUnsent =
    isUnavailable ||
    (item?.kind === 'retry' && item.json.includes(`(${NOT_EXECUTED}`)) ||
    // `overloaded` may also mean that there was no room for the response.
    (outcome.kind === 'rejected' && outcome.reason === 'draining')
  const failed = isAtMostOnce && !isUnsent ? OUTCOME_UNKNOWN : undefined
  if (outcome.kind !== 'response') return failed
  const response = readResponse(outcome.response) ?? failed
  const clientHead = outcome.response.block
  return response && clientHead ? { ...response, clientHead } : response
}

/** The response to a call that may have had its side effect. It is not -32005, which client libraries retry. */
const OUTCOME_UNKNOWN = gatewayError(TIMED_OUT)

/** The response if the block `at` is not on the execution client's chain. It is never sent to a caller. */
export const ON_OTHER_CHAIN = gatewayError(retryError('client_on_other_chain'))

/** The response if only an upstream may have the result, and it did not respond. */
export const UPSTREAM_DOWN = gatewayError(retryError('no_upstream'))

/**
 * Encodes a call as a JSON-RPC request body.
 *
 * @param forMaster the fields that only a master reads. One of an earlier release ignores those that it lacks.
 */
export function encodeCall(
  method: string,
  params: unknown,
  forMaster: Pick<ForwardRequest, 'at' | 'reportHeadFrom' | 'blockNumber'> & {
    readonly finalized?: number | undefined
    readonly transaction?: SentTransaction | undefined
  } = {},
): Uint8Array {
  const { at, reportHeadFrom, finalized, blockNumber, transaction } = forMaster
  const call = {
    jsonrpc: '2.0',
    id: 1,
    method,
    params,
    at,
    reportHeadFrom,
    finalized,
    blockNumber,
    transaction,
  }
  return utf8(wellFormed(JSON.stringify(call)))
}

/**
 * Replaces lone surrogates in JSON text with U+FFFD, as geth reads them. Strict execution clients treat them
 * as invalid JSON and respond without the call's id, so the caller would wait until its deadline.
 * JSON.stringify (ECMA-262 §25.5.2.3) escapes a surrogate only if it is unpaired.
 */
export function wellFormed(json: string): string {
  if (!json.includes('\\ud')) return json
  return json.replace(/\\(?:\\|ud[89a-f][0-9a-f]{2})/g, (found) => (found.length === 2 ? found : '\ufffd'))
}

/**
 * Decodes a master's response. Returns undefined for `retry`: its execution client is down, slow or under
 * maintenance.
 */
function readResponse(response: LinkResponse): ForwardResponse | undefined {
  const [item] = response.items
  if (item?.kind === 'retry' && item.json.includes(OTHER_CHAIN)) return ON_OTHER_CHAIN
  const text = responseText(response)
  if (text === undefined) return undefined
  const { kind, json = '', history } = readMasterResponse(text) ?? {}
  return {
    ...(kind === 'result' ? { kind, json } : toForwardResponse(JSON.parse(text))),
    ...(history !== undefined && { isHistory: true }),
    ...(history === 'cached' && { isShared: true }),
    ...(history === 'incomplete' && { isIncomplete: true }),
  }
}

export const TOO_LARGE = toForwardResponse({ error: { code: CODE.tooLarge, message: 'response too large' } })

export function gatewayError(error: RpcError): ForwardResponse {
  return { kind: 'error', json: JSON.stringify(error), isOwn: true }
}

export interface ClientResponse {
  readonly result?: unknown
  readonly error?: RpcError
}

export function toForwardResponse(response: ClientResponse): ForwardResponse {
  return response.error === undefined
    ? { kind: 'result', json: JSON.stringify(response.result ?? null) }
    : { kind: 'error', json: JSON.stringify(response.error), errorKind: classifyError(response.error) }
}
