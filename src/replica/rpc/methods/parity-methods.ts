/** Handlers for Parity's trace_* methods. They use the same block replay as debug_trace*. */
import { StagedState } from '#chain/delta/staged-state.ts'
import type { TouchedAccount } from '#wasm/run-watcher.ts'
import { rewardsOf } from '#evm/block/block-credits.ts'
import { type CallContext, createCallRunner } from '#evm/call/call.ts'
import { environmentOf } from '#evm/environment.ts'
import { deltaOfTouched } from '#evm/trace/touched-delta.ts'
import { isActive } from '#chain/fork/rules.ts'
import { toHex } from '#lib/bytes.ts'
import { type CallObject, callObject } from '#rpc/decode/call-object.ts'
import { cannotUnmarshal, goKind } from '#rpc/decode/geth-hex.ts'
import {
  type BlockSelector,
  blockSelector,
  hash32,
  LATEST,
  optional,
  readParams,
  required,
  strings,
} from '#rpc/decode/params.ts'
import { type TraceFilter, traceFilter } from '#rpc/decode/trace-filter.ts'
import { type Json, quantityText } from '#rpc/encode/encode.ts'
import { JsonBytes } from '#rpc/encode/json-bytes.ts'
import { CODE, failed } from '#rpc/errors.ts'
import type { Handlers } from '#replica/rpc/call/handler.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import { createDeadline } from '#replica/rpc/tracers/deadline.ts'
import { executionResultOf, numberOf, replayOf, stateAfter } from '#replica/rpc/tracers/replayed-block.ts'
import { traceTransactions } from '#replica/rpc/tracers/trace-block.ts'
import { createTraceBudget, type TraceOutput, writeTrace } from '#replica/rpc/view/trace-output.ts'
import { type RpcContext, ForwardRequired, prunedHistory } from '#replica/rpc/view/rpc-context.ts'
import { createLocatedTracer, createReplayTracer, type FlatTrace } from './parity-tracer.ts'

const BLOCKS_MAX = replicaRpcLimits.traceFilterBlocksMax.value
const AT = optional<BlockSelector>(blockSelector, LATEST)
const TYPES = required(strings)

export function parityMethods() {
  const runner = createCallRunner()
  return {
    trace_block: (params, context) => {
      const number = tracedNumber(context, ...readParams(params, required(blockSelector)))
      // The genesis block has no traces.
      return number === 0 ? [] : tracesOf(context, number)
    },
    trace_transaction: (params, context) => {
      const found = findTransaction(context, ...readParams(params, required(hash32)))
      return found === undefined ? null : tracesOf(context, found.number, found.index)
    },
    trace_get: (params, context) => {
      const [hash, path] = readParams(params, required(hash32), required(strings))
      const found = findTransaction(context, hash)
      if (found === undefined) return null
      const wanted = path.map(Number).join()
      const traces = tracesOf(context, found.number, found.index)
      return traces.find(({ traceAddress }) => String(traceAddress) === wanted) ?? null
    },
    trace_filter: (params, context) => filterTraces(context, ...readParams(params, required(traceFilter))),
    trace_replayTransaction: (params, context) => {
      const [hash, types] = readParams(params, required(hash32), TYPES)
      const found = findTransaction(context, hash)
      if (found === undefined) throw failed('server', 'transaction not found')
      return writeTrace(context, (output) =>
        replay(context, found.number, { types, index: found.index }, output),
      )
    },
    trace_replayBlockTransactions: (params, context) => {
      const [where, types] = readParams(params, required(blockSelector), TYPES)
      const number = tracedNumber(context, where)
      return number === 0 ? [] : writeTrace(context, (output) => replay(context, number, { types }, output))
    },
    trace_call: (params, context) => {
      const [call, types, where] = readParams(params, required(callObject), TYPES, AT)
      return writeTrace(context, (output) =>
        traceCalls(context, where, [[call, types, (params as readonly unknown[])[0]]], output),
      )
    },
    trace_callMany: (params, context) => {
      const [calls, where] = readParams(params, required(callsWithTypes), AT)
      return writeTrace(context, (output) => {
        output.out.text('[')
        traceCalls(context, where, calls, output)
        output.out.text(']')
      })
    },
  } satisfies Handlers

  /** Traces calls in sequence, each on the state that the previous ones produced. */
  function traceCalls(
    context: RpcContext,
    where: BlockSelector,
    calls: CallsWithTypes,
    output: TraceOutput,
  ): void {
    const {
      view: base,
      header,
      rules,
    } = stateAfter(
      context,
      tracedNumber(context, where),
      calls.map(([, , call]) => ({ call })),
    )
    const view = new StagedState(base)
    const { spec, chain } = environmentOf(header, rules, 'call')
    const { gasMax } = context
    const { pace, start } = createDeadline(context)
    const at: CallContext = { view, header, rules, gasMax, pace }
    for (const [i, [call, types]] of calls.entries()) {
      if (i > 0) output.out.text(',')
      const gas = call.gas === undefined || call.gas > gasMax ? gasMax : call.gas
      const touched: TouchedAccount[] = []
      const tracer = createReplayTracer(types, { traced: { gas, spec, chain }, ...output }, { touched })
      start()
      tracer.write(executionResultOf(runner.call(call, { ...at, watcher: tracer.watcher }), context))
      output.budget.endTransaction()
      if (i < calls.length - 1) view.apply(deltaOfTouched(touched))
    }
  }
}

