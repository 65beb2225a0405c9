/**
 * Measures the trace of a caller's own call at a node, before that node is asked to build it. No parameter limits the
 * output of `callTracer`, but an everyday call has a small one.
 *
 * 1. The call is pinned to a block hash. Code cannot see its tracer, so every run at that block is the same.
 * 2. It runs with a tracer whose output is bounded. If it fails, that error is the node's response to the call.
 * 3. It runs with `METER`, which adds up the sizes of the call frames, and keeps none of them.
 */
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'
import { isPlainObject } from '#ethereum/rpc/decode/go-struct.ts'
import { toClientParams } from '#ethereum/rpc/dialect/client-params.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { needOf, withParam } from '#ethereum/rpc/methods/need.ts'
import { CODE, type RpcError } from '#ethereum/rpc/server/errors.ts'
import { rpcLimits } from '#ethereum/rpc/server/limits.ts'
import { boundOf, type MeasuredRun, traceBytesOf } from './bounds.ts'
import { nodeLimits } from './limits.ts'
import {
  timeoutMsOf,
  timeoutText,
  type TraceOptions,
  traceOptionsOf,
  withTraceOptions,
} from './trace-options.ts'
import type { NodeCall, NodeRequest } from './workload.ts'

const BYTES_MAX = nodeLimits.nodeTraceBytesMax.value
const TIMEOUT_MS = rpcLimits.traceTimeoutMs.value
const DEBUG = 'debug_traceCall'
const RETH = /^(op-)?reth\//i
/** The words in which geth and reth reject a call before they execute it. */
const INVALID_CALL = /^tracing failed: |insufficient funds|intrinsic gas too low|less than block base fee/

/**
 * A JavaScript tracer that returns a `MeasuredRun`, and throws once the frames exceed the limit.
 *
 * A frame takes 512 bytes, and its data twice its length in hex. The output of a failed frame may appear again as
 * an escaped revert reason. Deep frames count for more, because geth encodes a frame again for each of its
 * ancestors, and a flat trace lists them.
 */
export const METER = `{
  bytes: 0,
  depth: 0,
  add: function (bytes) {
    this.bytes += bytes * (1 + this.depth / 16);
    if (this.bytes > ${BYTES_MAX}) throw new Error("too large");
  },
  addOutput: function (output, error) { this.add((error ? 8 : 2) * (output ? output.length : 0)); },
  enter: function (frame) { this.depth++; this.add(512 + 2 * frame.getInput().length); },
  exit: function (frame) { this.addOutput(frame.getOutput(), frame.getError()); this.depth--; },
  fault: function () {},
  result: function (ctx) {
    this.addOutput(ctx.output, ctx.error);
    return { frameBytes: Math.ceil(this.bytes), gasUsed: Number(ctx.gasUsed) };
  }
}`

/** A call, and for trace_* the format of the node that gets it. */
type TracedCall = NodeCall & { readonly traceFormat?: TraceFormat | undefined }

export type Measured =
  /** The trace is small with exactly these parameters. */
  | { readonly params: readonly unknown[] }
  /** The call fails at this node with any tracer. */
  | { readonly error: RpcError }

/**
 * Measures a `debug_traceCall` or `trace_call`. Returns undefined if its trace is too large, or if it cannot be
 * measured, as for other methods, or at a node without JavaScript tracers.
 *
 * @param gasCap the node's, or 0 if it has none
 * @throws the errors of `request`
 */
export async function measureTrace(
  call: TracedCall,
  gasCap: number,
  request: NodeRequest,
): Promise<Measured | undefined> {
  if (call.method === 'trace_call') return measureTraceCall(call, gasCap, request)
  if (call.method !== DEBUG || traceBytesOf(call, { frameBytes: 0, gasUsed: 0 }) > 0) return undefined

  const params = await pinnedParams({ method: DEBUG, params: withTraceOptions(call, {}) }, request)
  if (params === undefined) return undefined

  // Send a call that is rejected before it runs, because the node reports an invalid `tracerConfig` first.
  const measured = await measurePinned(params, gasCap, request)
  const isRejected = measured !== undefined && 'error' in measured && isRejection(measured.error)
  return isRejected && traceOptionsOf(call)?.tracerConfig != null ? { params } : measured
}

