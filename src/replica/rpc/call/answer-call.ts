/** Dispatches one JSON-RPC call to its method handler, and converts the result or error into a response. */
import { covers } from '#chain/part.ts'
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import type { Logger } from '#io/logger.ts'
import { type AnswerItem, EncodedResult } from '#rpc/answer.ts'
import type { Json } from '#rpc/encode/encode.ts'
import type { Call } from '#rpc/envelope.ts'
import { CODE, errorText, resultParts, resultText, type RpcError, RpcFailure } from '#rpc/errors.ts'
import { unknownMethod } from '#rpc/unknown-method.ts'
import { partReadBy } from '#rpc/method-parts.ts'
import { methodOf } from '#rpc/method-table.ts'
import {
  type AnswerContext,
  Beside,
  BelowHorizon,
  ForwardWanted,
  HeadGone,
  MarkGone,
  NO_CLIENT,
  NotHereYet,
  type Otherwise,
  TimeOver,
  TooHeavy,
} from '#replica/rpc/view/answer-context.ts'
import { forwardedRequest, plainRequest } from './forwarded-request.ts'
import { refuseUnserved } from './outside-part.ts'
import type { Handler, Methods } from './handler.ts'
import { type Cursor, type Paging, ResultPage } from '#replica/rpc/view/result-page.ts'
import { SpooledResult } from '#replica/rpc/view/trace-output.ts'
import type { Need } from '#replica/rpc/state-fetch/need.ts'

export interface CallOptions {
  /** The result of web3_clientVersion. */
  readonly clientVersion: string
  readonly callGasMax: number
  readonly callTimeMaxMs: number
}

/** The response to one call, with its error code if it failed. */
export interface Answered {
  readonly item: AnswerItem
  readonly errorCode?: number
  /** Present if the item is a page and more follow. */
  readonly next?: Cursor
  /** Releases the item's buffer. Call it once the bytes have been read. */
  readonly free?: () => void
  /** The item owns its buffer exclusively, so it can be transferred to another thread. */
  readonly isOwn?: true
  /** The spool file that holds the result. The item is then empty (`silent`). */
  readonly spool?: string
  /** Missing state to fetch before a rerun. The item is used only if that fails. */
  readonly need?: Need | undefined
  /** The call is forwarded because the state of its block is pruned. */
  readonly isBelowHorizon?: boolean
}
export type Outcome = Answered | NotHereYet | TooHeavy

export const TIMED_OUT: RpcError = { code: CODE.timeout, message: 'request timed out' }
const FILTERS_ELSEWHERE: RpcError = {
  code: CODE.methodNotFound,
  message: 'replicas do not support filters: send this request to a gateway',
}

/**
 * Runs one call in the given context.
 *
 * @returns the response, or the signal that the call must wait for a block or be offloaded
 * @throws HeadUnavailable if the store can no longer serve the context's head
 */
export function runCall(call: Call, context: AnswerContext, methods: Methods, log: Logger): Outcome {
  const handler = methods.get(call.method)?.handler
  if (handler === undefined) return elsewhere(call)
  try {
    const { holds } = context.snapshot
    if (holds !== 'all' && !covers(holds, partReadBy(call.method))) return outsideItsPart(call, context)
    const result = inItsBranch(handler, call, context)
    if (result instanceof SpooledResult) return { item: SILENT, spool: result.name }
    return result instanceof ResultPage ? page(call, result, context.paging) : success(call, result)
  } catch (caught) {
    const thrown = faultCode(caught) === 'chain/unknown-fork' ? unknownRules(caught) : caught
    if (thrown instanceof RpcFailure) return failure(call, thrown.error)
    if (thrown instanceof ForwardWanted) {
      const isOwn = methodOf(call.method)?.forwarded === false
      const { otherwise, need } = thrown
      if (isOwn && 'error' in otherwise) return { ...failure(call, otherwise.error), need }
      const isBelowHorizon = thrown instanceof BelowHorizon
      return { ...forward(call, otherwise, forwardedRequest(call, context)), need, isBelowHorizon }
    }
    if (thrown instanceof NotHereYet || thrown instanceof TooHeavy) return thrown
    if (thrown instanceof MarkGone) return retryLater(call, thrown.message)
    if (thrown instanceof TimeOver) return failure(call, TIMED_OUT)
    if (thrown instanceof HeadGone) throw thrown
    log.error('a call failed', {
      method: call.method,
      error: messageOf(thrown),
      ...(thrown instanceof Fault ? { code: thrown.code } : {}),
    })
    return failure(call, { code: CODE.internal, message: 'internal error' })
  }
}

