/**
 * Decides whether a node can keep a call's time and output within bounds, so that forwarding it does no harm.
 *
 * A node builds a whole trace in memory before it responds, so a limit on the response comes too late. Only
 * the struct logger has a parameter for its size. The output of a few other tracers grows at most linearly
 * with the gas. All remaining tracers may run on mined transactions, because their gas has cost somebody
 * money, and on a caller's own call only once its trace has been measured.
 */
import { fieldNames, isPlainObject, structFields } from '#ethereum/rpc/decode/go-struct.ts'
import { withKind } from '#ethereum/rpc/dialect/client-errors.ts'
import { CODE, type RpcError } from '#ethereum/rpc/server/errors.ts'
import { needOf } from '#ethereum/rpc/methods/need.ts'
import { type REPLICA_TRACERS, TRACER_OPTIONS, type Workload } from '#ethereum/rpc/pass-through/table.ts'
import { type ListedCall, unknownFormOf } from './forms.ts'
import { nodeLimits } from './limits.ts'
import { type TraceOptions, traceOptionsOf, withTraceOptions } from './trace-options.ts'
import { type NodeCall, workloadOf } from './workload.ts'

/** The entry of `--forward-methods` that lets a caller send unbounded work to a node. */
export const UNBOUNDED_CALLS = 'unboundedCalls'

export type Bound =
  | { readonly kind: 'bounded' }
  /** The call becomes bounded once its options have a `limit`, which applies to each transaction. */
  | { readonly kind: 'structLogs'; readonly of: 'transaction' | 'block' }
  /**
   * `what` completes the sentence "the node cannot limit …". With `needsRun`, the call is bounded once a run at the
   * same block has found its trace to be small: at a replica (ethereum/evm/portable/trace-size.ts), or at the node
   * (measure-trace.ts).
   */
  | { readonly kind: 'unbounded'; readonly what: string; readonly needsRun?: true }

const BOUNDED: Bound = { kind: 'bounded' }
const unbounded = (what: string): Bound => ({ kind: 'unbounded', what })
const unboundedUntilRun = (what: string): Bound => ({ kind: 'unbounded', what, needsRun: true })
/**
 * The longest `tracerConfig` of a built-in tracer. It is enough for `erc7562Tracer` to ignore every opcode.
 */
const CONFIG_CHARACTERS_MAX = 4_096
const VM_TRACE = fieldNames('vmTrace')
const DISABLE_CODE = fieldNames('disableCode')
const WITH_LOG = fieldNames('withLog')
const STATE_DIFF = fieldNames('stateDiff')

/** The most JSON that one unit of gas can add to each tracer's output. */
const BYTES_PER_GAS: Readonly<Record<string, number>> = {
  noopTracer: 0,
  muxTracer: 0,
  stateGasTracer: 0,
  '4byteTracer': 0.25, // an entry for each call
  prestateTracer: 64, // a contract's code for each cold account
  // The following tracers copy memory, whose size the gas of a step does not reflect.
  keccak256PreimageTracer: Infinity,
  callTracer: Infinity,
  flatCallTracer: Infinity,
  erc7562Tracer: Infinity,
  parityTracer: Infinity,
} satisfies Record<(typeof REPLICA_TRACERS)[number] | 'stateGasTracer', number>
/**
 * The most JSON that one unit of gas adds to the output of `prestateTracer` with `disableCode`, which has an
 * entry for each cold account or slot.
 */
const KEYS_BYTES_PER_GAS = 0.1
/** The most JSON that one unit of gas adds to the logs in a call trace. */
const LOG_BYTES_PER_GAS = 0.5
/** The most JSON that one unit of gas adds to a `stateDiff`, which has the code of each destroyed contract. */
const STATE_DIFF_BYTES_PER_GAS = 16

/**
 * The most gas with which a node may run `prestateTracer` without code to list the keys that a call reads.
 * With more, the trace could exceed its size limit.
 */
export const KEYS_GAS_MAX = Math.floor(nodeLimits.nodeTraceBytesMax.value / KEYS_BYTES_PER_GAS) - 1

type Check = (call: ListedCall, gasCap: number) => Bound

/**
 * The check for each kind of work that a call can cause at a node (`Workload`). It runs only on a call whose
 * overrides and lists have a form that a node can limit (`unknownFormOf`).
 */