type CallsWithTypes = readonly (readonly [call: CallObject, types: readonly string[], written: unknown])[]

function callsWithTypes(value: unknown, index: number): CallsWithTypes {
  if (!Array.isArray(value))
    throw cannotUnmarshal(goKind(value), { index, type: 'a list of calls with their trace types' })
  return value.map((pair: unknown) => {
    if (!Array.isArray(pair))
      throw cannotUnmarshal(goKind(pair), { index, type: 'a call with its trace types' })
    return [callObject(pair[0], index), strings(pair[1], index), pair[0]]
  })
}

function tracedNumber(context: RpcContext, where: BlockSelector): number {
  try {
    const number = numberOf(context, where)
    if (isBackfilled(context.snapshot, number)) throw untraceable(context)
    return number
  } catch (error) {
    throw error instanceof ForwardRequired && context.snapshot.hasPartialState ? untraceable(context) : error
  }
}

/** True for a backfilled block (`--block-history`), which is stored without its parent state. */
function isBackfilled({ hasPartialState, headersFrom }: RpcContext['snapshot'], number: number): boolean {
  return hasPartialState && number <= headersFrom
}

/**
 * Forwards the call, since a client that implements trace_* may have older blocks. geth does not implement
 * them, so the fallback error is not retryable.
 */
function untraceable({ snapshot, head }: Pick<RpcContext, 'snapshot' | 'head'>): ForwardRequired {
  const message = `not found in blocks ${snapshot.historyFrom + 1} to ${head.head.number}, which this replica can trace`
  return new ForwardRequired({ error: { code: CODE.server, message } })
}

function findTransaction(
  { snapshot, head }: RpcContext,
  hash: Uint8Array,
): { readonly number: number; readonly index: number } | undefined {
  const found = snapshot.transaction(hash)
  if (found !== undefined && found.number <= head.head.number && !isBackfilled(snapshot, found.number))
    return found
  if (snapshot.hasPartialState) throw untraceable({ snapshot, head })
  if (snapshot.chainFrom > 0) throw prunedHistory({ snapshot })
  return undefined
}

