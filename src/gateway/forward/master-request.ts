/** Sends one JSON-RPC call to one master, which forwards it to its node, and classifies the response. */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { utf8 } from '#base/lib/bytes.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Link } from '#cluster/link/client.ts'
import { CODE, type RpcError, TIMED_OUT } from '#ethereum/rpc/server/errors.ts'
import { classifyError } from '#ethereum/rpc/dialect/client-errors.ts'
import type { ErrorKind } from '#ethereum/rpc/dialect/error-table.ts'
import { COLLECTED_BYTES_MAX, responseText } from '#cluster/link/codec/response.ts'
import { readMasterResponse } from '#cluster/link/codec/master-status.ts'
import type { SentTransaction } from '#cluster/link/codec/sent-transactions.ts'
import type { CallLimits, Reply } from '#gateway/routing/route-loop.ts'
import type { FeedHead } from '#gateway/routing/members.ts'
import type { ResponseItem } from '#ethereum/rpc/server/response.ts'
import { NODE_LOST } from '#ethereum/rpc/node-load/workload.ts'
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'
import { type ByteStream, readThrough } from '#base/lib/byte-stream.ts'
import { Fault, faultCode } from '#base/lib/fault.ts'
import { collectBody } from '#base/io/net/http.ts'

/** Enough for the members that a master writes before a result. */
const PREFIX_BYTES_MAX = 256
/** After its deadline, a stream may still wait for the earlier responses of its batch to be sent. */
const UNREAD_GRACE_MS = 60_000

export interface ForwardRequest {
  readonly method: string
  readonly params?: unknown
  /** A block that must be on the node's chain, because no block hash in the call ensures that. */
  readonly at?: { readonly number: string; readonly hash: string }
  /** The head that the call is bound to. A master may use its history cache for the finalized blocks of that head. */
  readonly head?: FeedHead
  /** The number of the served block that the call names by a hash. */
  readonly blockNumber?: number
  /** Set if the call names a block of the served chain by its hash, so that the block is known to exist. */
  readonly held?: true
  /** The errors which mean that the node has left that block. */
  readonly leftIf?: readonly (ErrorKind | undefined)[] | undefined
  /** The replica's first block. A node that has not reached it cannot rule out a result in older blocks. */
  readonly chainFrom?: number
  /** Asks for the server's head with a response that may depend on a block from this number on. */
  readonly reportHeadFrom?: number | undefined
  /** Set if the gateway may cache the response until the head moves. */
  readonly isCacheable?: boolean
  /** Set if the gateway may cache the response across heads. See block-key.ts. */
  readonly blockKey?: string | undefined
  /** Set if the operator has allowed the caller work that the server cannot bound. */
  readonly isTrusted?: true | undefined
  /** Set if a replica has run this traced call at the block that it names by hash, and has found the trace to be small. */
  readonly hasRun?: true | undefined
  /** A server whose trace_* has another format counts as lacking those methods. */
  readonly traceFormat?: TraceFormat | undefined
  /** Set if the gateway need not read the result, so that a large one may be streamed. */
  readonly mayStream?: boolean | undefined
  /** Set if the node would not get the request without Drover. A hedge does not wait for the master's budget. */
  readonly cause?: 'sample' | 'check' | 'hedge' | undefined
}

/** Sends one call to one node or upstream. */
export type Ask = (call: ForwardRequest, limits: CallLimits) => Promise<Reply<ForwardResponse>>

/**
 * The response to a forwarded call. `json` is the text of the result or of the error object, without the id.
 */
export interface ForwardResponse {
  readonly kind: 'result' | 'error'
  readonly json: string
  /**
   * A large result, followed by the brace that closes its response. `json` is then empty. The stream has one reader,
   * and is cancelled if nobody begins to read.
   */
  readonly streamed?: { readonly stream: ByteStream; readonly bytes: number }
  /** Present for a node's error. */
  readonly errorKind?: ErrorKind
  /** The response comes from outside the cluster. */
  readonly isUpstream?: true
  /** The response is that of an identical call, so this call was not sent. */
  readonly isShared?: true
  /** The response is about finalized blocks, and says nothing about the node's head. */
  readonly isHistory?: true
  /** The node may have pruned what the result lacks. */
  readonly isIncomplete?: true
  /** The response is the gateway's own, or a replica's. */
  readonly isOwn?: true
  /** It is an error of Drover's that callers should retry. */
  readonly isRetryable?: true
  /** It says that no source has the data. */
  readonly isMissing?: true
  /** The server's head after it had responded. See `ForwardRequest.reportHeadFrom`. */
  readonly clientHead?: BlockRef | undefined
  /** The response is the hash of a transaction that a block already included when it was sent. */
  readonly wasIncluded?: true
  /** The response rejects a transaction that an earlier request has delivered to the same node. */
  readonly isDuplicate?: true | undefined
}

/** Returns true for a forwarded response, and false for a replica's response object. */
export function isForwarded(served: ForwardResponse | ResponseItem): served is ForwardResponse {
  return served.kind === 'result' || served.kind === 'error'
}

