/** Dispatches one JSON-RPC call to its method handler, and converts the result or error into a response. */
import { covers } from '#chain/part.ts'
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import { complete, type Steps } from '#lib/steps.ts'
import type { Logger } from '#io/logger.ts'
import { type ResponseItem, EncodedResult } from '#rpc/response.ts'
import type { Json } from '#rpc/encode/encode.ts'
import type { Call } from '#rpc/envelope.ts'
import {
  CODE,
  errorText,
  resultParts,
  resultText,
  type RpcError,
  RpcFailure,
  failed,
  TIMED_OUT,
} from '#rpc/errors.ts'
import type { ForwardReason } from '#rpc/forward-reasons.ts'
import { checkParams } from '#rpc/check-params.ts'
import { unknownMethod } from '#rpc/unknown-method.ts'
import { partReadBy } from '#rpc/method-parts.ts'
import { methodOf } from '#rpc/method-table.ts'
import {
  type RpcContext,
  NonCanonicalBlock,
  ForwardRequired,
  HeadUnavailable,
  TaggedStatePruned,
  NO_CLIENT,
  BlockNotYetServed,
  type Fallback,
  DeadlineExceeded,
  OffloadRequired,
  ScanPaused,
  UnknownBlockHash,
  withUnknownHashAbsent,
  findNumber,
  headerAt,
} from '#replica/rpc/view/rpc-context.ts'
import {
  BY_BLOCK_HASH,
  BY_TRANSACTION,
  forwardedRequest,
  plainRequest,
  unsetTagOf,
  withBlockNumber,
} from './forwarded-request.ts'
import { type Handler, isResumable, type Methods, type Result } from './handler.ts'
import { requireRules } from '#replica/rpc/view/block-rules.ts'
import { passThroughRequest } from './pass-through.ts'
import { numberOf } from '#replica/rpc/tracers/replayed-block.ts'
import { ClientTracerRequired } from '#replica/rpc/tracers/create-tracer.ts'
import { methodNotFound } from '#rpc/dialect/client-errors.ts'
import { PASS_THROUGH, type PassThroughMethod, WITH_CLIENT_TRACER } from '#rpc/pass-through/table.ts'
import { clientTracersOf } from '#rpc/pass-through/tracers.ts'
import { type Cursor, type Paging, ResultPage } from '#replica/rpc/view/result-page.ts'
import { SpooledResult } from '#replica/rpc/view/trace-output.ts'
import type { StateNeed } from '#replica/rpc/state-fetch/state-need.ts'
import { rawFilter } from '#rpc/decode/filter.ts'
import { blockSelector, hash32 } from '#rpc/decode/params.ts'
import { retryError } from '#rpc/retry-reasons.ts'
import type { SettingsOptions } from '#rpc/settings.ts'
import { withEndpointSettings } from '#rpc/forwarded-settings.ts'

const NULL_IF_UNKNOWN = /^trace_(transaction|get|replayBlockTransactions)$/

export interface CallOptions extends SettingsOptions {
  /** The result of web3_clientVersion. */
  readonly clientVersion: string
  readonly callTimeMaxMs: number
}

/** The response to one call, with its error code if it failed. */
export interface CallResponse {
  readonly item: ResponseItem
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
  readonly need?: StateNeed | undefined
  /** Where a paused scan resumes. The item is used only if the request ends first. */
  readonly progress?: object
  readonly progressBytes?: number
}
export type CallAttempt = CallResponse | BlockNotYetServed | OffloadRequired

const FILTERS_UNSUPPORTED: RpcError = {
  code: CODE.methodNotFound,
  message: 'replicas do not support filters: send this request to a gateway',
}
const NO_MASTERS: Fallback = {
  reason: 'missing_state',
  error: {
    code: CODE.server,
    message:
      'this replica lacks state that the request reads, and cannot fetch it: start the replica with --masters',
  },
}

/**
 * Runs one call in the given context.
 *
 * @returns the response, or the signal that the call must wait for a block or be offloaded
 * @throws HeadUnavailable if the store can no longer serve the context's head
 */
export function runCall(call: Call, context: RpcContext, methods: Methods, log: Logger): CallAttempt {
  return complete(runCallInSteps(call, context, methods, log))
}

