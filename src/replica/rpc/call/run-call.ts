/**
 * Dispatches one JSON-RPC call to its method handler, and converts the result or error into a response.
 *
 * A call that this replica cannot serve gets a `forward` item, which asks the gateway to send it elsewhere.
 * The item includes a *fallback*, which is the response if nothing else can serve the call.
 */
import { isTrusted } from '#store/base-state/repair-marker.ts'
import { covers } from '#ethereum/chain/part.ts'
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import { complete, type Steps } from '#base/lib/steps.ts'
import type { Logger } from '#base/io/logger.ts'
import {
  EncodedParts,
  EncodedResult,
  type ForwardItem,
  type ResponseItem,
  type RetryItem,
} from '#ethereum/rpc/server/response.ts'
import type { Json } from '#ethereum/rpc/encode/encode.ts'
import type { Call } from '#ethereum/rpc/server/envelope.ts'
import {
  CODE,
  errorText,
  resultParts,
  resultText,
  type RpcError,
  RpcFailure,
  failed,
  TIMED_OUT,
  UnsupportedInput,
} from '#ethereum/rpc/server/errors.ts'
import { checkParams, paramsErrorOf } from '#ethereum/rpc/methods/check-params.ts'
import { unknownMethod } from '#ethereum/rpc/methods/unknown-method.ts'
import { type NamedHash, type Need, needOf, partReadBy } from '#ethereum/rpc/methods/need.ts'
import { hasTrait, methodOf } from '#ethereum/rpc/methods/method-table.ts'
import {
  BlockNotYetServed,
  DeadlineExceeded,
  type Fallback,
  findNumber,
  ForwardRequired,
  HeadUnavailable,
  NO_CLIENT,
  NonCanonicalBlock,
  OffloadRequired,
  type RpcContext,
  ScanPaused,
  TaggedStatePruned,
  UnknownBlockHash,
  withUnknownHashAbsent,
} from '#replica/rpc/view/rpc-context.ts'
import { requireRules } from '#replica/rpc/view/block-rules.ts'
import { numberOf } from '#replica/rpc/tracers/replayed-block.ts'
import { ClientTracerRequired } from '#replica/rpc/tracers/create-tracer.ts'
import { methodNotFound } from '#ethereum/rpc/dialect/client-errors.ts'
import { PASS_THROUGH } from '#ethereum/rpc/pass-through/table.ts'
import { clientTracersOf } from '#ethereum/rpc/pass-through/tracers.ts'
import { type Cursor, type Paging, ResultPage } from '#replica/rpc/view/result-page.ts'
import { SpooledResult } from '#replica/rpc/view/trace-output.ts'
import type { StateNeed } from '#replica/rpc/state-fetch/state-need.ts'
import { blockSelector } from '#ethereum/rpc/decode/params.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { fromHex } from '#base/lib/bytes.ts'
import { toClientParams, withDialectDefaults } from '#ethereum/rpc/dialect/client-params.ts'
import { type Handler, isResumable, type Methods, PortableResult, type Result } from './handler.ts'
import { hasTraceFormat } from '#ethereum/rpc/dialect/trace-format.ts'
import { inDialect } from '#ethereum/chain/dialect.ts'
import { TRACE_PARAMS } from '#ethereum/rpc/decode/trace-params.ts'
import { checkGethRange, findStored } from '#replica/rpc/tracers/parity-sources.ts'
import type { ReplicaOptions } from '#replica/rpc/options.ts'
import type { Spool } from '#base/io/storage/spools.ts'

const FINALITY_TAGS = ['safe', 'finalized'] as const
/**
 * For geth's and reth's variants of `trace_*`, the methods that return null instead of an error for an
 * unknown block or transaction.
 */
const NULL_IF_UNKNOWN = {
  reth: /^trace_(transaction|get|replayBlockTransactions)$/,
  unknownReplayIsNull: /^trace_(transaction|get|replayTransaction)$/,
  geth: /^trace_/,
}

