/**
 * Measures the trace of a caller's own call at a node, before that node is asked to build it. No parameter limits the
 * output of `callTracer`, but an everyday call has a small one.
 *
 * 1. The call is pinned to a block hash. Code cannot see its tracer, so every run at that block is the same.
 * 2. It runs with a tracer whose output is bounded. If it fails, that error is the node's response to the call.
 * 3. It runs with `METER`, which adds up the sizes of the call frames, and keeps none of them.
 */
import { isPlainObject } from '#ethereum/rpc/decode/go-struct.ts'
import { quantityText } from '#ethereum/rpc/encode/encode.ts'
import { needOf, withParam } from '#ethereum/rpc/methods/need.ts'
import type { RpcError } from '#ethereum/rpc/server/errors.ts'
import { boundOf, type MeasuredRun, traceBytesOf } from './bounds.ts'
import { nodeLimits } from './limits.ts'
import { withTraceOptions } from './trace-options.ts'
import type { NodeCall, NodeRequest } from './workload.ts'

const BYTES_MAX = nodeLimits.nodeTraceBytesMax.value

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

export type Measured =
  /** The trace is small with exactly these parameters. */
  | { readonly params: readonly unknown[] }
  /** The call fails at this node with any tracer. */
  | { readonly error: RpcError }

/**
 * Measures a `debug_traceCall`. Returns undefined if its trace is too large, or if it cannot be measured, as for other
 * methods, or at a node without JavaScript tracers.
 *
 * @param gasCap the node's, or 0 if it has none
 * @throws the errors of `request`
 */
export async function measureTrace(
  call: NodeCall,
  gasCap: number,
  request: NodeRequest,
): Promise<Measured | undefined> {
  const { method } = call
  if (method !== 'debug_traceCall' || traceBytesOf(call, { frameBytes: 0, gasUsed: 0 }) > 0) return undefined

  const params = await pinnedParams(call, request)
  if (params === undefined) return undefined
  const withTracer = (tracer: string) =>
    withTraceOptions({ method, params }, { tracer, tracerConfig: undefined })

  // Prefer 4byteTracer, which rules out huge inputs without copying them. reth copies each input for a JavaScript
  // tracer, and has no timeout that would stop it.
  const counting = withTracer('4byteTracer')
  const mayCount = boundOf({ method, params: counting }, gasCap).kind === 'bounded'
  const { result: selectors, error } = await request(method, mayCount ? counting : withTracer('noopTracer'))
  if (error !== undefined) return /tracer/i.test(error.message) ? undefined : { error }
  if (2 * inputBytesOf(selectors) > BYTES_MAX) return undefined

  const { result: run } = await request(method, withTracer(METER))
  return isMeasuredRun(run) && traceBytesOf(call, run) <= BYTES_MAX ? { params } : undefined
}

/** Returns the parameters with a hash for the block. Returns undefined for `pending`, or a block that the node lacks. */
async function pinnedParams(call: NodeCall, request: NodeRequest): Promise<readonly unknown[] | undefined> {
  const params = withTraceOptions(call, {})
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