/** Like `runCall`, but yields whenever a resumable handler does. */
export function* runCallInSteps(
  call: Call,
  context: RpcContext,
  methods: Methods,
  log: Logger,
): Steps<CallAttempt> {
  const handler = methods.get(call.method)?.handler
  const passed = handler === undefined ? PASS_THROUGH.get(call.method) : undefined
  if (passed !== undefined) return passThrough(call, passed, methodNotFound(call.method), context)
  if (handler === undefined) return handleNonLocal(call)
  try {
    const { holds } = context.snapshot
    if (holds !== 'all' && !covers(holds, partReadBy(call.method, call.params)))
      return forwardUnstored(call, context)
    // Its parameter is a block, whose layout may have changed with the rules.
    if (call.method === 'debug_traceBlock') requireRules(context, context.head.head.number)
    const result = yield* invokeHandler(handler, call, context)
    if (result instanceof SpooledResult) return { item: SILENT, spool: result.name }
    return result instanceof ResultPage ? page(call, result, context.paging) : success(call, result)
  } catch (caught) {
    const error = faultCode(caught) === 'chain/unknown-fork' ? unknownRules(caught) : caught
    if (error instanceof RpcFailure) return failure(call, error.error)
    if (error instanceof UnknownBlockHash) {
      const notFound = yield* runCallInSteps(call, withUnknownHashAbsent(context), methods, log)
      return forwardUnknownBlock(call, notFound, context)
    }
    if (error instanceof ClientTracerRequired) {
      const traced = WITH_CLIENT_TRACER.get(call.method) as PassThroughMethod
      return passThrough(withSettings(call, context), traced, error.error, context)
    }
    if (error instanceof ForwardRequired) {
      // A handler may forward a call before it has resolved the block.
      const unset = unsetTagOf(call, context)
      if (unset !== undefined)
        return failure(call, { code: CODE.server, message: `${unset} block not found` })
      const isOwn = methodOf(call.method)?.forwarded === false
      const { need } = error
      const fallback = isUnfetchable(error, context) ? NO_MASTERS : error.fallback
      if (isOwn && 'error' in fallback) return { ...failure(call, fallback.error), need }
      const request = withBlockNumber(forwardedRequest(withSettings(call, context), context), context)
      return { ...forward(call, fallback, request), need }
    }
    if (error instanceof BlockNotYetServed || error instanceof OffloadRequired) return error
    if (error instanceof ScanPaused)
      return { ...failure(call, TIMED_OUT), progress: error.progress, progressBytes: error.heldBytes }
    if (error instanceof TaggedStatePruned)
      return retryLater(call, retryError('tagged_state_pruned', `block ${error.number}`))
    if (error instanceof DeadlineExceeded) return failure(call, TIMED_OUT)
    if (error instanceof HeadUnavailable) throw error
    return internalFailure(call, error, log)
  }
}

/** Logs an unexpected error, and returns a response that does not reveal it. */
export function internalFailure(call: Call, error: unknown, log: Logger): CallResponse {
  log.error('a call failed', {
    method: call.method,
    error: messageOf(error),
    ...(error instanceof Fault ? { code: error.code } : {}),
  })
  return failure(call, { code: CODE.internal, message: 'internal error' })
}

/** Forwards a call that only an execution client can serve. `error` is the response if none does. */
function passThrough(
  call: Call,
  method: PassThroughMethod,
  error: RpcError,
  context: RpcContext,
): CallAttempt {
  const request = passThroughRequest(call, method, context)
  if (request instanceof BlockNotYetServed) return request
  return forward(call, { reason: 'pass_through', error }, withBlockNumber(request, context))
}

/** Forwards a call for a block hash that this replica does not know. `notFound` is the response if no client does. */
function forwardUnknownBlock(call: Call, notFound: CallAttempt, context: RpcContext): CallAttempt {
  if (notFound instanceof Error || notFound.item.kind !== 'responded') return notFound
  if (methodOf(call.method)?.forwarded === false) return notFound
  const request = forwardedRequest(withSettings(call, context), context)
  return {
    item: { kind: 'forward', request: withReason(request, 'unknown_block'), otherwise: notFound.item.json },
  }
}

function isUnfetchable({ fallback }: ForwardRequired, { missed, supplied }: RpcContext): boolean {
  return fallback.reason === 'missing_state' && missed === undefined && supplied === undefined
}

/** Forwards a call that needs the rules of a block for which there are none, or none that are trusted. */
function unknownRules(fault: unknown): ForwardRequired {
  return new ForwardRequired({
    reason: 'no_rules',
    error: { code: CODE.server, message: messageOf(fault) },
  })
}

/**
 * Forwards a call that reads data which this replica does not store (`--serve`). A gateway then tries a
 * replica that does.
 *
 * @throws RpcFailure, ClientTracerRequired, and as `precheckTrace` does
 */
function forwardUnstored(call: Call, context: RpcContext): CallResponse {
  const part = partReadBy(call.method, call.params)
  if (part === 'all') checkParams(call.method, call.params) // it may reach no other replica
  const [tracer] = clientTracersOf(call)
  if (tracer !== undefined) throw new ClientTracerRequired(tracer)
  if (context.snapshot.holds === 'state' && BY_TRANSACTION.test(call.method))
    return retryLater(call, retryError('no_replica_with_data', 'a lookup by transaction needs --serve index'))
  const unknown = part === 'all' ? precheckTrace(call, context) : undefined
  if (unknown !== undefined && NULL_IF_UNKNOWN.test(call.method)) return success(call, null)
  if (unknown !== undefined) throw failed('server', unknown)
  return forward(
    call,
    {
      reason: 'not_stored',
      error: { code: CODE.server, message: `${call.method} needs a replica with --serve ${part}` },
    },
    part === 'all' ? withBlockNumber(forwardedRequest(call, context), context) : plainRequest(call),
  )
}