export interface CallOptions extends ReplicaOptions {
  /** The result of web3_clientVersion. */
  readonly clientVersion: string
}

/** The response to one call, with its error code if it failed. */
export interface CallResponse {
  readonly item: ResponseItem
  readonly errorCode?: number
  /** Present if the item is one page of a large result, and more pages follow. */
  readonly next?: Cursor
  /** Releases the item's buffer. Call it once the bytes have been read. */
  readonly free?: () => void
  /** The item owns its buffer exclusively, so it can be transferred to another thread. */
  readonly isOwn?: true
  /** The spool file that holds the result. The item is then empty (`silent`). */
  readonly spool?: Spool
  /** Missing state to fetch before the call runs again. The item is used only if the fetch fails. */
  readonly need?: StateNeed | undefined
  /**
   * Where a search over many blocks resumes, if it has paused. The item is used only if the request ends
   * first.
   */
  readonly progress?: object
  /** The memory that `progress` holds. */
  readonly progressBytes?: number
}

/** The response to a call, or the signal that the call must wait for a block or run on a compute thread. */
export type CallAttempt = CallResponse | BlockNotYetServed | OffloadRequired

/** The fallback for a call that misses state on a replica that has no way to fetch it. */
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
 * @throws HeadUnavailable if the store can no longer serve the context's head; WOULD_BLOCK in a trial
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
  if (handler === undefined) return handleNonLocal(call, context)

  try {
    // `holds` is the part of the chain that this replica stores: `state`, `index` (blocks, receipts and logs)
    // or `all`.
    const { holds } = context.storeView
    if (holds !== 'all' && !covers(holds, partReadBy(call.method, call.params)))
      return forwardUnstored(call, context)

    // `debug_traceBlock` takes an encoded block, which cannot be decoded without knowing the rules of the chain's forks.
    if (call.method === 'debug_traceBlock') requireRules(context, context.head.head.number)

    const result = yield* invokeHandler(handler, call, context)
    if (result instanceof SpooledResult) return { item: SILENT, spool: result.spool }
    if (result instanceof PortableResult) return portable(call, result)
    return result instanceof ResultPage ? page(call, result, context.paging) : success(call, result)
  } catch (caught) {
    // Discard the error if the run has read a page that is on disk or a key that the store lacks. The run has
    // then continued with a guessed value, which may have caused the error.
    context.storeView.pageCache.endIfMissed()

    const error = asForward(caught) ?? caught
    if (error instanceof UnknownBlockHash) {
      // Run the call again to get its "not found" response, which is sent if no node knows the hash either.
      const notFound = yield* runCallInSteps(call, withUnknownHashAbsent(context), methods, log)
      return forwardUnknownBlock(call, notFound)
    }
    return attemptFromError(call, error, context, log)
  }
}

/**
 * Converts what a handler has thrown into the outcome of its call.
 *
 * @throws HeadUnavailable if that is the error
 */
function attemptFromError(call: Call, error: unknown, context: RpcContext, log: Logger): CallAttempt {
  if (error instanceof RpcFailure) return failure(call, error.error)
  if (error instanceof ClientTracerRequired) return passThrough(call, error.error, context)
  if (error instanceof ForwardRequired) return forwardCall(call, error, context)
  if (error instanceof BlockNotYetServed || error instanceof OffloadRequired) return error

  // A long search that has used up its turn resumes from `progress`. The timeout is sent only if the request
  // ends first.
  if (error instanceof ScanPaused)
    return { ...failure(call, TIMED_OUT), progress: error.progress, progressBytes: error.heldBytes }

  // This replica has pruned the state of the served safe or finalized block, so the call must wait for the
  // next head.
  if (error instanceof TaggedStatePruned)
    return retryLater(call, {
      cause: 'early',
      error: retryError('tagged_state_pruned', `block ${error.number}`),
    })
  if (error instanceof DeadlineExceeded) return failure(call, TIMED_OUT)
  if (error instanceof HeadUnavailable) throw error

  return internalFailure(call, error, log)
}

