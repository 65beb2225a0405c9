/**
 * Handlers for Parity's trace_* methods, in the cluster's format, which is geth's or reth's. They use the
 * same block replay as debug_trace*.
 *
 * Each handler reads its blocks and state from a *source*, which is the store, or the node for what the store
 * lacks. A *flat trace* is the JSON object for one call frame or reward.
 */
import type { BlockOverrides, StateOverrides } from '#ethereum/chain/call-input.ts'
import { StagedState } from '#ethereum/chain/delta/staged-state.ts'
import type { ExitedFrame, TouchedAccount } from '#ethereum/revm/run-watcher.ts'
import { rewardsOf } from '#ethereum/evm/block/block-credits.ts'
import { type CallContext, type CallOutcome, createCallRunner } from '#ethereum/evm/call/call.ts'
import { environmentOf } from '#ethereum/evm/environment.ts'
import { balanceOf } from '#ethereum/evm/pre-check.ts'
import { changesOfTouched } from '#ethereum/evm/trace/touched-changes.ts'
import { isActive } from '#ethereum/chain/fork/rules.ts'
import { toHex } from '#base/lib/bytes.ts'
import type { CallObject } from '#ethereum/rpc/decode/call-object.ts'
import type { BlockSelector } from '#ethereum/rpc/decode/params.ts'
import { fromHead, type TraceFilter, type TraceType } from '#ethereum/rpc/decode/trace-filter.ts'
import { TRACE_PARAMS } from '#ethereum/rpc/decode/trace-params.ts'
import { type Json, quantityText } from '#ethereum/rpc/encode/encode.ts'
import { failed } from '#ethereum/rpc/server/errors.ts'
import type { Handlers } from '#replica/rpc/call/handler.ts'
import type { FilterProgress } from '#replica/rpc/state-fetch/state-need.ts'
import type { RawCall } from '#replica/rpc/trace-state/prestate-call.ts'
import { createDeadline } from '#replica/rpc/tracers/deadline.ts'
import { executionResultOf } from '#replica/rpc/tracers/replayed-block.ts'
import { type TraceOutput, type TraceResult, writeTrace } from '#replica/rpc/view/trace-output.ts'
import {
  type RpcContext,
  ForwardRequired,
  notSynced,
  PAUSED_BYTES_MAX,
  ScanPaused,
} from '#replica/rpc/view/rpc-context.ts'
import { callContext, callMergeRule, sharedGasOf } from './call-context.ts'
import { withSourceAt } from './parity-pending.ts'
import { forwardIfPortable } from './portable-trace.ts'
import {
  checkGethRange,
  type Replayable,
  requireBlock,
  type TraceSource,
  withSource,
} from '#replica/rpc/tracers/parity-sources.ts'
import {
  createLocatedTracer,
  createReplayTracer,
  type FlatTrace,
  type TraceSink,
} from '#replica/rpc/tracers/parity-tracer.ts'
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import { exceeds } from '#ethereum/chain/client-settings.ts'
import { type BlockRange, traceRangeTooLarge } from '#ethereum/rpc/server/size-errors.ts'
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'
import { inDialect } from '#ethereum/chain/dialect.ts'
import { gethFilterRange } from '#ethereum/rpc/dialect/trace-format.ts'
import { toClientParams } from '#ethereum/rpc/dialect/client-params.ts'
import { rpcLimits } from '#ethereum/rpc/server/limits.ts'
import { UNCAPPED_GAS } from './calls.ts'
import { runGethCall, withGethOverrideErrors } from '#replica/rpc/tracers/parity-geth.ts'
import type { SpillBuffer } from '#ethereum/rpc/server/spill-buffer.ts'

/**
 * A trace_filter pauses regularly and is queued again, and its time limit for fetching state restarts after
 * each pause. Once it has had to fetch state, it also pauses at every multiple of this many blocks, so that
 * one time limit need not cover more blocks.
 */
const BLOCKS_PER_TURN = 16
const GETH_TRACES_MAX = rpcLimits.gethTraceFilterTracesMax.value

interface TracedCall {
  readonly call: CallObject
  readonly types: readonly TraceType[]
  readonly raw: RawCall
}

interface TracedCalls {
  readonly calls: readonly TracedCall[]
  readonly where: BlockSelector
  readonly state: StateOverrides | undefined
  readonly block: BlockOverrides | undefined
  /** Set for `trace_callMany`. */
  readonly isList?: true
}

