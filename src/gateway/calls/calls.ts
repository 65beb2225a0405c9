/**
 * Parses the *body* of a JSON-RPC request, which is one call or a batch, and classifies each call by the role
 * that serves it: a replica, a master or the gateway. Invalid calls get their error response at once.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { type BodyItem, type Call as RpcCall, readBody } from '#ethereum/rpc/server/envelope.ts'
import { CODE, errorText, type RpcError } from '#ethereum/rpc/server/errors.ts'
import type { ResponseText } from '#ethereum/rpc/server/response.ts'
import { type Method, methodOf } from '#ethereum/rpc/methods/method-table.ts'
import type { ForwardLists } from '#ethereum/rpc/pass-through/table.ts'
import type { Coverage } from '#gateway/routing/coverage.ts'
import { FORWARD_CONCURRENCY } from '#gateway/limits.ts'
import type { Dialect } from '#ethereum/chain/dialect.ts'
import { toClientParams, withDialectDefaults } from '#ethereum/rpc/dialect/client-params.ts'
import { forwardingError } from './policy.ts'
import type { Origin } from './origin.ts'
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'
import { hasTraceFormat } from '#ethereum/rpc/dialect/trace-format.ts'

/**
 * A valid call, with the role that serves it. For a read, `params` is normalized to a form that every node
 * reads alike (`toClientParams`), and the gateway bases every decision on that form.
 */
export interface Call extends RpcCall, Pick<Method, 'where' | 'repeatable'> {
  /** The parameters as the caller wrote them, for validation only. A replica gets `requestText`. */
  readonly given: unknown
  /**
   * The variant of the trace_* API, geth's or reth's, and the node's dialect, in which the parameters were
   * read. `inTraceFormat` sets them.
   */
  readonly traceFormat?: TraceFormat | undefined
  readonly dialect?: Dialect | undefined
}

/** A completed call: its response object as JSON text or bytes, or none for a notification. */
export interface Settled {
  readonly json?: ResponseText | undefined
  /** The call failed with an error that callers should retry. */
  readonly retryLater?: boolean
  /** Set if the response reports that no replica, node or upstream has the data. */
  readonly isMissing?: true | undefined
  /** Must be called once, after the whole response was written to the caller's connection. */
  readonly sent?: () => void
  /** The source of the response. Default: the gateway. */
  readonly origin?: Origin | undefined
  /** When the response was ready, if that was before the end of its request. */
  readonly atMs?: number | undefined
  /**
   * The node's head when it responded, if the response may depend on it. The gateway delays the response
   * until it serves this block itself, so that the caller's next request finds the block (forward/hold.ts).
   */
  readonly clientHead?: BlockRef | undefined
  /** The call was a transaction that a block already included, so it had no effect. */
  readonly wasIncluded?: true | undefined
}

/** A parsed body. Each item is either a call that is yet to be served, or its response. */
export interface Calls {
  readonly kind: 'calls'
  readonly body: Uint8Array
  readonly batch: boolean
  readonly count: number
  /** The method of each item, or an empty string if it is invalid. */
  readonly methods: readonly string[]
  readonly items: readonly (Call | Settled)[]
}

/** Parses and classifies the calls of a body. For an invalid body, returns the error response instead. */
export function readCalls(body: Uint8Array, batchCallsMax = 0): Calls | string {
  const read = readBody(body, batchCallsMax)
  if (read.kind === 'rejected') return read.json

  const { batch, items } = read
  const methods = items.map((item) => (item.kind === 'call' ? item.call.method : ''))
  return { kind: 'calls', body, batch, count: items.length, methods, items: items.map(classify) }
}

export function isSettled(item: Call | Settled): item is Settled {
  return !('where' in item)
}

/** Completes a call with an error. */
export function failure(call: RpcCall, error: RpcError): Settled {
  const retryLater = error.code === CODE.limit
  return call.notification ? {} : { json: errorText(call.idText, error), ...(retryLater && { retryLater }) }
}

/**
 * Replaces each call that must not be served with its error.
 *
 * @param lists the methods that the operator and the caller's API key allow or deny
 * @param coverage rejects a method whose data no replica is set up to store
 */
export function applyPolicy(calls: Calls, lists: readonly ForwardLists[], coverage?: Coverage): Calls {
  const errors = calls.items.map((item) =>
    isSettled(item) ? undefined : (forwardingError(item, lists) ?? coverage?.partError(item.method)),
  )
  if (errors.every((error) => error === undefined)) return calls

  const items = calls.items.map((item, i) => (errors[i] ? failure(item as Call, errors[i]) : item))
  return { ...calls, items }
}

/**
 * The classification of a method that Drover does not know. Such a call is rejected unless
 * `--forward-methods` names its method, and it is never repeated, because it may have side effects.
 */
const UNLISTED = { where: 'master', repeatable: false } as const

function classify(item: BodyItem): Call | Settled {
  return item.kind === 'rejected' ? { json: item.json } : toCall(item.call)
}

/**
 * Returns a trace_* call with its parameters read in the cluster's trace format, and any other call
 * unchanged.
 */
export function inTraceFormat(call: Call, traceFormat: TraceFormat | undefined, dialect?: Dialect): Call {
  const { method, given } = call
  if (!hasTraceFormat(method) || (call.traceFormat === traceFormat && call.dialect === dialect)) return call

  const params = toClientParams(method, withDialectDefaults(method, given, dialect), traceFormat)
  return { ...call, traceFormat, dialect, params }
}

/** Builds a call that the gateway makes itself. */
export function ownCall(method: string, params: unknown, idText = '1'): Call {
  const requestText = `{"jsonrpc":"2.0","id":${idText},"method":"${method}","params":${JSON.stringify(params)}}`
  return toCall({ idText, method, params, requestText, notification: false })
}

/** Classifies a call. It copies the fields one by one, because a spread with extra fields costs as much as parsing. */
function toCall({ idText, method, params: given, requestText, notification }: RpcCall): Call {
  const { where, repeatable } = methodOf(method) ?? UNLISTED
  const params = where === 'replica' ? toClientParams(method, given) : given
  return { idText, method, params, given, requestText, notification, where, repeatable }
}

/** Maps the items in order, at most `FORWARD_CONCURRENCY` at a time. */
export async function mapInChunks<T, U>(
  items: readonly T[],
  work: (item: T) => Promise<U> | U,
): Promise<U[]> {
  if (items.length === 1) return [await work(items[0] as T)]

  const out: U[] = []
  for (let at = 0; at < items.length; at += FORWARD_CONCURRENCY)
    out.push(...(await Promise.all(items.slice(at, at + FORWARD_CONCURRENCY).map(work))))
  return out
}
