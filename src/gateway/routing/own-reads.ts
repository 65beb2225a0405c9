/**
 * Internal reads: the block queries that the gateway itself sends to replicas for subscriptions, filters and
 * sessions.
 */
import type { AskBody } from '#rpc/subscriptions/read-block.ts'
import type { Link } from '#link/client.ts'
import type { Clock } from '#io/clock.ts'
import type { Router } from './router.ts'

interface Terms {
  readonly clock: Clock
  readonly timeMaxMs: number
  /** See `Caller.isShared`. */
  readonly isShared: boolean
}

export function ownReads(router: Router, { clock, timeMaxMs, isShared }: Terms): AskBody {
  /**
   * The replicas that have responded to each body, which a retry avoids. A removed block may exist only on
   * the busiest replica, which the balancer would never pick.
   */
  const answeredBy = new WeakMap<Uint8Array, readonly Link[]>()
  return async (body, signal, client) => {
    const avoided = answeredBy.get(body)
    const routed = await router.ask(body, {
      minBlock: 0,
      untilMs: clock.nowMs() + timeMaxMs,
      asker: { signal, client, isShared },
      repeatable: true,
      avoided,
    })
    if (routed.kind !== 'answer') return undefined
    // Once all holders have responded, start over.
    answeredBy.set(body, avoided?.includes(routed.from) === false ? [...avoided, routed.from] : [routed.from])
    return routed.answer
  }
}
