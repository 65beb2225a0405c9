/** The gateway's own reads of blocks: for subscriptions, filters and sessions. */
import type { AskBody } from '#rpc/subscriptions/read-block.ts'
import type { Link } from '#link/client.ts'
import type { Clock } from '#io/clock.ts'
import type { Router } from './router.ts'

interface Terms {
  readonly clock: Clock
  readonly timeMaxMs: number
  /** See Asker. */
  readonly isShared: boolean
}

export function ownReads(router: Router, { clock, timeMaxMs, isShared }: Terms): AskBody {
  /** A removed block may be on the busiest replica alone, which the balancer would never choose. */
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
    // After all holders have answered, the round begins again.
    answeredBy.set(body, avoided?.includes(routed.from) === false ? [...avoided, routed.from] : [routed.from])
    return routed.answer
  }
}