export function parityMethods() {
  const runner = createCallRunner()
  return {
    trace_block: (params, context) => {
      const [where] = decoders(context).trace_block(params)
      return withSourceAt(context, where, (source) =>
        listTraces(context, source, { number: requireBlock(source, where) }),
      )
    },
    trace_transaction: (params, context) => {
      const [hash] = decoders(context).trace_transaction(params)
      return withSource(context, 'request', (source) => {
        const found = source.findTransaction(hash)
        return found ? listTraces(context, source, found) : null
      })
    },
    trace_get: (params, context) => {
      const [hash, path] = decoders(context).trace_get(params)
      const { traceFormat: format, dialect } = context.settings
      // Take a trace address, unless the node takes a position in the list of traces, as reth 2.5 does.
      const isAddress = format === 'geth' || inDialect(dialect, 'traceGetByAddress')

      return withSource(context, 'request', (source) => {
        const found = source.findTransaction(hash)
        let position = 0
        let wanted: Json = null
        const take = (trace: FlatTrace): void => {
          const key = isAddress ? (trace['traceAddress'] as number[]) : [position++]
          if (key.join() === path.join()) wanted = trace
        }

        if (found) writeTrace(context, (output) => emitTraces(source, found, { format, take, output }))
        return wanted
      })
    },
    trace_filter: (params, context) => filterTraces(context, decodeFilter(params, context)),
    trace_replayTransaction: (params, context) => {
      const [hash, types] = decoders(context).trace_replayTransaction(params)
      const { traceFormat: format, dialect } = context.settings
      const mayBeNull = format === 'geth' || inDialect(dialect, 'unknownReplayIsNull')
      return withSource(context, 'request', (source) => {
        const found = source.findTransaction(hash)
        if (found === undefined && mayBeNull) return null
        if (found === undefined) throw failed('server', 'transaction not found')

        const replay = source.replay(found.number, found.index)
        return writeTrace(context, (output) =>
          replay.trace(
            {
              tracer: (deps) => createReplayTracer({ format, types, of: 'transaction' }, deps),
              around: unwrapped,
            },
            output,
          ),
        )
      })
    },
    trace_replayBlockTransactions: (params, context) => {
      const [where, types] = decoders(context).trace_replayBlockTransactions(params)
      const { traceFormat: format, dialect } = context.settings
      const mustExist = inDialect(dialect, 'unknownReplayIsNull')
      return withSourceAt(context, where, (source) => {
        const number = mustExist ? requireBlock(source, where) : source.findBlock(where)
        if (number === undefined) return null
        if (number === 0) return []

        const replay = source.replay(number)

        // `fill` is set if this call fills the trace cache. It may then ask for each transaction's result in
        // the form of `trace_replayTransaction`, which differs in reth's format.
        const of = context.fill?.of ?? 'block'
        return writeTrace(context, (output) => {
          const around = (i: number, trace: () => void): void => {
            if (i > 0) output.out.text(',')
            trace()
          }
          output.out.text('[')
          replay.trace({ tracer: (deps) => createReplayTracer({ format, types, of }, deps), around }, output)
          output.out.text(']')
        })
      })
    },
    trace_call: (params, context) => {
      const [call, types, where, state, block] = decoders(context).trace_call(params)
      const given = toClientParams('trace_call', params, context.settings.traceFormat) as readonly unknown[]
      const raw = { call: given[0], stateOverrides: given[3], blockOverrides: given[4] }
      const traced = { calls: [{ call, types, raw }], where, state, block }
      forwardIfPortable({ method: 'trace_call', params }, traced, context)

      return withSourceAt(context, where, (source) =>
        writeTrace(context, (output) => traceCalls(context, source, traced, output), { of: 'calls' }),
      )
    },
    trace_callMany: (params, context) => {
      const [pairs, where, state, block] = decoders(context).trace_callMany(params)
      const { traceFormat, dialect } = context.settings
      const takesOverrides = traceFormat === 'geth' || inDialect(dialect, 'callManyOverrides')
      if (!takesOverrides && (params as readonly unknown[]).length > 2)
        throw failed('invalidParams', 'too many arguments, want at most 2')

      const [, , stateOverrides, blockOverrides] = params as readonly unknown[]
      const calls = pairs.map((pair) => ({ ...pair, raw: { ...pair.raw, stateOverrides, blockOverrides } }))
      forwardIfPortable({ method: 'trace_callMany', params }, { calls, state }, context)

      return withSourceAt(context, where, (source) =>
        writeTrace(
          context,
          (output) => {
            output.out.text('[')
            traceCalls(context, source, { calls, where, state, block, isList: true }, output)
            output.out.text(']')
          },
          { of: 'calls' },
        ),
      )
    },
  } satisfies Handlers

  /** Traces calls in sequence, each on the state that the previous ones produced. */
  function traceCalls(
    context: RpcContext,
    source: TraceSource,
    { calls, where, state = new Map(), block = {}, isList }: TracedCalls,
    output: TraceOutput,
  ): void {
    const { traceFormat: format, dialect } = context.settings
    const isGeth = format === 'geth'
    const rawCalls = calls.map(({ raw }) => raw)

    source.withState(requireBlock(source, where), rawCalls, (blockState) => {
      const override = () =>
        callContext(context, blockState, { state, block, isMerged: callMergeRule(block) })
      const base = isGeth ? withGethOverrideErrors(override) : override()

      const view = new StagedState(base.view)
      const environment = base.environment ?? environmentOf(base.header, base.rules, 'call')
      const { spec, chain, precompiles: moved } = environment

      const { pace, start } = createDeadline(context)
      // A gas cap (`callGasMax`) of 0 means that the node has none.
      const gasMax = isGeth && context.settings.callGasMax === 0 ? UNCAPPED_GAS : base.gasMax
      const at: CallContext = { ...base, view, pace, gasMax }
      const shared = isList && !isGeth ? sharedGasOf(context) : undefined

      for (const [i, { call, types }] of calls.entries()) {
        if (i > 0) output.out.text(',')
        const ownGas = isGeth ? (call.gas ?? gasMax) : gasOf(call, at)
        const gas = shared?.admit(ownGas) ?? ownGas
        const touched: TouchedAccount[] = []
        const tracer = createReplayTracer(
          { format, moved, types, touched },
          { traced: { gas, spec, chain, dialect }, ...output },
        )

        // In reth's format, a call pays no fees, except on a chain with its own fee rules, which cannot be
        // turned off.
        const watcher = { ...tracer.watcher, isFree: !isGeth && chain === undefined }

        start()
        const run = () => runner.call({ ...call, gas }, { ...at, watcher })
        const outcome = isGeth ? runGethCall({ call, index: isList && i }, environment, run) : run()
        if (shared?.isCapped && lacksGas(outcome, tracer.lastExited())) throw failed('server', shared.message)

        const result = executionResultOf(outcome, context)
        shared?.charge(result.gasUsed)
        tracer.write(result)
        output.budget.endTransaction()
        if (i < calls.length - 1) view.apply(changesOfTouched(touched))
      }
    })
  }
}

