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

/** The most bytes that precede the result in a master's response. */
const PREFIX_BYTES_MAX = 256
/**
 * How long a stream may stay unread after its deadline. It may have to wait for the earlier responses of its
 * batch.
 */
const UNREAD_GRACE_MS = 60_000

/** A call for a node or an upstream, with what is needed to keep its response consistent with the served head. */
export interface ForwardRequest {
  readonly method: string
  readonly params?: unknown
  /** A block that must be on the node's chain, because no block hash in the call ensures that. */
  readonly at?: { readonly number: string; readonly hash: string }
  /**
   * The served head of the call's request. A master may cache responses about the finalized blocks of that
   * head.
   */
  readonly head?: FeedHead
  /** The number of the served block that the call names by a hash. */
  readonly blockNumber?: number
  /** Set if the call names a block of the served chain by its hash, so that the block is known to exist. */
  readonly held?: true
  /**
   * The errors which mean that a reorg has removed the call's block from the node's chain, or that the node
   * has moved past it.
   */
  readonly leftIf?: readonly (ErrorKind | undefined)[] | undefined
  /**
   * Set if a replica has looked for the hash that the call names, and has not found it in any block from this
   * number on. Only a node that has all earlier blocks can confirm that the hash does not exist.
   */
  readonly chainFrom?: number
  /**
   * Set if the call may read a block that is not served yet, as a read of `pending` does. If the response may
   * depend on the block with this number or a later one, it comes with the server's head (`clientHead`). The
   * gateway then delays the response until it serves that head itself.
   */
  readonly reportHeadFrom?: number | undefined
  /** Set if the gateway may cache the response until the head moves. */
  readonly isCacheable?: boolean
  /**
   * A cache key with the hash of the call's block. Set if the gateway may keep the response when the head
   * moves.
   */
  readonly blockKey?: string | undefined
  /** Set if the operator lets this caller send work that the server cannot limit. */
  readonly isTrusted?: true | undefined
  /**
   * Set if a replica has run this traced call at the block that it names by hash, and has found the trace to
   * be small. The master then accepts a trace whose size the node could not limit.
   */
  readonly hasRun?: true | undefined
  /**
   * The cluster's variant of the trace_* API, geth's or reth's. A server with the other one counts as lacking
   * those methods.
   */
  readonly traceFormat?: TraceFormat | undefined
  /** Set if the gateway need not read the result, so that a large one may be streamed. */
  readonly mayStream?: boolean | undefined
  /**
   * Why the request is sent, if the node would not get it without Drover: to compare a replica's result with
   * the node's (`sample`), to prepare or repeat a call (`check`), or to duplicate a call that is slow at
   * another node (`hedge`). The master limits the rate of such requests. They wait for their turn, except
   * for a hedge.
   */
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
   * A large result, followed by the brace that closes its response. `json` is then empty. The stream has one
   * reader, and is cancelled if reading does not begin in time.
   */
  readonly streamed?:
    | {
        readonly stream: ByteStream
        readonly bytes: number
        /** The number of logs in the result of `eth_getLogs`, if they have been counted. */
        readonly logs?: number | undefined
      }
    | undefined
  /** A result that the cache has as bytes. It applies only while `json` has not been replaced. */
  readonly cached?: { readonly json: string; readonly bytes: Uint8Array }
  /** The class of the error, if a node or an upstream has returned one. */
  readonly errorKind?: ErrorKind
  /** The response comes from outside the cluster. */
  readonly isUpstream?: true
  /** The response is that of an identical call, so this call was not sent. */
  readonly isShared?: true
  /** The response is about finalized blocks, so it does not show that the node has the head. */
  readonly isHistory?: true
  /** The result may be incomplete, because the node has pruned some of the data. */
  readonly isIncomplete?: true
  /** The response is the gateway's own, or a replica's. */
  readonly isOwn?: true
  /** The response is one of Drover's own errors that callers should retry. */
  readonly isRetryable?: true
  /** The response reports that no replica, node or upstream has the data. */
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

/**
 * Sends an encoded call to one master. Every response of its node, even an error, is an `answer`. No other
 * outcome has a value: `deferred` and `refused` mean that the call has not run, `lost` that it may have, and
 * `left` that the node is not on the chain of the call's block.
 */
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
  // Only a draining master has certainly not run the call. `overloaded` may also mean that it had no memory
  // for the response.
  if (outcome.kind !== 'response')
    return { kind: outcome.kind === 'rejected' && outcome.reason === 'draining' ? 'deferred' : 'lost' }

  const { items, block: clientHead } = outcome.response
  const [item] = items
  if (item?.kind === 'streamed')
    return readStream(item.stream, { clientHead, mayStream }, (rest) =>
      cancelIfUnread(rest, clock, untilMs - clock.nowMs() + UNREAD_GRACE_MS),
    )

