/**
 * Coalesces identical concurrent calls to masters and upstreams. Their responses are unproven, so they are cached
 * only for blocks without trusted rules, where an execution client serves every call, and only until the head moves.
 */
import type { HeadContext } from '#chain/block/head-context.ts'
import type { ForwardResponse } from '#gateway/forward/master-request.ts'
import type { Forwarder } from '#gateway/forward/forward.ts'
import { searchesPool } from '#gateway/forward/transaction-lookup.ts'
import type { Responses } from './responses.ts'
import { SingleFlight } from '#link/single-flight.ts'

/** The same limit as for a replica's response. */
const RESPONSE_CHARACTERS_MAX = 1024 * 1024

/**
 * @param cache.head returns the served head, or undefined while nothing may be cached
 */
export function coalesceForwards(
  forward: Forwarder,
  cache: { readonly responses: Responses; readonly head: () => HeadContext | undefined },
): Forwarder {
  const { responses } = cache
  let position: number | undefined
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
      const head = call.reason === 'no_rules' ? cache.head() : undefined
      if (head !== undefined && head.position !== position) responses.clear()
      position = head?.position ?? position
      const cached = head && responses.get(key)
      if (cached !== undefined && !('rest' in cached)) {
        limits.caller.explain?.("from the cache of the execution client's responses")
        return cached
      }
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
        response = await forward.request(call, { untilMs: limits.untilMs, caller: flight })
        if (head && response && isCacheable(response)) responses.set(key, { ...response, isShared: true })
        return response
      } finally {
        flights.delete(key)
        flight.complete(response)
      }
    },
  }
}

function isCacheable({ kind, json, errorKind, isOwn, isUpstream, clientHead }: ForwardResponse): boolean {
  if (isOwn || isUpstream || clientHead !== undefined || json.length > RESPONSE_CHARACTERS_MAX) return false
  return kind === 'result' ? json !== 'null' : errorKind === 'reverted'
}

function readsPool(method: string): boolean {
  return searchesPool(method) || method === 'drover_transactionStatus'
}
