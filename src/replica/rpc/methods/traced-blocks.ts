/**
 * Finds the entries of the trace cache that can serve a call, at the call's head. That cache
 * (view/trace-cache.ts) keeps one tracer's output for a whole block, from which it serves requests for the
 * block or for one of its transactions.
 */
import { hash32, readParams, required } from '#ethereum/rpc/decode/params.ts'
import { durationMs, type TraceConfig } from '#ethereum/rpc/decode/trace-config.ts'
import { TRACE_PARAMS } from '#ethereum/rpc/decode/trace-params.ts'
import type { Call } from '#ethereum/rpc/server/envelope.ts'
import { rpcLimits } from '#ethereum/rpc/server/limits.ts'
import { HASH, NUMBER } from './block.ts'
import { decodeFilter, startFilter } from './parity-methods.ts'
import { CONFIG } from './trace.ts'
import { tracerKey } from '#replica/rpc/tracers/create-tracer.ts'
import { findStored } from '#replica/rpc/tracers/parity-sources.ts'
import { numberOf } from '#replica/rpc/tracers/replayed-block.ts'
import { requireRules } from '#replica/rpc/view/block-rules.ts'
import { type RpcContext, viewAt } from '#replica/rpc/view/rpc-context.ts'
import type { BlockTracing, TracedBlocks } from '#replica/rpc/view/trace-cache.ts'

/**
 * The most blocks of a `trace_filter` that uses the cache. A longer range is unlikely to be an indexer
 * polling the head.
 */
const FILTER_BLOCKS_MAX = 16
const KEY_LENGTH_MAX = 1_024

/**
 * The blocks that a call asks for: `count` blocks from `number` on, or only the transaction at `index`. `use`
 * is how the call's result derives from the cached output. `tracing` is the call that would trace such a
 * block for the cache, and its `tracer` is a key that is equal for all calls with the same output.
 */
interface Wanted extends Pick<TracedBlocks, 'use' | 'index'> {
  readonly tracing: (BlockTracing & { readonly tracer: string }) | undefined
  readonly number: number | undefined
  readonly count?: number
}

type Resolver = (params: readonly unknown[], context: RpcContext) => Wanted

const FLAT = { method: 'trace_block', options: [], tracer: 'trace_block' }

const RESOLVERS: Readonly<Record<string, Resolver>> = {
  debug_traceBlockByNumber: (params, context) => debugBlock(params, context, NUMBER),
  debug_traceBlockByHash: (params, context) => debugBlock(params, context, HASH),
  debug_traceTransaction(params, context) {
    const [hash, config] = readParams(params, required(hash32), CONFIG)
    return { ...locate(context, hash), use: 'transaction', tracing: debugTracing(config, params) }
  },
  trace_block(params, context) {
    const [where] = decoders(context).trace_block(params)
    return { number: findStored(context, where), use: 'block', tracing: FLAT }
  },
  trace_transaction(params, context) {
    const [hash] = decoders(context).trace_transaction(params)
    return { ...locate(context, hash), use: 'list', tracing: FLAT }
  },
  trace_get(params, context) {
    const [hash] = decoders(context).trace_get(params)
    return { ...locate(context, hash), use: 'input', tracing: FLAT }
  },
  trace_filter(params, context) {
    const { next, last } = startFilter(context, decodeFilter(params, context))
    return { number: next, count: last - next + 1, use: 'input', tracing: FLAT }
  },
  trace_replayBlockTransactions(params, context) {
    const [where, types] = decoders(context).trace_replayBlockTransactions(params)
    return { number: findStored(context, where), use: 'block', tracing: replayTracing(types, 'block') }
  },
  trace_replayTransaction(params, context) {
    const [hash, types] = decoders(context).trace_replayTransaction(params)
    // In reth's format, the result for a transaction differs from its entry in the result for its block.
    const of = context.settings.traceFormat === 'reth' ? 'transaction' : 'block'
    return { ...locate(context, hash), use: 'transaction', tracing: replayTracing(types, of) }
  },
}