  const text = responseText(outcome.response)
  if (text === undefined) {
    // The master has not served the call, and names the cause. `stalled` (its node is silent) and `early`
    // (the call needs a later head) both mean that the call has not run, and may be sent again later.
    const cause = item?.kind === 'retry' ? item.cause : 'lost'
    return { kind: cause === 'stalled' || cause === 'early' ? 'deferred' : cause }
  }
  return { kind: 'answer', value: { ...readResponse(text), ...(clientHead && { clientHead }) } }
}

/**
 * Reads the streamed response of a master or replica up to its result. The result stays a stream if `mayStream` is set, and is
 * otherwise read into memory.
 *
 * @param guard wraps a stream that is passed on
 */
export async function readStream(
  stream: ByteStream,
  { clientHead, mayStream }: Pick<ForwardResponse, 'clientHead'> & Pick<ForwardRequest, 'mayStream'>,
  guard: (rest: ByteStream) => ByteStream,
): Promise<Reply<ForwardResponse>> {
  try {
    const { start, rest } = await readThrough(stream, '"result":', PREFIX_BYTES_MAX)
    if (mayStream) {
      const { bytes = Infinity, logs } = readMasterResponse(start) ?? {}
      const streamed = { stream: guard(rest), bytes, logs }
      return { kind: 'answer', value: { ...readResponse(start), streamed, clientHead } }
    }

    const text = new TextDecoder().decode(await collectBody({ body: rest }, COLLECTED_BYTES_MAX))
    return { kind: 'answer', value: { ...readResponse(start + text), clientHead } }
  } catch (error) {
    if (faultCode(error) === 'net/response-too-large') return { kind: 'answer', value: TOO_LARGE }
    if (faultCode(error) !== 'net/lost') throw error
    return { kind: 'lost' }
  }
}

/**
 * Wraps a stream so that it is cancelled unless reading begins in time. A response that the gateway has
 * discarded would otherwise count as a request in flight on the link forever, and the master would keep its
 * temporary file.
 */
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

/**
 * The error for a call that may have had its side effect. Its code is not -32005, which client libraries
 * would retry.
 */
export const OUTCOME_UNKNOWN = gatewayError(TIMED_OUT)

/**
 * The error for a heavy call, such as a trace, during which a node became unreachable. The later heavy calls
 * of its batch get it too, because they might bring down another node.
 */
export const HEAVY_CALL_LOST = gatewayError(NODE_LOST)

/**
 * Encodes a call as a JSON-RPC request body.
 *
 * @param forMaster the fields that only a master reads. A master of an earlier release ignores those that it
 * does not know.
 */
export function encodeCall(
  method: string,
  params: unknown,
  forMaster: Pick<
    ForwardRequest,
    'at' | 'reportHeadFrom' | 'blockNumber' | 'isTrusted' | 'hasRun' | 'traceFormat' | 'cause'
  > & {
    readonly finalized?: number | undefined
    /** Asks for the number of logs in a streamed result. */
    readonly countsLogs?: true | undefined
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
    countsLogs: forMaster.countsLogs,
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

  let response: { -readonly [Key in keyof ForwardResponse]: ForwardResponse[Key] }
  if (kind === 'result') response = { kind, json }
  else if (kind && errorKind) response = { kind, json, errorKind }
  else response = toForwardResponse(JSON.parse(text))

  if (isDuplicate) response.isDuplicate = true
  if (history !== undefined) response.isHistory = true
  if (history === 'cached') response.isShared = true
  if (history === 'incomplete') response.isIncomplete = true
  return response
}

/** The error for a response that exceeds a size limit. */
export const TOO_LARGE: ForwardResponse = {
  kind: 'error',
  json: JSON.stringify({ code: CODE.tooLarge, message: 'response too large' }),
  errorKind: 'tooLarge',
}

/** Builds an error response that comes from the gateway itself. */
export function gatewayError(error: RpcError): ForwardResponse {
  return {
    kind: 'error',
    json: JSON.stringify(error),
    isOwn: true,
    ...(error.code === CODE.limit && { isRetryable: true }),
  }
}

/** Builds a result that comes from the gateway itself. */
export function gatewayResult(result: unknown): ForwardResponse {
  return { kind: 'result', json: JSON.stringify(result), isOwn: true }
}

/** A parsed JSON-RPC response object. */
export interface ClientResponse {
  readonly result?: unknown
  readonly error?: RpcError
}

/** Encodes a parsed response as a node's, and classifies its error. */
export function toForwardResponse(response: ClientResponse): ForwardResponse {
  return response.error === undefined
    ? { kind: 'result', json: JSON.stringify(response.result ?? null) }
    : { kind: 'error', json: JSON.stringify(response.error), errorKind: classifyError(response.error) }
}
