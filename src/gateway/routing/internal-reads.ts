/**
 * Internal reads: the block queries that the gateway itself sends to replicas for subscriptions, filters and
 * sessions.
 */
import type { BodyRequester } from '#rpc/subscriptions/read-block.ts'
import type { Link } from '#link/client.ts'
import type { Clock } from '#io/clock.ts'
import type { Router } from './router.ts'

interface InternalReadOptions {
  readonly clock: Clock
  readonly timeMaxMs: number
  /** See `Caller.isShared`. */
  readonly isShared: boolean
}

export function createInternalReader(
  router: Router,
  { clock, timeMaxMs, isShared }: InternalReadOptions,
): BodyRequester {
  /**
   * The replicas that have responded to each body, which a retry avoids. A removed block may exist only on
   * the busiest replica, which the balancer would never pick.
   */
  const servedBy = new WeakMap<Uint8Array, readonly Link[]>()
  return async (body, signal, client) => {
    const avoided = servedBy.get(body)
    const routed = await router.route(body, {
      minBlock: 0,
      untilMs: clock.nowMs() + timeMaxMs,
      caller: { signal, client, isShared },
      repeatable: true,
      avoided,
    })
    if (routed.kind !== 'response') return undefined
    if (routed.from === undefined) return routed.response
    // Once all holders have responded, start over.
    servedBy.set(body, avoided?.includes(routed.from) === false ? [...avoided, routed.from] : [routed.from])
    return routed.response
  }
}