const CHECKS = {
  read: () => BOUNDED,
  call: () => BOUNDED,
  search: () => BOUNDED,
  simulation: () => BOUNDED,
  dump: () => BOUNDED,
  // Several calls of the caller, each of which may use the whole gas cap.
  bundle({ params: [bundles] }) {
    const max = nodeLimits.nodeBundleCallsMax.value
    const calls = [bundles].flat().flatMap((one) => (one as { transactions?: unknown } | null)?.transactions)
    return calls.length > max ? unbounded(`the time of more than ${max} calls`) : BOUNDED
  },
  // A trace of the chain's own transactions.
  replay(call) {
    const { isPending, range, named } = needOf(call)
    // Treat the pending block like a caller's own code, because anybody can put a transaction into it, and
    // replace that transaction before it costs anything.
    if (TRACER_OPTIONS.has(call.method)) return traceBound(call, isPending ? 'pending' : 'mined')
    if (isPending) return unbounded('the output of a trace of pending transactions')
    if (/vmTrace/i.test(JSON.stringify(call.params))) return unbounded('the output of vmTrace')
    if (call.method !== 'trace_filter') return BOUNDED

    // Count a filter with `blockHash` as one block only in geth's format. Another node may ignore that field,
    // and trace the whole chain.
    if (named !== undefined && call.nodeTraceFormat === 'geth') return BOUNDED

    const max = nodeLimits.nodeTraceBlocksMax.value
    const isLong = range === undefined || range.to - range.from > max
    return isLong ? unbounded(`the output of a trace of more than ${max} blocks`) : BOUNDED
  },
  // A trace of the caller's call. It runs with its own gas or the node's cap, whichever is lower.
  tracedCall(call, gasCap) {
    const gas = Number((call.params[0] as { readonly gas?: unknown } | null)?.gas)
    return traceBound(call, { gas: Math.min(gas || Infinity, gasCap || Infinity) })
  },
  // Work that a node cannot limit. A run can measure the size of a `trace_call` or `trace_callMany` first,
  // unless it asks for `vmTrace`.
  unbounded({ method, params }) {
    const what = `the time and output of ${method}`
    const tracesFrames = /^trace_call(Many)?$/.test(method) && !/vmTrace/i.test(JSON.stringify(params))
    return tracesFrames ? unboundedUntilRun(what) : unbounded(what)
  },
} satisfies Record<Workload, Check>

/**
 * Classifies a call by the limits that a node can apply to it.
 *
 * @param call with parameters from `toClientParams`, so that each field has one spelling
 * @param gasCap the node's, or 0 if it has none
 */
export function boundOf(call: NodeCall & Omit<ListedCall, 'params'>, gasCap: number): Bound {
  const { method, params, blockNumber, nodeTraceFormat } = call
  const list = params ?? []
  if (!Array.isArray(list)) return unbounded('a call with named parameters')
  // Let a call without parameters pass, because it executes nothing, and the node has its own error for it.
  if (list.length === 0) return BOUNDED

  const listed = { method, params: list, blockNumber, nodeTraceFormat }
  const what = unknownFormOf(listed)
  return what === undefined ? CHECKS[workloadOf(call)](listed, gasCap) : unbounded(what)
}

/** Returns the error for unbounded work. See {@link Bound} for `what`. */
export function refusal(what: string): RpcError {
  const message = `no replica can serve this call, and the node cannot limit ${what}. Change the call, or to send it there anyway, set --forward-methods ${UNBOUNDED_CALLS} for the gateway or an API key`
  return withKind({ code: CODE.server, message }, 'unbounded')
}

/**
 * Returns the parameters of a call with `bytesMax` as the `limit` of its struct logs, or undefined if the
 * call already has a limit that is no higher.
 */
export function withStructLogLimit(call: NodeCall, bytesMax: number): unknown[] | undefined {
  const { limit } = traceOptionsOf(call) ?? {}
  const isLower = Number.isSafeInteger(limit) && limit !== 0 && Number(limit) <= bytesMax
  return isLower ? undefined : withTraceOptions(call, { limit: bytesMax })
}

/**
 * Classifies a `debug_trace*` call by its tracer. Struct logs need a `limit`, and are refused for pending
 * transactions. `vmTrace`, a repeated tracer and an overlong configuration are never bounded. Any other
 * tracer is bounded for mined transactions. For pending ones, its output must grow at most linearly with the
 * gas, and for a caller's own call, the most output that its gas allows must fit the size limit of a trace.
 *
 * @param traced mined transactions, pending ones, or a caller's own call with at most this much gas
 */