/** Sends a body to one master. Every response of its node is an `answer`, and only that has a value. */
export async function requestMaster(
  link: Link,
  body: Uint8Array,
  {
    untilMs,
    caller,
    clock,
    isTransaction,
    mayStream,
  }: CallLimits &
    Pick<ForwardRequest, 'mayStream'> & { readonly clock: Clock; readonly isTransaction?: true },
): Promise<Reply<ForwardResponse>> {
  const deadlineMs = untilMs - clock.nowMs()
  if (deadlineMs <= 0) return { kind: 'deferred' }
  const outcome = await link.request({ body, deadlineMs, isTransaction }, caller)
  // `overloaded` may also mean that there was no room for the response.
  if (outcome.kind !== 'response')
    return { kind: outcome.kind === 'rejected' && outcome.reason === 'draining' ? 'deferred' : 'lost' }
  const { items, block: clientHead } = outcome.response
  const cause = items[0]?.kind === 'retry' ? items[0].cause : 'lost'
  if (items[0]?.kind === 'streamed')
    return readStream(items[0].stream, { clientHead, mayStream }, (rest) =>
      cancelIfUnread(rest, clock, untilMs - clock.nowMs() + UNREAD_GRACE_MS),
    )
  const text = responseText(outcome.response)
  if (text === undefined) return { kind: cause === 'stalled' || cause === 'early' ? 'deferred' : cause }
  return { kind: 'answer', value: { ...readResponse(text), ...(clientHead && { clientHead }) } }
}

async function readStream(
  stream: ByteStream,
  { clientHead, mayStream }: Pick<ForwardResponse, 'clientHead'> & Pick<ForwardRequest, 'mayStream'>,
  guard: (rest: ByteStream) => ByteStream,
): Promise<Reply<ForwardResponse>> {
  try {
    const { start, rest } = await readThrough(stream, '"result":', PREFIX_BYTES_MAX)
    const streamed = {
      stream: mayStream ? guard(rest) : rest,
      bytes: readMasterResponse(start)?.bytes ?? Infinity,
    }
    const text = mayStream
      ? ''
      : new TextDecoder().decode(await collectBody({ body: rest }, COLLECTED_BYTES_MAX))
    return {
      kind: 'answer',
      value: { ...readResponse(start + text), ...(mayStream && { streamed }), clientHead },
    }
  } catch (error) {
    if (faultCode(error) === 'net/response-too-large') return { kind: 'answer', value: TOO_LARGE }
    if (faultCode(error) !== 'net/lost') throw error
    return { kind: 'lost' }
  }
}

/** Cancels a stream that nobody has begun to read in time, so that a discarded response frees its slot and its spool. */
function cancelIfUnread(stream: ByteStream, clock: Clock, timeoutMs: number): ByteStream {
  let isCancelled = false
  const cancel = (): void => {
    timer.cancel()
    if (!isCancelled) stream.cancel()
    isCancelled = true
  }
  const timer = clock.after(timeoutMs, cancel)
  return {
    cancel,
    async next() {
      timer.cancel()
      if (isCancelled) throw new Fault('net/lost', 'a streamed response was not read in time')
      return stream.next()
    },
  }
}

/** The response to a call that may have had its side effect. It is not -32005, which client libraries retry. */
export const OUTCOME_UNKNOWN = gatewayError(TIMED_OUT)

/** The response to a heavy call that a node has lost, and to the later ones of its body. */
export const HEAVY_CALL_LOST = gatewayError(NODE_LOST)

/**
 * Encodes a call as a JSON-RPC request body.
 *
 * @param forMaster the fields that only a master reads. One of an earlier release ignores those that it lacks.
 */
export function encodeCall(
  method: string,
  params: unknown,
  forMaster: Pick<
    ForwardRequest,
    'at' | 'reportHeadFrom' | 'blockNumber' | 'isTrusted' | 'hasRun' | 'traceFormat' | 'cause'
  > & {
    readonly finalized?: number | undefined
    readonly transaction?: SentTransaction | undefined
  } = {},
): Uint8Array {
  const { at, reportHeadFrom, finalized, blockNumber, transaction, isTrusted, hasRun, traceFormat } =
    forMaster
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
    cause: forMaster.cause,
    isTrusted,
    hasRun,
    traceFormat,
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

/** Decodes the response object of a master or replica to a call with id 1. */
export function readResponse(text: string): ForwardResponse {
  const { kind, json = '', history, errorKind, isDuplicate } = readMasterResponse(text) ?? {}
  return {
    ...(kind === 'result'
      ? { kind, json }
      : kind && errorKind
        ? { kind, json, errorKind }
        : toForwardResponse(JSON.parse(text))),
    ...(isDuplicate && { isDuplicate }),
    ...(history !== undefined && { isHistory: true }),
    ...(history === 'cached' && { isShared: true }),
    ...(history === 'incomplete' && { isIncomplete: true }),
  }
}

export const TOO_LARGE: ForwardResponse = {
  kind: 'error',
  json: JSON.stringify({ code: CODE.tooLarge, message: 'response too large' }),
  errorKind: 'tooLarge',
}

export function gatewayError(error: RpcError): ForwardResponse {
  return {
    kind: 'error',
    json: JSON.stringify(error),
    isOwn: true,
    ...(error.code === CODE.limit && { isRetryable: true }),
  }
}

export function gatewayResult(result: unknown): ForwardResponse {
  return { kind: 'result', json: JSON.stringify(result), isOwn: true }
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
