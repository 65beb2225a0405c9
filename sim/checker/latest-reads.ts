/**
 * Availability check for nodes that drop blocks: once the cluster has served state, no read of
 * state at `latest` may fail, although its block may be gone from the nodes by the time it is forwarded. The
 * exception is a request with a minimum block, if a reorg has left the served head below it.
 * Applies only to scenarios whose one fault is the reorg.
 */
import { retryError } from '#ethereum/rpc/server/retry-reasons.ts'
import type { Exchange } from '#sim/user/exchange.ts'
import type { Checker, CheckerDeps } from './checker.ts'

const BELOW_MIN_BLOCK = retryError('below_min_block').message

export function createLatestReadsChecker({ world, cluster }: CheckerDeps): Checker {
  let servingSinceMs = Number.POSITIVE_INFINITY
  /** When each block number was last seen as the served head. */
  const servedAtMs = new Map<number, number>()
  const onSample = (): void => {
    const served = cluster.runningGateway()?.status().head
    if (served) servedAtMs.set(served.number, world.scheduler.nowMs())
  }
  const wasHeadBelow = ({ minBlock, sentMs }: Exchange): boolean =>
    [...servedAtMs].some(([number, atMs]) => number < minBlock && atMs >= sentMs)

  const onExchange = (exchange: Exchange): void => {
    const { user, sentMs, receivedMs, isInBurst, queries, outcome } = exchange
    // A burst may exceed the gateway's limits.
    if (isInBurst || outcome.kind !== 'responded') return
    for (const [i, item] of outcome.items.entries()) {
      const query = queries[i]
      if (query === undefined || !('selector' in query) || query.selector !== 'latest') continue
      if ('result' in item) {
        servingSinceMs = Math.min(servingSinceMs, receivedMs)
        continue
      }
      const isUnserved = outcome.head === undefined || item.error.message === BELOW_MIN_BLOCK
      if (sentMs >= servingSinceMs && !(isUnserved && wasHeadBelow(exchange)))
        world.violate(
          'live',
          `${user} requested ${JSON.stringify(query)}, and got ${JSON.stringify(item.error)}`,
        )
    }
  }
  return { onSample, onExchange }
}
