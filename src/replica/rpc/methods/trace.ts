/**
 * Handlers for debug_trace*, following geth's eth/tracers/api.go: they replay transactions, or run a call,
 * under a tracer. A replayed transaction sees its original state, which is the parent's state plus the
 * block's earlier changes.
 */
import { createCallRunner } from '#ethereum/evm/call/call.ts'
import { environmentOf } from '#ethereum/evm/environment.ts'
import { checkCallArgs } from '#ethereum/evm/message.ts'
import type { Replay } from '#ethereum/evm/trace/block-session.ts'
import { toHex } from '#base/lib/bytes.ts'
import { anyBytes } from '#ethereum/rpc/decode/geth-hex.ts'
import { callObject } from '#ethereum/rpc/decode/call-object.ts'
import {
  type BlockSelector,
  blockSelector,
  hash32,
  LATEST,
  optional,
  readParams,
  required,
} from '#ethereum/rpc/decode/params.ts'
import {
  type TraceCallConfig,
  traceCallConfig,
  type TraceConfig,
  traceConfig,
} from '#ethereum/rpc/decode/trace-config.ts'
import { CODE, failed } from '#ethereum/rpc/server/errors.ts'
import { clientTracersIn } from '#ethereum/rpc/pass-through/tracers.ts'
import type { Handlers } from '#replica/rpc/call/handler.ts'
import { ClientTracerRequired, createTracer } from '#replica/rpc/tracers/create-tracer.ts'
import { createDeadline } from '#replica/rpc/tracers/deadline.ts'
import { type TracedRange, traceTransactions } from '#replica/rpc/tracers/trace-block.ts'
import {
  executionResultOf,
  numberOf,
  stateBeforeIndex,
  replayOf,
  replayOfRlp,
  stateAfter,
} from '#replica/rpc/tracers/replayed-block.ts'
import { type TraceResult, writeTrace } from '#replica/rpc/view/trace-output.ts'
import { type RpcContext, ForwardRequired, NO_CLIENT, prunedHistory } from '#replica/rpc/view/rpc-context.ts'
import { HASH, NUMBER } from './block.ts'
import { callContext, callMergeRule } from './call-context.ts'
import { forwardIfPortable } from './portable-trace.ts'

export const CONFIG = optional<TraceConfig>(withKnownTracer(traceConfig), {})
const CALL_CONFIG = optional<TraceCallConfig>(withKnownTracer(traceCallConfig), {})
const RLP = required((value, index) => anyBytes(value, { index, type: 'hexutil.Bytes' }))
const AT = optional<BlockSelector>(blockSelector, LATEST)

