/**
 * Coalesces identical concurrent calls to masters and upstreams. Their responses are unproven, so none is
 * cached.
 */
import type { ForwardResponse } from '#gateway/forward/master-request.ts'
import type { Forwarder } from '#gateway/forward/forward.ts'
import { searchesPool } from '#gateway/forward/transaction-lookup.ts'
import { SingleFlight } from './single-flight.ts'

export function coalesceForwards(forward: Forwarder): Forwarder {
  const flights = new Map<string, SingleFlight<ForwardResponse>>()
  return {
    requestAll: forward.requestAll,
    async request(call, limits) {
      // Coalesce only calls that are pinned to a block: a later read of the pool must see later transactions.
      const key =
        (call.held === true || call.at !== undefined) && !readsPool(call.method)
          ? JSON.stringify([call.method, call.params, call.at])
          : undefined
      if (key === undefined || key.includes('"pending"')) return forward.request(call, limits)
      const running = flights.get(key)
      if (running !== undefined) {
        const shared = await running.join(limits.caller)
        if (shared === 'left') return undefined
        if (shared === undefined) return forward.request(call, limits)
        limits.caller.explain?.('joined an identical forwarded call in flight')
        return shared.isOwn ? shared : { ...shared, isShared: true }
      }
      const flight = new SingleFlight<ForwardResponse>(limits.caller)
      flights.set(key, flight)
      let response: ForwardResponse | undefined
      try {
        return (response = await forward.request(call, { untilMs: limits.untilMs, caller: flight }))
      } finally {
        flights.delete(key)
        flight.complete(response)
      }
    },
  }
}

function readsPool(method: string): boolean {
  return searchesPool(method) || method === 'drover_transactionStatus'
}