/**
 * Returns whether a call may use the trace cache, without reading the store. Its method must be one that is
 * cached, the cache must be on, and the replica must store both state and transactions (`all`).
 */
export function mayUseTraceCache(call: Call, { options, storeView }: RpcContext): boolean {
  return (
    Object.hasOwn(RESOLVERS, call.method) &&
    !call.notification &&
    options.cacheBytes > 0 &&
    storeView.holds === 'all'
  )
}

/**
 * Returns the blocks whose cached traces can serve a call, or undefined if the call must run without the
 * cache. That is so for a whole block that is old, for a long range, and for a tracer whose output is not
 * cached.
 *
 * @param revision a part of each cache key. It changes if stored state is corrected or a fork is announced,
 * either of which can change a block's trace.
 */
export function tracedBlocksOf(call: Call, context: RpcContext, revision: string): TracedBlocks | undefined {
  const wanted = replayable(call, context)
  if (wanted?.tracing === undefined || wanted.tracing.tracer.length > KEY_LENGTH_MAX) return undefined

  const { storeView, settings } = context
  const { numbers, index, use, tracing } = wanted
  const prefix = [
    revision,
    storeView.identity()?.feed,
    settings.traceFormat,
    settings.dialect,
    tracing.tracer,
  ]
  const blocks = numbers.map((number) => ({ number, key: [...prefix, storeView.hashAt(number)].join() }))
  const transactionCount =
    index === undefined ? undefined : storeView.blockSummary(numbers[0] as number)?.transactionCount
  return { blocks, tracing, use, index, transactionCount }
}

/**
 * Returns what a call asks for, if its blocks are few and recent, and could be replayed now. A cached trace is served
 * only then. The call's handler takes the same steps, so it meets any error of theirs again, and reports it.
 */
function replayable(call: Call, context: RpcContext): (Wanted & { readonly numbers: number[] }) | undefined {
  const headNumber = context.head.head.number
  try {
    const wanted = (RESOLVERS[call.method] as Resolver)(call.params as unknown[], context)
    const { number: first = 0, count = 1, index } = wanted

    const isOld = index === undefined && first <= headNumber - rpcLimits.cachedTraceBlocksMax.value
    const isInRange = first > 0 && count <= FILTER_BLOCKS_MAX && first + count - 1 <= headNumber
    if (isOld || !isInRange) return undefined

    const numbers = Array.from({ length: count }, (_, i) => first + i)
    for (const number of numbers) {
      requireRules(context, number)
      viewAt(context, { kind: 'number', number: number - 1 })
    }
    return { ...wanted, numbers }
  } catch {
    return undefined
  }
}

function debugBlock(params: readonly unknown[], context: RpcContext, block: typeof NUMBER): Wanted {
  const [where, config] = readParams(params, block, CONFIG)
  return { number: numberOf(context, where), use: 'block', tracing: debugTracing(config, params) }
}

/**
 * Describes a debug_trace* call for the cache. Returns undefined for the struct logger, whose output is too
 * large to keep, and for a timeout below the default, which the caller expects to be enforced.
 */
function debugTracing(config: TraceConfig, [, given]: readonly unknown[]): Wanted['tracing'] {
  const { tracer, tracerConfig, timeout } = config
  if (tracer === undefined || (timeout !== undefined && durationMs(timeout) < rpcLimits.traceTimeoutMs.value))
    return undefined
  return {
    method: 'debug_traceBlockByNumber',
    options: [given],
    tracer: tracerKey(tracer, tracerConfig ?? {}),
  }
}

function replayTracing(given: readonly string[], of: 'block' | 'transaction'): Wanted['tracing'] {
  const types = [...new Set(given)].sort()
  return { method: 'trace_replayBlockTransactions', options: [types], of, tracer: `replay ${of} ${types}` }
}

function locate({ storeView }: RpcContext, hash: Uint8Array): Pick<Wanted, 'number' | 'index'> {
  const { number, index } = storeView.transaction(hash) ?? {}
  return { number, index }
}

function decoders({ settings }: RpcContext) {
  return TRACE_PARAMS[settings.traceFormat]
}