/** Forwards a call on a fork that this release does not implement, since the execution client does. */
function unknownRules(fault: unknown): ForwardWanted {
  return new ForwardWanted({ error: { code: CODE.server, message: messageOf(fault) } })
}

/**
 * Forwards a call that reads data which this replica does not store (`--serve`). A gateway then tries a
 * replica that does.
 *
 * @throws as `precheckTrace` does
 */
function outsideItsPart(call: Call, context: AnswerContext): Answered {
  const part = partReadBy(call.method)
  if (part === 'all') refuseUnserved(call, context)
  const message = `${call.method} needs a replica with --serve ${part}, and none has responded`
  return forward(
    call,
    { error: { code: CODE.limit, message } },
    part === 'all' ? forwardedRequest(call, context) : plainRequest(call),
  )
}

function elsewhere(call: Call): Answered {
  const method = methodOf(call.method)
  if (method === undefined) return failure(call, unknownMethod(call))
  if (method.where === 'filter') return failure(call, FILTERS_ELSEWHERE)
  // All other methods in the table need an execution client, which the gateway may reach through a master.
  return forward(call, { error: NO_CLIENT }, plainRequest(call))
}

/**
 * Runs the handler on the canonical chain. If the call selects a non-canonical block, reruns it on that side
 * chain.
 */
function inItsBranch(handler: Handler, { params }: Call, context: AnswerContext): ReturnType<Handler> {
  try {
    return handler(params, context)
  } catch (thrown) {
    if (thrown instanceof Beside) return handler(params, thrown.context)
    throw thrown
  }
}

function success({ idText, notification }: Call, result: Json | EncodedResult): Answered {
  if (!(result instanceof EncodedResult))
    return { item: notification ? SILENT : { kind: 'answered', json: resultText(idText, jsonText(result)) } }
  const { bytes, free } = result
  if (notification) {
    free?.()
    return { item: SILENT }
  }
  const item: AnswerItem = { kind: 'encoded', parts: resultParts(idText, bytes) }
  return free === undefined ? { item } : { item, free }
}

/** The response object opens with the first page and closes with the last. */
function page({ idText }: Call, { bytes, next }: ResultPage, paging: Paging | undefined): Answered {
  const [open, result, close] = resultParts(idText, bytes)
  const parts = [
    ...(paging?.from === undefined ? [open] : []),
    result,
    ...(next === undefined ? [close] : []),
  ]
  return { item: { kind: 'encoded', parts }, isOwn: true, ...(next && { next }) }
}

function jsonText(result: Json): string {
  // A result that starts with 0x has only hex digits, so it needs no escaping.
  return typeof result === 'string' && result.startsWith('0x') ? `"${result}"` : JSON.stringify(result)
}

export function failure(call: Call, error: RpcError): Answered {
  const item: AnswerItem = call.notification
    ? SILENT
    : { kind: 'answered', json: errorText(call.idText, error) }
  return { item, errorCode: error.code }
}

/** Builds a retryable error response (-32005). */
export function retryLater(call: Call, message: string): Answered {
  const item: AnswerItem = call.notification
    ? SILENT
    : { kind: 'retry', json: errorText(call.idText, { code: CODE.limit, message }) }
  return { item, errorCode: CODE.limit }
}

const SILENT: AnswerItem = { kind: 'silent' }

function forward(call: Call, otherwise: Otherwise, request: string): Answered {
  if (call.notification) return { item: SILENT }
  const text =
    'error' in otherwise
      ? errorText(call.idText, otherwise.error)
      : resultText(call.idText, JSON.stringify(otherwise.result))
  return { item: { kind: 'forward', request, otherwise: text } }
}
