/**
 * Coalesces identical concurrent calls to masters and upstreams. Their responses are unproven, so none is
 * cached.
 */
import type { Forwarded } from '#gateway/forward/ask-master.ts'
import type { Forward } from '#gateway/forward/forward.ts'
import type { GatewayMetrics } from '#gateway/metrics.ts'
import { Flight } from './flight.ts'

export function joinForwards(forward: Forward, metrics: GatewayMetrics): Forward {
  const flights = new Map<string, Flight<Forwarded>>()
  return {
    askAll: forward.askAll,
    async ask(call, limits) {
      // Coalesce only calls that are pinned to a block: a later read of the pool must see later transactions.
      const key =
        call.held === true || call.at !== undefined
          ? JSON.stringify([call.method, call.params, call.at])
          : undefined
      if (key === undefined || key.includes('"pending"')) return forward.ask(call, limits)
      const running = flights.get(key)
      if (running !== undefined) {
        const landing = await running.join(limits.asker)
        if (landing === 'left') return undefined
        if (landing === undefined) return forward.ask(call, limits)
        metrics.cacheHits.add(1, { source: 'in_flight' })
        limits.asker.explain?.('joined an identical forwarded call in flight')
        return landing
      }
      const flight = new Flight<Forwarded>(limits.asker)
      flights.set(key, flight)
      let answer: Forwarded | undefined
      try {
        return (answer = await forward.ask(call, { untilMs: limits.untilMs, asker: flight }))
      } finally {
        flights.delete(key)
        flight.land(answer)
      }
    },
  }
}
