/**
 * drover_callWithNearestRules: runs a call under the nearest rules of this release, whether or not they are trusted.
 * `drover compare` checks the result against the node's. It is a method of its own, so that no cache or proxy can hand
 * that result to a caller of `eth_call`.
 */
import { nearestConfig } from '#ethereum/chain/fork/fork-schedule.ts'
import type { ChainConfig } from '#ethereum/chain/fork/rules.ts'
import { complete, type Steps } from '#base/lib/steps.ts'
import { nearestRulesParams, type NearestRulesMethod } from '#ethereum/rpc/decode/nearest-rules.ts'
import type { Handler, Result } from '#replica/rpc/call/handler.ts'
import { type RpcContext, withNearestRules } from '#replica/rpc/view/rpc-context.ts'

/** Creates the handler, which runs one of `handlers` with a config that has the nearest rules. */
export function createNearestRulesCall(
  handlers: Record<NearestRulesMethod, (params: unknown, context: RpcContext) => Steps<Result>>,
): Handler {
  let last: { readonly json: unknown; readonly config: ChainConfig } | undefined

  // The handler is deliberately not a generator, which would run in time slices on an RPC thread. A plain
  // function runs on a compute thread, where it can wait for missing state.
  return (params, context) => {
    const [method, inner] = nearestRulesParams(params)
    const { json } = context.config
    if (last?.json !== json) last = { json, config: nearestConfig(context.config) }
    return complete(handlers[method](inner, withNearestRules(context, last.config)))
  }
}