function traceBound(call: NodeCall, traced: 'mined' | 'pending' | { readonly gas: number }): Bound {
  const options = traceOptionsOf(call)
  if (options === undefined || typeof (options.tracer ?? '') !== 'string')
    return unbounded('a trace with options in this form')

  // Without a tracer, a node uses the struct logger.
  if (options.tracer === undefined) {
    if (traced === 'pending') return unbounded('the struct logs of pending transactions')
    return { kind: 'structLogs', of: /^debug_trace(Bad)?Block/.test(call.method) ? 'block' : 'transaction' }
  }

  // Refuse a tracer that occurs twice inside a muxTracer, which runs several tracers at once, because geth
  // copies the configuration and the results at each level.
  const tracers = tracersIn(options).slice(options.tracer === 'muxTracer' ? 1 : 0)
  if (new Set(tracers.map(({ tracer }) => tracer)).size < tracers.length)
    return unbounded('the output of a muxTracer that repeats a tracer')

  const isBuiltIn = tracers.every(({ tracer }) => Object.hasOwn(BYTES_PER_GAS, tracer as string))
  if (isBuiltIn && JSON.stringify(options.tracerConfig ?? null).length > CONFIG_CHARACTERS_MAX)
    return unbounded('the time to read so long a tracerConfig for each transaction')
  if (tracers.some(hasVmTrace)) return unbounded('the output of vmTrace')

  // Estimate the size of the output from the gas.
  const bytesPerGas = tracers.reduce((sum, one) => sum + bytesPerGasOf(one), 0)
  if (traced === 'mined' || bytesPerGas === 0) return BOUNDED

  const what = "this tracer's output for a transaction that is not mined"
  if (traced === 'pending') return bytesPerGas < Infinity ? BOUNDED : unbounded(what)
  if (bytesPerGas * traced.gas <= nodeLimits.nodeTraceBytesMax.value) return BOUNDED

  // The estimate is a worst case. For a built-in tracer, a run of the call can find the real size.
  return isBuiltIn ? unboundedUntilRun(what) : unbounded(what)
}

/** What a run of a call has shown. */
export interface MeasuredRun {
  /** The most JSON that a tracer writes for its call frames. */
  readonly frameBytes: number
  readonly gasUsed: number
}

/** Returns the most JSON that a call's tracers write for a run. That is Infinity if the run does not tell. */
export function traceBytesOf(call: NodeCall, { frameBytes, gasUsed }: MeasuredRun): number {
  const bytesOf = (options: TraceOptions): number => {
    if (options.tracer === 'callTracer' || options.tracer === 'flatCallTracer')
      return frameBytes + (mayEnable(options, WITH_LOG) ? LOG_BYTES_PER_GAS * gasUsed : 0)
    if (options.tracer === 'parityTracer')
      return frameBytes + (mayEnable(options, STATE_DIFF) ? STATE_DIFF_BYTES_PER_GAS * gasUsed : 0)

    // It has at most one short entry for each frame, however much gas a failed call has used up.
    if (options.tracer === '4byteTracer') return Math.min(frameBytes, bytesPerGasOf(options) * gasUsed)

    const bytesPerGas = bytesPerGasOf(options)
    return bytesPerGas === Infinity ? Infinity : bytesPerGas * gasUsed
  }
  return tracersIn(traceOptionsOf(call) ?? {}).reduce((sum, one) => sum + bytesOf(one), 0)
}

function mayEnable({ tracerConfig }: TraceOptions, flag: ReturnType<typeof fieldNames>): boolean {
  if (!isPlainObject(tracerConfig)) return tracerConfig != null
  return structFields(tracerConfig, flag).some(([, value]) => value === true)
}

/** Lists a tracer, and those at any depth of a `muxTracer`. */
export function tracersIn(options: TraceOptions): readonly TraceOptions[] {
  const { tracer, tracerConfig } = options
  const inner = tracer === 'muxTracer' && isPlainObject(tracerConfig) ? Object.entries(tracerConfig) : []
  return [options, ...inner.flatMap(([name, own]) => tracersIn({ tracer: name, tracerConfig: own }))]
}

function hasVmTrace({ tracer, tracerConfig }: TraceOptions): boolean {
  if (tracer !== 'parityTracer' || !isPlainObject(tracerConfig)) return false
  return structFields(tracerConfig, VM_TRACE).some(([, value]) => value === true)
}

function bytesPerGasOf({ tracer, tracerConfig }: TraceOptions): number {
  const disablesCode =
    tracer === 'prestateTracer' &&
    isPlainObject(tracerConfig) &&
    'disableCode' in tracerConfig &&
    structFields(tracerConfig, DISABLE_CODE).every(([, value]) => value === true)
  if (disablesCode) return KEYS_BYTES_PER_GAS

  // Count nothing for an unknown tracer, which gets here only if the operator has enabled it (gateway/calls/policy.ts).
  return Object.hasOwn(BYTES_PER_GAS, tracer as string) ? (BYTES_PER_GAS[tracer as string] as number) : 0
}