/** Returns the traces of a block including its rewards, or of the transaction at `index`. */
function tracesOf(context: RpcContext, number: number, index?: number): FlatTrace[] {
  const block = replayOf(context, number)
  const traces: FlatTrace[] = []
  const { transactions } = block.block
  const range = { first: index ?? 0, last: index ?? transactions.length - 1 }
  const around = (_: number, trace: () => void): void => trace()
  const tracer = (deps: Parameters<typeof createLocatedTracer>[0]) =>
    createLocatedTracer(deps, (more) => void traces.push(...more))
  traceTransactions(
    context,
    block,
    { tracer, ...range, around },
    { out: new JsonBytes(), budget: createTraceBudget() },
  )
  return index === undefined ? [...traces, ...rewardTraces(context, number)] : traces
}

function rewardTraces({ snapshot, config }: RpcContext, number: number): FlatTrace[] {
  const block = snapshot.block(number)
  if (block === undefined) return []
  const { header } = block
  const rules = config.rulesAt(number, header.timestamp)
  if (isActive(rules, 'merge')) return []
  return rewardsOf(block, rules).map(({ address, wei }, i) => ({
    action: { author: toHex(address), rewardType: i === 0 ? 'block' : 'uncle', value: quantityText(wei) },
    blockHash: header.hash,
    blockNumber: number,
    result: null,
    subtraces: 0,
    traceAddress: [],
    transactionHash: null,
    transactionPosition: null,
    type: 'reward',
  }))
}

function replay(
  context: RpcContext,
  number: number,
  { types, index }: { readonly types: readonly string[]; readonly index?: number },
  output: TraceOutput,
): void {
  const block = replayOf(context, number)
  const { transactions } = block.block
  const first = index ?? 0
  const last = index ?? transactions.length - 1
  const around = (i: number, trace: () => void): void => {
    if (i > first) output.out.text(',')
    trace()
  }
  if (index === undefined) output.out.text('[')
  const tracer = (deps: Parameters<typeof createReplayTracer>[1]) => {
    const hash = deps.traced.location?.hash
    const more = index === undefined && hash !== undefined ? { transactionHash: toHex(hash) } : {}
    return createReplayTracer(types, deps, { more })
  }
  traceTransactions(context, block, { tracer, first, last, around }, output)
  if (index === undefined) output.out.text(']')
}

function filterTraces(context: RpcContext, filter: TraceFilter): Json {
  const from = tracedNumber(context, filter.from)
  const to = tracedNumber(context, filter.to)
  if (from > to) throw failed('invalidParams', 'invalid block range params')
  if (to - from >= BLOCKS_MAX)
    throw failed('invalidParams', `trace_filter is limited to ${BLOCKS_MAX} blocks: request a shorter range`)
  // Resume at the block where state was last missing. Otherwise each fetched witness would rerun all earlier
  // blocks.
  const resumeAt = context.supplied?.of
  if (typeof resumeAt === 'number' && filter.count === Number.MAX_SAFE_INTEGER)
    for (let number = resumeAt; number <= to; number++) tracesOf(context, number)
  const matches = matcher(filter)
  const found: FlatTrace[] = []
  const budget = createTraceBudget()
  let toSkip = filter.after
  for (let number = Math.max(from, 1); number <= to && found.length < filter.count; number++)
    for (const trace of tracesOf(context, number)) {
      if (!matches(trace) || toSkip-- > 0) continue
      budget.reserve(JSON.stringify(trace).length)
      found.push(trace)
      if (found.length === filter.count) break
    }
  return found
}

function matcher({ fromAddresses, toAddresses, mode }: TraceFilter): (trace: FlatTrace) => boolean {
  const senders = new Set<unknown>(fromAddresses.map((one) => toHex(one)))
  const receivers = new Set<unknown>(toAddresses.map((one) => toHex(one)))
  return ({ action, result }) => {
    const { from, address, to, refundAddress, author } = action as Readonly<Record<string, Json>>
    const isFrom = senders.has(from ?? address)
    const created = (result as Readonly<Record<string, Json>> | null | undefined)?.['address']
    const isTo = receivers.has(to ?? refundAddress ?? author ?? created)
    if (senders.size === 0) return receivers.size === 0 || isTo
    if (receivers.size === 0) return isFrom
    return mode === 'union' ? isFrom || isTo : isFrom && isTo
  }
}