/**
 * Builds the response to a call that this replica cannot serve. That is a `forward` item, or an error if
 * sending the call elsewhere cannot help.
 */
export function forwardCall(call: Call, error: ForwardRequired, context: RpcContext): CallResponse {
  const { blocks } = needAt(call, context)

  // Reject `safe` or `finalized` if the chain has no such block yet. The handler may have given up before it checked that.
  const unset = FINALITY_TAGS.find((tag) => blocks[0]?.value === tag && context.head[tag].number === 0)
  if (unset !== undefined && blocks.length === 1)
    return failure(call, { code: CODE.server, message: `${unset} block not found` })

  // Fail the call at once if nodes do not have its method. The exception is a call that another replica may
  // be able to serve, because that replica has older blocks, more state or a branch that a reorg has removed.
  const { reason } = error.fallback
  const otherReplicaMayServe =
    ['old_block', 'old_state', 'missing_state'].includes(reason ?? '') ||
    hasTrait(call.method, 'revertsReorgs')
  const isUnforwardable = methodOf(call.method)?.forwarded === false && !otherReplicaMayServe
  const { need } = error
  const fallback = isUnfetchable(error, context) ? NO_MASTERS : error.fallback
  if (isUnforwardable && 'error' in fallback) return { ...failure(call, fallback.error), need }

  return {
    ...forward(call, fallback, context, { blocks, prunedBelow: context.storeView.prunedBelow }),
    need,
  }
}

/**
 * Converts an error of a lower layer to `ForwardRequired` if only a node can serve the call. Returns
 * undefined otherwise.
 */
