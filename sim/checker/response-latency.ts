/**
 * Latency check for P7 (bounded): while a single replica is stalled, the gateway must serve its requests from
 * another replica in time. Applies only to scenarios in which no other fault takes down a replica, a link or
 * the gateway.
 *
 * While a reorg to a shorter branch is deferred, the nodes have left the served head. That time does
 * not count for a request that depends on them: one that is forwarded (gateway/forward/hold.ts), or finds no replica.
 */
import type { Exchange } from '#sim/user/exchange.ts'
import type { Checker, CheckerDeps } from './checker.ts'

/**
 * Up to 500 ms spent waiting for a replica, plus 500 ms for a block that is announced but not yet served,
 * plus a margin for clock drift and network latency.
 */
const LATENCY_MS_MAX = 1_200

export function createResponseLatencyChecker({ world, cluster, consensus }: CheckerDeps): Checker {
  /** The intervals at both ends of which the served head was above the chain's. */
  const deferrals: { readonly fromMs: number; readonly toMs: number; readonly hasReplica: boolean }[] = []
  let lastDeferredMs: number | undefined
  const deferredMs = ({ sentMs, receivedMs, isForwarded }: Exchange): number =>
    deferrals
      .filter(({ hasReplica }) => isForwarded || !hasReplica)
      .map(({ fromMs, toMs }) => Math.max(0, Math.min(toMs, receivedMs) - Math.max(fromMs, sentMs)))
      .reduce((sum, ms) => sum + ms, 0)

  return {
    onSample() {
      const nowMs = world.scheduler.nowMs()
      const status = cluster.runningGateway()?.status()
      const isDeferred = (status?.head?.number ?? 0) > consensus.canonical().head.number
      const hasReplica = status?.replicas.some(({ routable }) => routable) === true
      if (isDeferred && lastDeferredMs !== undefined)
        deferrals.push({ fromMs: lastDeferredMs, toMs: nowMs, hasReplica })
      lastDeferredMs = isDeferred ? nowMs : undefined
    },
    onExchange(exchange) {
      const { user, sentMs, receivedMs, queries } = exchange
      // A read of `pending` also waits for the served head to reach the node's.
      if (queries.some(({ kind }) => kind === 'pending')) return
      const latencyMs = receivedMs - sentMs
      if (latencyMs > LATENCY_MS_MAX + deferredMs(exchange))
        world.violate(
          'P7',
          `${user} waited ${latencyMs.toFixed(0)} ms for a response although only one replica was stalled`,
        )
    },
  }
}
