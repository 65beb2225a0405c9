/**
 * The decoders of each trace_* method's parameters, in reth's and in geth's format. Each throws an
 * `RpcFailure` for invalid parameters.
 */
import type { HeaderOverrides, StateOverrides } from '#ethereum/chain/call-input.ts'
import type { TraceFormat } from '#ethereum/chain/trace-format.ts'
import { failed } from '#ethereum/rpc/server/errors.ts'
import { rpcLimits } from '#ethereum/rpc/server/limits.ts'
import { callObject } from './call-object.ts'
import {
  checkOneSelector,
  gethCall,
  gethCalls,
  gethFilter,
  gethTraceAddress,
  gethTypes,
} from './geth-trace-params.ts'
import { blockOverrides, stateOverrides } from './overrides.ts'
import {
  type BlockSelector,
  blockSelector,
  hash32,
  LATEST,
  numberSelector,
  optional,
  readParams,
  required,
} from './params.ts'
import {
  callsWithTypes,
  toBlockQuantity,
  traceBlockSelector,
  traceFilter,
  traceIndexes,
  traceTypes,
} from './trace-filter.ts'

const CALLS_MAX = rpcLimits.gethTracedCallsMax.value
const HASH = required(hash32)
const OVERRIDES = [
  optional<StateOverrides>(stateOverrides, new Map()),
  optional<HeaderOverrides>(blockOverrides, {}),
] as const

export const TRACE_PARAMS = { reth: decodersOf('reth'), geth: decodersOf('geth') }

function decodersOf(format: TraceFormat) {
  const isGeth = format === 'geth'
  // Accept a JSON number as the block in both formats. geth itself does not, but the Ape framework sends one.
  const block = required<BlockSelector>((value, index) =>
    (isGeth ? numberSelector : blockSelector)(toBlockQuantity(value), index),
  )
  const at = optional<BlockSelector>(isGeth ? blockSelector : traceBlockSelector, LATEST)
  const types = required(isGeth ? gethTypes : traceTypes)

  return {
    trace_block: (params: unknown) => readParams(params, block),
    trace_transaction: (params: unknown) => readParams(params, HASH),
    trace_get: (params: unknown) =>
      readParams(params, HASH, required(isGeth ? gethTraceAddress : traceIndexes)),
    trace_filter(params: unknown) {
      const [filter] = readParams(params, required(isGeth ? gethFilter : traceFilter))
      checkOneSelector(filter)
      return filter
    },
    trace_replayTransaction: (params: unknown) => readParams(params, HASH, types),
    trace_replayBlockTransactions: (params: unknown) => readParams(params, block, types),
    trace_call: (params: unknown) =>
      readParams(params, required(isGeth ? gethCall : callObject), types, at, ...OVERRIDES),
    trace_callMany(params: unknown) {
      if (!isGeth) return readParams(params, required(callsWithTypes), at, ...OVERRIDES)

      const read = readParams(params, required(gethCalls), at, ...OVERRIDES)
      if (read[0].length > CALLS_MAX) throw failed('clientLimit', `too many calls (limit ${CALLS_MAX})`)
      return read
    },
  }
}
