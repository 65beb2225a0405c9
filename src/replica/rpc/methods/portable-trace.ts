/**
 * Handles traces of a caller's calls at a block without trusted rules. Only the node can produce such a
 * trace, but it cannot limit the output of most tracers. A replica therefore runs the calls first, and
 * forwards them to the node only if their trace is small (P11 in docs/internals/promises.md).
 */
import type { CallInput, StateOverrides } from '#ethereum/chain/call-input.ts'
import { toClientParams } from '#ethereum/rpc/dialect/client-params.ts'
import { needOf } from '#ethereum/rpc/methods/need.ts'
import { boundOf } from '#ethereum/rpc/node-load/bounds.ts'
import type { NodeCall } from '#ethereum/rpc/node-load/workload.ts'
import type { RawCall } from '#replica/rpc/trace-state/prestate-call.ts'
import { stateOfCalls } from '#replica/rpc/trace-state/traced-state.ts'
import { rulesIfTrusted } from '#replica/rpc/view/block-rules.ts'
import { type RpcContext, viewAt } from '#replica/rpc/view/rpc-context.ts'
import { forwardTrace } from './portable-call.ts'

interface TracedCalls {
  readonly calls: readonly { readonly call: CallInput; readonly raw: RawCall }[]
  readonly state: StateOverrides | undefined
}

/**
 * Forwards a trace if its block has no trusted rules, and it may go to the node only after a replica has
 * bounded its size. In any other case, it returns without effect.
 *
 * @throws ForwardRequired with the reason `call_trace` if the trace is small, or else with the reason why a
 * call is not portable
 */
export function forwardIfPortable(
  { method, params }: NodeCall,
  traced: TracedCalls,
  context: RpcContext,
): void {
  const { storeView, head, settings } = context
  const sent = { method, params: toClientParams(method, params, settings.traceFormat) }

  const need = needOf(sent, { head, numberOf: ({ hash }) => storeView.numberOf(hash) })
  const number = need.isPending ? undefined : need.blocks[0]?.number
  const header = number !== undefined && number <= head.head.number ? storeView.header(number) : undefined
  if (header === undefined || rulesIfTrusted(context, header) !== undefined) return

  // Continue only if the node cannot limit this trace by itself, but a run on a replica can show that it is
  // small (`needsRun`). Assume a node without a gas cap (0), because only the master knows its node's cap.
  const bound = boundOf(sent, 0)
  if (bound.kind !== 'unbounded' || !bound.needsRun) return

  // Run the calls on a view for which missing state can be fetched, or else on the stored state alone.
  const { calls, state = new Map() } = traced
  const stored = viewAt(context, { kind: 'number', number: header.number })
  const rawCalls = calls.map(({ raw }) => raw)
  const view = stateOfCalls(context, header.number, rawCalls) ?? stored

  const requests = calls.map(({ call, raw }) => ({
    json: raw.call as object,
    call,
    overridesJson: raw.stateOverrides,
    state,
  }))
  forwardTrace(requests, { view, header, overrides: blockOverridesOf(sent) }, context)
}

/** Returns the JSON of the block overrides in a call whose parameters are from `toClientParams`. */
function blockOverridesOf({ method, params }: NodeCall): unknown {
  const list = params as readonly unknown[]
  if (method === 'debug_traceCall') return (list[2] as RawCall | null | undefined)?.blockOverrides
  return list[method === 'trace_call' ? 4 : 3]
}
