/**
 * Latency check for P7 (bounded): while a single replica is stalled, the gateway must serve its requests from
 * another replica in time. Applies only to scenarios in which no other fault takes down a replica, a link or
 * the gateway.
 *
 * While a reorg to a shorter branch is deferred, a response from an execution client may have to be held
 * (gateway/forward/hold.ts). That time does not count towards its latency.
 */
import type { Exchange } from '#sim/user/exchange.ts'
import type { Checker, CheckerDeps } from './checker.ts'

/**
 * Up to 500 ms spent waiting for a replica, plus 500 ms for a block that is announced but not yet served,
 * plus a margin for clock drift and network latency.
 */
const LATENCY_MS_MAX = 1_200

export function createResponseLatencyChecker({ world, cluster, consensus }: CheckerDeps): Checker {
  /** The periods in which every sample found the served head above the chain's. */
  const deferrals: { readonly fromMs: number; toMs: number }[] = []
  let current: (typeof deferrals)[number] | undefined
  const deferredMs = ({ sentMs, receivedMs }: Exchange): number =>
    deferrals
      .map(({ fromMs, toMs }) => Math.max(0, Math.min(toMs, receivedMs) - Math.max(fromMs, sentMs)))
      .reduce((sum, ms) => sum + ms, 0)

  return {
    onSample() {
      const nowMs = world.scheduler.nowMs()
      const served = cluster.runningGateway()?.status().head?.number ?? 0
      if (served <= consensus.canonical().head.number) current = undefined
      else if (current === undefined) deferrals.push((current = { fromMs: nowMs, toMs: nowMs }))
      else current.toMs = nowMs
    },
    onExchange(exchange) {
      const { user, sentMs, receivedMs, queries, isForwarded } = exchange
      // A read of `pending` also waits for the served head to reach the execution client's.
      if (queries.some(({ kind }) => kind === 'pending')) return
      const latencyMs = receivedMs - sentMs
      if (latencyMs > LATENCY_MS_MAX + (isForwarded ? deferredMs(exchange) : 0))
        world.violate(
          'P7',
          `${user} waited ${latencyMs.toFixed(0)} ms for a response although only one replica was stalled`,
        )
    },
  }
}