/** Returns true if a call could not pay its intrinsic gas, or its outermost frame has run out of gas. */
function lacksGas(outcome: CallOutcome, outermost: ExitedFrame | undefined): boolean {
  if (outcome.kind === 'rejected') return outcome.cause === 'intrinsicGas' || outcome.cause === 'floorGas'
  return outermost?.reason.startsWith('OutOfGas') === true
}

function decoders({ settings }: RpcContext) {
  return TRACE_PARAMS[settings.traceFormat]
}

/**
 * Returns a call's gas limit in reth's format, where a call with a gas price but no gas limit gets the gas
 * that its sender could pay for.
 */
function gasOf(call: CallObject, { view, header, environment, gasMax }: CallContext): bigint {
  const least = (a: bigint, b: bigint): bigint => (a < b ? a : b)
  const price = call.maxFeePerGas ?? call.gasPrice ?? 0n
  if (call.gas !== undefined || price === 0n) return least(call.gas ?? gasMax, gasMax)

  const balance = balanceOf(call.from ?? new Uint8Array(20), view)
  const spare = typeof balance === 'bigint' ? balance - (call.value ?? 0n) : 0n
  return least(spare > 0n ? spare / price : 0n, least(environment?.gasLimit ?? header.gasLimit, gasMax))
}

/** A block including its rewards, or the transaction at `index`. */
interface Traced {
  readonly number: number
  readonly index?: number
}

/** Returns the flat traces of a block or transaction as a JSON array. */
function listTraces(context: RpcContext, source: TraceSource, traced: Traced): TraceResult {
  return writeTrace(context, (output) => {
    const out = output.out.text('[')
    let count = 0
    const take = (trace: FlatTrace): void => {
      out.text(count++ === 0 ? '' : ',').text(JSON.stringify(trace))
    }
    emitTraces(source, traced, { format: context.settings.traceFormat, take, output })
    out.text(']')
  })
}