export function traceMethods() {
  const runner = createCallRunner()
  return {
    debug_traceBlockByNumber: (params, context) =>
      traceStored(context, ...readParams(params, NUMBER, CONFIG)),
    debug_traceBlockByHash: (params, context) => traceStored(context, ...readParams(params, HASH, CONFIG)),
    debug_traceBlock: (params, context) => {
      const [rlp, config] = readParams(params, RLP, CONFIG)
      // Count these as the caller's own calls, because nobody has paid for the gas of a block that it supplies.
      return traceBlock(context, replayOfRlp(context, rlp), { config, of: 'calls' })
    },
    debug_traceBadBlock: (params) => {
      const [hash] = readParams(params, required(hash32), CONFIG)
      // Always forward the call, because no invalid block reaches a replica.
      throw new ForwardRequired({
        reason: 'client_only',
        error: { code: CODE.server, message: `bad block ${toHex(hash)} not found` },
      })
    },
    debug_intermediateRoots: (params, context) => {
      const [where] = readParams(params, HASH, CONFIG)
      numberOf(context, where) // throws geth's error if the block is unknown
      throw new ForwardRequired({ reason: 'client_only', error: NO_CLIENT })
    },
    debug_traceTransaction: (params, context) => {
      const [hash, config] = readParams(params, required(hash32), CONFIG)
      const { storeView, head } = context
      const found = storeView.transaction(hash)
      if (found === undefined || found.number > head.head.number) {
        // If the store lacks the chain's oldest blocks, the transaction may be in one of them.
        if (storeView.chainFrom > 0) throw prunedHistory(context)
        throw failed('server', 'transaction not found')
      }

      const range = { ...tracing(config), first: found.index, last: found.index, around: unwrapped }
      return writeTrace(context, (output) =>
        traceTransactions(context, replayOf(context, found.number, { index: found.index }), range, output),
      )
    },
    debug_traceCall: (params, context) => {
      const [call, where, config] = readParams(params, required(callObject), AT, CALL_CONFIG)
      if (where.kind === 'tag' && where.tag === 'pending')
        throw new ForwardRequired({
          reason: 'pending',
          error: { code: CODE.server, message: 'tracing on top of pending is not supported' },
        })

      const { blockOverrides: block = {}, stateOverrides: state = new Map(), txIndex } = config
      const number = numberOf(context, where)
      const [written, , options] = params as readonly [unknown, unknown, object?]
      const raw = { ...options, call: written }

      // Without trusted rules for the block, the node must trace the call. `forwardIfPortable` then checks
      // that the trace is small, and throws to have it forwarded.
      if (txIndex === undefined)
        forwardIfPortable({ method: 'debug_traceCall', params }, { calls: [{ call, raw }], state }, context)

      const { logsBefore, ...blockState } =
        txIndex === undefined
          ? { ...stateAfter(context, number, [raw]), logsBefore: 0 }
          : stateBeforeIndex(context, number, txIndex)
      const at = callContext(context, blockState, { state, block, isMerged: callMergeRule(block) })
      const environment = at.environment ?? environmentOf(at.header, at.rules, 'call')
      const { spec, chain } = environment

      // Validate the call before the tracer's options, as geth does.
      const rejection = checkCallArgs(call, environment)
      if (rejection !== undefined) throw failed('server', rejection.reason)

      const gas = call.gas === undefined || call.gas > at.gasMax ? at.gasMax : call.gas
      return writeTrace(
        context,
        (output) => {
          const { dialect } = context.settings
          const traced = { gas, spec, chain, logsBefore, dialect, callHeader: at.header }
          const tracer = createTracer(config, { traced, ...output })

          const { pace, start } = createDeadline(context)
          start(config.timeout)
          tracer.write(
            executionResultOf(runner.call(call, { ...at, pace, watcher: tracer.watcher }), context),
          )
        },
        { of: 'calls' },
      )
    },
  } satisfies Handlers
}

/** Wraps a config decoder, so that it throws `ClientTracerRequired` for a tracer that only a node has. */
function withKnownTracer<C extends TraceConfig>(read: (value: unknown, index: number) => C): typeof read {
  return (value, index) => {
    const config = read(value, index)
    const [missing] = clientTracersIn(config)
    if (missing !== undefined) throw new ClientTracerRequired(missing)
    return config
  }
}

function traceStored(context: RpcContext, where: BlockSelector, config: TraceConfig): TraceResult {
  return traceBlock(context, replayOf(context, numberOf(context, where)), { config, of: 'mined' })
}

function traceBlock(
  context: RpcContext,
  replay: Omit<Replay, 'pace'>,
  { config, of }: { readonly config: TraceConfig; readonly of: 'mined' | 'calls' },
): TraceResult {
  const { transactions } = replay.block
  const write: Parameters<typeof writeTrace>[1] = (output) => {
    const { out } = output
    const around = (i: number, trace: () => void): void => {
      out.text(i === 0 ? '{"txHash":' : ',{"txHash":')
      out.hex(transactions[i]?.hash ?? new Uint8Array(0)).text(',"result":')
      trace()
      out.text('}')
    }

    out.text('[')
    traceTransactions(
      context,
      replay,
      { ...tracing(config), first: 0, last: transactions.length - 1, around },
      output,
    )
    out.text(']')
  }
  return writeTrace(context, write, { of })
}

function tracing(config: TraceConfig): Pick<TracedRange, 'tracer' | 'timeout'> {
  return { tracer: (deps) => createTracer(config, deps), timeout: config.timeout }
}

/** Writes a transaction's trace without any JSON around it. */
function unwrapped(_index: number, trace: () => void): void {
  trace()
}