function asForward(error: unknown): unknown {
  if (error instanceof UnsupportedInput)
    return new ForwardRequired({ reason: 'client_only', error: error.error })
  if (faultCode(error) === 'history/unavailable')
    return new ForwardRequired({
      reason: 'old_state',
      error: { code: CODE.server, message: messageOf(error) },
    })
  return faultCode(error) === 'chain/unknown-fork' ? unknownRules(error) : undefined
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

/**
 * Resolves the blocks that a call selects on the stored chain. It uses the parameters as a gateway would
 * forward them.
 */
function needAt({ method, params }: Call, { head, storeView, settings }: RpcContext): Need {
  const numberOf = ({ hash, by }: NamedHash): number | undefined => {
    if (by === 'block') return storeView.numberOf(hash)
    return storeView.holds === 'state' ? undefined : storeView.transaction(fromHex(hash))?.number
  }
  const sent = withDialectDefaults(method, params, settings.dialect)
  return needOf({ method, params: toClientParams(method, sent, settings.traceFormat) }, { head, numberOf })
}

/** Returns the number and hash of each selected block, or undefined for one that is not stored or is above the head. */
function storedBlocks(blocks: Need['blocks'], { head, storeView }: RpcContext): ForwardItem['blocks'] {
  return blocks.map(({ number = Infinity }) => {
    const hash = number <= head.head.number ? storeView.hashAt(number) : undefined
    return hash && { number, hash }
  })
}

/**
 * Forwards a call that only a node can serve. If the call selects by number a block that a master has
 * announced but that is not served yet, it waits for that block first. `error` is the response if no node
 * serves it.
 */
function passThrough(call: Call, error: RpcError, context: RpcContext): CallAttempt {
  const { blocks } = needAt(call, context)
  // `named` marks a block that the call selects through a hash, for which there is nothing to wait for.
  const newest = Math.max(...blocks.map(({ number = 0, named }) => (named ? 0 : number)))
  const isOnlyAnnounced = newest > context.head.head.number && newest <= context.announcedNumber
  if (isOnlyAnnounced) return new BlockNotYetServed(newest)

  return forward(call, { reason: 'pass_through', error }, context, { blocks })
}

/** Forwards a call for a block hash that this replica does not know. `notFound` is the response if no node does. */
function forwardUnknownBlock(call: Call, notFound: CallAttempt): CallAttempt {
  if (notFound instanceof Error || notFound.item.kind !== 'responded') return notFound
  if (methodOf(call.method)?.forwarded === false) return notFound
  return { item: { kind: 'forward', reason: 'unknown_block', blocks: [], otherwise: notFound.item.json } }
}

/** Returns true if a call has missed state, and this replica has no means of fetching it. */
function isUnfetchable({ fallback }: ForwardRequired, context: RpcContext): boolean {
  const canFetchInBackground = context.missed !== undefined
  const canWaitForFetch = context.supplied !== undefined
  if (fallback.reason !== 'missing_state' || canFetchInBackground || canWaitForFetch) return false

  // State that awaits a check or a repair is not missing for good, so its error stays retryable.
  return isTrusted(context.storeView.repairMarker())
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
  // Validate the parameters of a call that needs both state and blocks, such as a trace, because it may go
  // straight to a node without reaching another replica.
  const part = partReadBy(call.method, call.params)
  const needsStateAndBlocks = part === 'all'
  if (needsStateAndBlocks) checkParams(call.method, call.params, context.settings.traceFormat)

  const [tracer] = clientTracersOf({ ...call, params: toClientParams(call.method, call.params) })
  if (tracer !== undefined) throw new ClientTracerRequired(tracer)

  const { holds } = context.storeView
  const { blocks } = needAt(call, context)
  const notFoundMessage = needsStateAndBlocks ? precheckTrace(call, blocks, context) : undefined
  if (notFoundMessage !== undefined) {
    const { traceFormat, dialect } = context.settings
    const isReversed = traceFormat === 'reth' && inDialect(dialect, 'unknownReplayIsNull')
    if (NULL_IF_UNKNOWN[isReversed ? 'unknownReplayIsNull' : traceFormat].test(call.method))
      return success(call, null)
    throw failed('server', notFoundMessage)
  }

  const message = `${call.method} needs a replica with --serve ${part}: this one has --serve ${holds}`
  const error = { code: CODE.server, message }
  return forward(call, { reason: 'not_stored', error }, context, { blocks })
}

/** Forwards or rejects a call to a method for which the replica has no handler. */
function handleNonLocal(call: Call, context: RpcContext): CallAttempt {
  if (PASS_THROUGH.has(call.method)) return passThrough(call, methodNotFound(call.method), context)

  const method = methodOf(call.method)
  if (method === undefined) return failure(call, unknownMethod(call))

  // All other methods in the table are for the gateway, or for a node, which the gateway may reach through a master.
  return forward(call, { reason: 'pending', error: NO_CLIENT }, context, { blocks: [] })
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

/** Builds the response with a result. */
function success({ idText, notification }: Call, result: Json | EncodedResult | EncodedParts): CallResponse {
  if (!(result instanceof EncodedResult || result instanceof EncodedParts))
    return { item: notification ? SILENT : { kind: 'responded', json: resultText(idText, jsonText(result)) } }

  const { free } = result
  if (notification) {
    free?.()
    return { item: SILENT }
  }

  const parts =
    result instanceof EncodedResult ? resultParts(idText, result.bytes) : resultParts(idText, ...result.parts)
  const item: ResponseItem = { kind: 'encoded', parts }
  return free === undefined ? { item } : { item, free }
}

/** Builds the response of a portable call, which is marked as such. */
function portable(call: Call, { outcome }: PortableResult): CallResponse {
  const response = 'error' in outcome ? failure(call, outcome.error) : success(call, outcome.result)
  if (!call.notification) Object.assign(response.item, { isPortable: true })
  return response
}

/**
 * Builds the response for one page of a result. The first page opens the JSON-RPC response object, and the
 * last closes it.
 */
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

/** Builds the response with an error. */
export function failure(call: Call, error: RpcError): CallResponse {
  const item: ResponseItem = call.notification
    ? SILENT
    : { kind: 'responded', json: errorText(call.idText, error) }
  return { item, errorCode: error.code }
}

/** A retryable error, with the cause by which a gateway decides where and when to retry. */
export type Retry = Pick<RetryItem, 'cause' | 'block'> & { readonly error: RpcError }

/** Builds the response for an error from `retryError`. A gateway tries another replica or the next head. */
export function retryLater(call: Call, { error, ...why }: Retry): CallResponse {
  const item: ResponseItem = call.notification
    ? SILENT
    : { kind: 'retry', ...why, json: errorText(call.idText, error) }
  return { item, errorCode: error.code }
}

const SILENT: ResponseItem = { kind: 'silent' }

/**
 * Builds the item that asks a gateway to forward a call. `otherwise` is the response if nothing else can
 * serve it. `prunedBelow` is the oldest block of a replica that prunes blocks.
 */
function forward(
  call: Call,
  otherwise: Fallback,
  context: RpcContext,
  { blocks: selected, prunedBelow = 0 }: { readonly blocks: Need['blocks']; readonly prunedBelow?: number },
): CallResponse {
  if (call.notification) return { item: SILENT }

  // Validate the parameters first, because the handler may have thrown before it had checked them all. The
  // exception is the block given to `debug_traceBlock`, which cannot be decoded without rules.
  const isOpaque = otherwise.reason === 'no_rules' && call.method === 'debug_traceBlock'
  const invalid = isOpaque ? undefined : paramsErrorOf(call.method, call.params, context.settings.traceFormat)
  if (invalid !== undefined) return failure(call, invalid)

  const text =
    'error' in otherwise
      ? errorText(call.idText, otherwise.error)
      : resultText(call.idText, JSON.stringify(otherwise.result))
  const { reason = 'other' } = otherwise
  const blocks = storedBlocks(selected, context)
  const item: ForwardItem = {
    kind: 'forward',
    reason,
    blocks,
    otherwise: text,
    ...(prunedBelow > 0 && { prunedBelow }),
    ...(otherwise.awaitsEvidence && { awaitsEvidence: true }),
  }
  return { item }
}

/**
 * Checks a trace before it is forwarded by a replica that stores only the state, or only blocks and logs
 * (`--serve`). The node may be ahead of the served head, and must not trace a block that is not served yet.
 *
 * Returns the "not found" message if the trace's block or transaction is not at or below the served head, and
 * undefined if the trace may be forwarded.
 *
 * @throws RpcFailure, BlockNotYetServed, ForwardRequired
 */
function precheckTrace(
  { method, params }: Call,
  blocks: Need['blocks'],
  context: RpcContext,
): string | undefined {
  const { storeView, head, settings } = context
  const isGethFormat = settings.traceFormat === 'geth' && hasTraceFormat(method)
  if (isGethFormat && method === 'trace_filter')
    checkGethRange(context, TRACE_PARAMS.geth.trace_filter(params))

  // geth's tracers have their own error for an unknown block, so resolve the block as the method's handler would.
  let find: typeof findNumber = findNumber
  if (method.startsWith('debug_')) find = numberOf
  else if (isGethFormat) find = findStored

  for (const { param, value, number } of blocks) {
    try {
      if (param.by === 'transaction') {
        // An unknown transaction is absent only if the store indexes the whole chain. It may otherwise predate the store.
        const indexesWholeChain = storeView.holds === 'index' && storeView.chainFrom === 0
        const isAbsent = number === undefined ? indexesWholeChain : number > head.head.number
        if (isAbsent) return 'transaction not found'
        continue
      }

      if (find(context, blockSelector(value, param.index)) === undefined) return 'header not found'
    } catch (error) {
      // A block on a side chain exists, so its trace may be forwarded.
      if (!(error instanceof NonCanonicalBlock)) throw error
    }
  }
  return undefined
}