/**
 * Passes each flat trace of a block or transaction to the sink. Replays the block, unless the source already
 * has the traces.
 */
function emitTraces(
  source: TraceSource,
  { number, index }: Traced,
  sink: TraceSink & { readonly output: TraceOutput },
): void {
  // The genesis block has no transactions, and pays no reward.
  const ready = number === 0 ? [] : source.readyTraces(number, index)
  if (ready !== undefined) return ready.forEach(sink.take)

  const replay = source.replay(number, index)
  replay.trace({ tracer: (deps) => createLocatedTracer(deps, sink), around: unwrapped }, sink.output)
  if (index === undefined) rewardTraces(replay, sink.format).forEach(sink.take)
}

/** Writes a transaction's trace without any JSON around it. */
function unwrapped(_index: number, trace: () => void): void {
  trace()
}

/** Returns the traces of the block and uncle rewards, which exist only before the merge. */
function rewardTraces({ header, rules, ommers }: Replayable, format: TraceFormat): FlatTrace[] {
  if (isActive(rules, 'merge')) return []
  return rewardsOf({ header, ommers: ommers() }, rules).map(({ address, wei }, i) => ({
    action: { author: toHex(address), rewardType: i === 0 ? 'block' : 'uncle', value: quantityText(wei) },
    blockHash: header.hash,
    blockNumber: header.number,
    result: null,
    subtraces: 0,
    traceAddress: [],
    ...(format === 'geth' && { transactionHash: null, transactionPosition: null }),
    type: 'reward',
  }))
}

/**
 * Serves trace_filter. It traces one block after the other, each from the source that can serve it. If a
 * block has to wait for a fetch of state, the call later resumes at that block, with the traces that it has
 * found.
 */
function filterTraces(context: RpcContext, filter: TraceFilter): TraceResult {
  // Continue from the saved progress if the call has waited for state (`supplied`), or has paused because its
  // time slice (`turn`) was over.
  const { supplied, turn } = context
  const resumed = supplied?.progress ?? (turn?.resumed as FilterProgress | undefined)
  const progress = resumed ?? startFilter(context, filter)
  const { last } = progress
  let { next, matched } = progress

  const format = context.settings.traceFormat
  const matches = matcher(filter)
  const wants = involves(filter)

  const write = (output: TraceOutput, buffer: SpillBuffer): void => {
    const { out } = output
    if (resumed === undefined) out.text('[')

    const take = (trace: FlatTrace): void => {
      // The filter skips its first `after` matches, and returns the next `count`.
      const position = matches(trace) ? matched++ - filter.after : -1
      if (position < 0 || position >= filter.count) return
      if (position === GETH_TRACES_MAX && format === 'geth')
        throw failed('server', 'trace_filter result limit exceeded; use count and after')
      out.text(position === 0 ? '' : ',').text(JSON.stringify(trace))
    }

    const suspend = (): FilterProgress => ({ next, last, matched, found: buffer.finish() })

    for (; next <= last && Math.max(0, matched - filter.after) < filter.count; next++) {
      // Pause only after at least one block, and only while the partial result is small enough to queue.
      const mayPause = turn !== undefined && next > progress.next && buffer.length <= PAUSED_BYTES_MAX
      const isFetchLimitDue = supplied?.progress !== undefined && next % BLOCKS_PER_TURN === 0
      if (mayPause && (turn.isOver() || isFetchLimitDue)) throw new ScanPaused(suspend())

      const before = { matched, length: buffer.length }
      // Discards the partial output of this block, because a source may fail in the middle of it.
      const rewind = (): void => {
        matched = before.matched
        buffer.truncate(before.length)
        output.budget.endTransaction()
      }

      try {
        withSourceOf(context, next, (source) => {
          rewind()
          emitTraces(source, { number: next }, { format, take, wants, output })
        })
      } catch (error) {
        // A `ForwardRequired` with a `need` asks for state to be fetched, after which the call runs again.
        // Attach the progress, so that it resumes at this block.
        if (!(error instanceof ForwardRequired) || error.need === undefined) throw error
        rewind()
        const retry = retryError('trace_state', `block ${next}; a shorter range needs less`)
        throw new ForwardRequired(
          { reason: 'missing_state', error: retry },
          { ...error.need, progress: suspend() },
        )
      }
    }
    out.text(']')
  }

  return writeTrace(context, write, { resumed: progress.found })
}

