/**
 * Reads and rewrites the options of a trace that is sent to a node. Each field gets one spelling, so that the node
 * reads what was checked. Unknown fields are dropped, because some execution clients have options that write
 * logs or files.
 */
import { fieldNames, isPlainObject, structFields } from '#ethereum/rpc/decode/go-struct.ts'
import { durationMs } from '#ethereum/rpc/decode/trace-config.ts'
import { rpcLimits } from '#ethereum/rpc/server/limits.ts'
import { withParam } from '#ethereum/rpc/methods/need.ts'
import { TRACER_OPTIONS } from '#ethereum/rpc/pass-through/table.ts'
import type { NodeCall } from './workload.ts'

const NAMES = [
  ...(['tracer', 'tracerConfig', 'timeout', 'limit', 'stateOverrides', 'blockOverrides', 'txIndex'] as const),
  ...(['enableMemory', 'disableStack', 'disableStorage', 'enableReturnData'] as const),
  // Options of other execution clients, and of earlier versions of geth.
  ...(['disableMemory', 'disableReturnData', 'noRefunds', 'borTraceEnabled', 'txHash', 'reexec'] as const),
]
const FIELDS = fieldNames(...NAMES)

export type TraceOptions = Readonly<Partial<Record<(typeof NAMES)[number], unknown>>>

/** Returns the options that a call sets. Returns undefined if its method has none, or if they are not an object. */
export function traceOptionsOf({ method, params }: NodeCall): TraceOptions | undefined {
  const index = TRACER_OPTIONS.get(method)
  const given: unknown = index !== undefined && Array.isArray(params) && (params[index] ?? {})
  if (!isPlainObject(given)) return undefined

  const options = new Map(structFields(given, FIELDS).map(([name, value]) => [name, value]))
  return Object.fromEntries([...options].filter(([, value]) => value !== null))
}

/** Returns the parameters of a trace call, with `changes` merged into its options. */
export function withTraceOptions(call: NodeCall, changes: TraceOptions): unknown[] {
  const index = TRACER_OPTIONS.get(call.method) as number
  return withParam(call.params, index, { ...traceOptionsOf(call), ...changes })
}

/**
 * Returns the timeout for each transaction that the options ask for, in milliseconds.
 *
 * @throws RpcFailure if it is not a Go duration
 */
export function timeoutMsOf({ timeout }: TraceOptions): number {
  if (timeout === undefined) return rpcLimits.traceTimeoutMs.value
  return durationMs(typeof timeout === 'string' ? timeout : JSON.stringify(timeout))
}

/** Formats a timeout as a Go duration. It is positive, because a node might take zero for no limit. */
export function timeoutText(ms: number): string {
  if (ms < 1) return '1ns'
  return ms % 1_000 === 0 ? `${ms / 1_000}s` : `${Math.floor(ms)}ms`
}
