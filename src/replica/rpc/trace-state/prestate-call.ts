/**
 * Builds the debug_traceCall that makes a node list the state which a caller's call reads, with its
 * `prestateTracer`. The node's call has the gas cap and timeout that this replica would apply. It leaves out
 * contract code, so that the gas bounds the size of its output (ethereum/rpc/node-load/bounds.ts).
 */
import { exceeds } from '#ethereum/chain/client-settings.ts'
import { toClientParams } from '#ethereum/rpc/dialect/client-params.ts'
import { KEYS_GAS_MAX } from '#ethereum/rpc/node-load/bounds.ts'
import { withEndpointLimits } from '#ethereum/rpc/node-load/endpoint-limits.ts'
import type { RpcSettings } from '#ethereum/rpc/server/settings.ts'
import type { ClientCall } from '#replica/rpc/state-fetch/state-need.ts'

/** The most calls of one trace_callMany that are sent to the node's prestate tracer. */
const CALLS_MAX = 32
const METHOD = 'debug_traceCall'
const TRACER = { tracer: 'prestateTracer', tracerConfig: { disableCode: true, includeEmpty: true } }

/** A call and its overrides, as raw JSON from the request. */
export interface RawCall {
  readonly call: unknown
  readonly stateOverrides?: unknown
  readonly blockOverrides?: unknown
}

/** Returns one `debug_traceCall` for each of the first `CALLS_MAX` calls, on the state after `block`. */
export function prestateCalls(
  calls: readonly RawCall[],
  block: unknown,
  settings: RpcSettings,
): ClientCall[] {
  // Lower the gas cap to `KEYS_GAS_MAX`, above which the trace could exceed its size limit. A cap of 0 means
  // none. `isGasCapLowered` makes the call state the cap, because the node's own may be higher.
  const limits = exceeds(settings.callGasMax || Infinity, KEYS_GAS_MAX)
    ? { ...settings, callGasMax: KEYS_GAS_MAX, isGasCapLowered: true }
    : settings

  return calls.slice(0, CALLS_MAX).map(({ call, stateOverrides, blockOverrides }) => {
    const params = toClientParams(METHOD, [call, block, { ...TRACER, stateOverrides, blockOverrides }])
    return [METHOD, withEndpointLimits({ method: METHOD, params }, limits) as unknown[]]
  })
}