function handleNonLocal(call: Call): CallResponse {
  const method = methodOf(call.method)
  if (method === undefined) return failure(call, unknownMethod(call))
  if (method.where === 'filter') return failure(call, FILTERS_UNSUPPORTED)
  // All other methods in the table need an execution client, which the gateway may reach through a master.
  return forward(call, { reason: 'pending', error: NO_CLIENT }, plainRequest(call))
}

/**
 * Runs the handler on the canonical chain. If the call selects a non-canonical block, reruns it on that side
 * chain.
 */
function* invokeHandler(handler: Handler, call: Call, context: RpcContext): Steps<Result> {
  try {
    return isResumable(handler)
      ? yield* handler(call.params, context)
      : (handler(call.params, context) as Result)
  } catch (error) {
    if (!(error instanceof NonCanonicalBlock)) throw error
    const branch = error.context
    return isResumable(handler)
      ? yield* handler(call.params, branch)
      : (handler(call.params, branch) as Result)
  }
}

function success({ idText, notification }: Call, result: Json | EncodedResult): CallResponse {
  if (!(result instanceof EncodedResult))
    return { item: notification ? SILENT : { kind: 'responded', json: resultText(idText, jsonText(result)) } }
  const { bytes, free } = result
  if (notification) {
    free?.()
    return { item: SILENT }
  }
  const item: ResponseItem = { kind: 'encoded', parts: resultParts(idText, bytes) }
  return free === undefined ? { item } : { item, free }
}

/** The response object opens with the first page and closes with the last. */
function page({ idText }: Call, { bytes, next }: ResultPage, paging: Paging | undefined): CallResponse {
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

export function failure(call: Call, error: RpcError): CallResponse {
  const item: ResponseItem = call.notification
    ? SILENT
    : { kind: 'responded', json: errorText(call.idText, error) }
  return { item, errorCode: error.code }
}

/** Builds the response for an error from `retryError`. A gateway tries another replica or the next head. */
export function retryLater(call: Call, error: RpcError): CallResponse {
  const item: ResponseItem = call.notification
    ? SILENT
    : { kind: 'retry', json: errorText(call.idText, error) }
  return { item, errorCode: error.code }
}

const SILENT: ResponseItem = { kind: 'silent' }

function forward(call: Call, otherwise: Fallback, request: string): CallResponse {
  if (call.notification) return { item: SILENT }
  const text =
    'error' in otherwise
      ? errorText(call.idText, otherwise.error)
      : resultText(call.idText, JSON.stringify(otherwise.result))
  return {
    item: { kind: 'forward', request: withReason(request, otherwise.reason ?? 'other'), otherwise: text },
  }
}

function withReason(request: string, reason: ForwardReason): string {
  return `${request.slice(0, -1)},"reason":"${reason}"}`
}

/**
 * Returns the error message for a trace whose block or transaction is not at or below the served head.
 * A replica that stores only state or only the index (`--serve`) leaves traces to an execution client, which
 * may be ahead of that head.
 *
 * @throws RpcFailure, BlockNotYetServed, ForwardRequired
 */
function precheckTrace({ method, params }: Call, context: RpcContext): string | undefined {
  const given: readonly unknown[] = Array.isArray(params) ? params : []
  if (BY_TRANSACTION.test(method))
    return isUnknownTransaction(hash32(given[0], 0), context) ? 'transaction not found' : undefined
  const block = BY_BLOCK_HASH.test(method) ? { index: 0, by: 'hash' } : methodOf(method)?.block
  const value = block && given[block.index]
  if (block === undefined || value == null) return undefined
  const range = block.by === 'range' && typeof value === 'object' ? rawFilter(value) : undefined
  for (const named of range ? [range['fromBlock'], range['toBlock']] : [value])
    try {
      if (named == null) continue
      const selector = blockSelector(named, block.index)
      // geth's tracers have their own error for an unknown block.
      if ((method.startsWith('debug_') ? numberOf : findNumber)(context, selector) === undefined)
        return 'header not found'
    } catch (error) {
      if (!(error instanceof NonCanonicalBlock)) throw error
    }
  return undefined
}

/**
 * Returns the final error for a trace by transaction on a replica without the index. It is for direct requests
 * only: a gateway's request can succeed later, on another replica.
 */
export function missingIndexError({ method }: Call, { snapshot }: RpcContext): RpcError | undefined {
  if (snapshot.holds !== 'state' || !BY_TRANSACTION.test(method)) return undefined
  return {
    code: CODE.server,
    message: `${method} needs a replica with --serve all: this one has --serve state`,
  }
}

function isUnknownTransaction(hash: Uint8Array, { snapshot, head }: RpcContext): boolean {
  const number = snapshot.transaction(hash)?.number
  // On an attached cluster, an unknown transaction may be older than the store.
  return number === undefined ? snapshot.chainFrom === 0 : number > head.head.number
}

function withSettings(call: Call, context: RpcContext): Call {
  const { number } = context.head.head
  return withEndpointSettings(call, {
    settings: context.settings,
    clientTip: context.clientTip?.(context.head.head),
    blockGasLimit: () => Number(headerAt(context, number).gasLimit),
  })
}
