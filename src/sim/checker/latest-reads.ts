/**
 * Availability check for execution clients that drop blocks: once the cluster has served state, no read of
 * state at `latest` may fail, although its block may be gone from the clients by the time it is forwarded.
 * Applies only to scenarios whose one fault is the reorg.
 */
import { retryError } from '#rpc/retry-reasons.ts'
import type { Exchange } from '#sim/user/exchange.ts'
import type { World } from '#sim/world/world.ts'

/** The error of a read if the head has fallen below the user's minimum block while the read was held. */
const BELOW_MIN_BLOCK = retryError('below_min_block').message

export function createLatestReadsCheck({ violate }: World): (exchange: Exchange) => void {
  let servingSinceMs = Number.POSITIVE_INFINITY
  return ({ user, sentMs, receivedMs, minBlock, isInBurst, queries, outcome }) => {
    // A burst may exceed the gateway's limits, and a reorg may leave the head below a user's minimum block.
    if (isInBurst || outcome.kind !== 'responded' || (minBlock > 0 && outcome.head === undefined)) return
    for (const [i, item] of outcome.items.entries()) {
      const query = queries[i]
      if (query === undefined || !('selector' in query) || query.selector !== 'latest') continue
      if ('result' in item) servingSinceMs = Math.min(servingSinceMs, receivedMs)
      else if (sentMs >= servingSinceMs && !(minBlock > 0 && item.error.message === BELOW_MIN_BLOCK))
        violate('live', `${user} requested ${JSON.stringify(query)}, and got ${JSON.stringify(item.error)}`)
    }
  }
}