/** Measures a `trace_call` as a `debug_traceCall`, at the nodes that give both the same environment. */
async function measureTraceCall(
  { method, params: given, traceFormat }: TracedCall,
  gasCap: number,
  request: NodeRequest,
): Promise<Measured | undefined> {
  const canonical = toClientParams(method, given, traceFormat) as readonly unknown[]
  const [call, types, , stateOverrides, blockOverrides] = canonical

  // geth's two methods differ in the block hashes that an override yields, and in their gas without a cap.
  if (blockOverrides != null || gasCap === 0 || !Array.isArray(types)) return undefined
  if (traceFormat !== 'geth' && !RETH.test(String((await request('web3_clientVersion', [])).result)))
    return undefined

  const params = await pinnedParams({ method, params: canonical }, request)
  if (params === undefined) return undefined

  const tracerConfig = { stateDiff: types.some((type) => type !== 'trace') }
  const options = { tracer: 'parityTracer', tracerConfig, stateOverrides, timeout: timeoutText(TIMEOUT_MS) }
  const measured = await measurePinned([call, params[2], options], gasCap, request)
  if (measured === undefined) return undefined

  // Send a call that is rejected before it runs, because `trace_call` has its own words for that.
  const isSmall = 'params' in measured || isRejection(measured.error)
  return isSmall ? { params } : undefined
}

/** Measures a `debug_traceCall` whose block is a hash. */
async function measurePinned(
  params: readonly unknown[],
  gasCap: number,
  request: NodeRequest,
): Promise<Measured | undefined> {
  const call = { method: DEBUG, params }
  const withTracer = (options: TraceOptions) =>
    withTraceOptions(call, { ...options, tracerConfig: undefined })

  // Prefer 4byteTracer, which rules out most huge inputs without copying them, as reth does for a JavaScript tracer.
  const counting = withTracer({ tracer: '4byteTracer' })
  const mayCount = boundOf({ method: DEBUG, params: counting }, gasCap).kind === 'bounded'
  const first = await request(DEBUG, mayCount ? counting : withTracer({ tracer: 'noopTracer' }))
  if (first.error !== undefined)
    return /tracer/i.test(first.error.message) ? undefined : { error: first.error }
  if (2 * inputBytesOf(first.result) > BYTES_MAX) return undefined

  // Cap the caller's timeout. 4byteTracer skips precompiles, and reth goes on copying after `METER` has thrown.
  const timeout = timeoutText(Math.min(timeoutMsOf(traceOptionsOf(call) ?? {}), TIMEOUT_MS))
  const { result: run } = await request(DEBUG, withTracer({ tracer: METER, timeout }))
  return isMeasuredRun(run) && traceBytesOf(call, run) <= BYTES_MAX ? { params } : undefined
}

/** Returns true if a node has found a call invalid. An error about parameters does not count, as it may quote them. */
function isRejection({ code, message }: RpcError): boolean {
  return code !== CODE.invalidParams && INVALID_CALL.test(message)
}

/** Returns the parameters with a hash for the block. Returns undefined for `pending`, or a block that the node lacks. */
async function pinnedParams(
  call: NodeCall & { readonly params: readonly unknown[] },
  request: NodeRequest,
): Promise<readonly unknown[] | undefined> {
  const { params } = call
  const { blocks, named, isPending } = needOf(call)
  const [block] = blocks
  if (named !== undefined) return params
  if (isPending || block === undefined) return undefined

  const selector = block.number === undefined ? (block.value ?? 'latest') : quantityText(block.number)
  const { result } = await request('eth_getBlockByNumber', [selector, false])
  const blockHash = (result as { readonly hash?: unknown } | null | undefined)?.hash
  return typeof blockHash === 'string' ? withParam(params, block.param.index, { blockHash }) : undefined
}

/** Adds up the inputs in a result of 4byteTracer, which counts the calls for each `selector-length`. */
function inputBytesOf(selectors: unknown): number {
  const counts = isPlainObject(selectors) ? Object.entries(selectors) : []
  return counts.reduce((sum, [key, count]) => sum + Number(key.split('-')[1] ?? 0) * Number(count), 0)
}

function isMeasuredRun(run: unknown): run is MeasuredRun {
  const { frameBytes, gasUsed } = (run ?? {}) as Partial<MeasuredRun>
  return Number.isSafeInteger(frameBytes) && Number.isSafeInteger(gasUsed)
}
