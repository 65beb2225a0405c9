/**
 * drover_portableCall: runs a call as a portable call, also on a chain or fork that is not listed. `drover compare`
 * checks the result against the node's. It is a method of its own, so that no cache or proxy can hand that result to a
 * caller of `eth_call`.
 */
import { complete, type Steps } from '#base/lib/steps.ts'
import { nearestRulesParams, type NearestRulesMethod } from '#ethereum/rpc/decode/nearest-rules.ts'
import type { Handler, Result } from '#replica/rpc/call/handler.ts'
import { type RpcContext, withUnknownHashAbsent } from '#replica/rpc/view/rpc-context.ts'

/** Creates the handler. It is no generator, so it runs on a compute thread, where it can wait for missing state. */
export function createPortableTrial(
  handlers: Record<NearestRulesMethod, (params: unknown, context: RpcContext) => Steps<Result>>,
): Handler {
  return (params, context) => {
    const [method, inner] = nearestRulesParams(params)
    return complete(handlers[method](inner, { ...withUnknownHashAbsent(context), servesUnlisted: true }))
  }
}