/** Traces a block of a filter's range, in which the block after the head is the pending one. */
function withSourceOf(context: RpcContext, number: number, trace: (source: TraceSource) => void): void {
  const where: BlockSelector =
    number > context.head.head.number ? { kind: 'tag', tag: 'pending' } : { kind: 'number', number }
  const requireUnguessed = (): void => {
    const need = context.guesses?.take(number)
    if (need !== undefined) throw notSynced(need)
  }

  try {
    withSourceAt(context, where, trace, number)
  } finally {
    // If the trace has guessed the values of keys that the store lacks, discard its result or error. The
    // filter then resumes at this block once those keys are fetched.
    requireUnguessed()
  }
}

/** Decodes the parameters of trace_filter, with the defaults of the node's dialect. */
export function decodeFilter(params: unknown, context: RpcContext): TraceFilter {
  const filter = decoders(context).trace_filter(params)
  const { traceFormat, dialect } = context.settings
  if (traceFormat === 'geth') return filter

  const mode = filter.mode ?? (inDialect(dialect, 'filterIntersects') ? 'intersection' : 'union')
  const [json] = params as readonly unknown[]
  return { ...(inDialect(dialect, 'filterFromHead') ? fromHead(filter, json) : filter), mode }
}

/** Resolves the range of a filter. */
export function startFilter(context: RpcContext, filter: TraceFilter): FilterProgress {
  const isGeth = context.settings.traceFormat === 'geth'
  const { from, to } = isGeth ? gethRange(context, filter) : rethRange(context, filter)
  return { next: from, last: to, matched: 0 }
}

function gethRange(context: RpcContext, filter: TraceFilter): BlockRange {
  const { blockHash: hash } = filter
  const only =
    hash &&
    withSource(context, 'request', (source) =>
      source.findBlock({ kind: 'hash', hash, requireCanonical: true }),
    )

  if (only === undefined) return checkGethRange(context, filter) as BlockRange
  gethFilterRange(filter, context.head, 0) // called only to validate the filter's count
  return { from: only, to: only }
}

function rethRange(context: RpcContext, filter: TraceFilter): BlockRange {
  const { blockHash: hash } = filter
  const only: BlockSelector | undefined = hash && { kind: 'hash', hash, requireCanonical: true }
  const [next, last] = withSource(context, 'request', (source) =>
    [only ?? filter.from, only ?? filter.to].map((end) =>
      end.kind === 'tag' && end.tag === 'pending' ? context.head.head.number + 1 : requireBlock(source, end),
    ),
  ) as [number, number]

  if (next > last) throw failed('invalidParams', 'invalid block range params')
  const { traceFilterBlocksMax } = context.settings
  if (exceeds(last - next, traceFilterBlocksMax)) throw traceRangeTooLarge(traceFilterBlocksMax)
  return { from: next, to: last }
}

/**
 * Returns a cheap pre-filter for call frames, which is true for every frame whose trace may match the filter.
 */
function involves({ fromAddresses, toAddresses }: TraceFilter): NonNullable<TraceSink['wants']> {
  const addresses = new Set([...fromAddresses, ...toAddresses].map((one) => toHex(one)))
  return ({ from, to }) => addresses.size === 0 || addresses.has(toHex(from)) || addresses.has(toHex(to))
}

/**
 * Returns a predicate that tests a trace against the filter's addresses. The fields depend on the kind of
 * trace: a call has `from` and `to`, a self-destruct `address` and `refundAddress`, a reward its `author`,
 * and a creation has the new address in its result.
 */
function matcher({ fromAddresses, toAddresses, mode }: TraceFilter): (trace: FlatTrace) => boolean {
  const senders = new Set<unknown>(fromAddresses.map((one) => toHex(one)))
  const receivers = new Set<unknown>(toAddresses.map((one) => toHex(one)))
  return ({ action, result }) => {
    const { from, address, to, refundAddress, author } = (action ?? {}) as Readonly<Record<string, Json>>
    const isFrom = senders.has(from ?? address)
    const created = (result as Readonly<Record<string, Json>> | null | undefined)?.['address']
    const isTo = receivers.has(to ?? refundAddress ?? author ?? created)

    if (senders.size === 0) return receivers.size === 0 || isTo
    if (receivers.size === 0) return isFrom
    return mode === 'union' ? isFrom || isTo : isFrom && isTo
  }
}
