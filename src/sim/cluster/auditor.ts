/**
 * Auditor process: tails the feed from position 0 and passes every record to the feed monitor. After a lost
 * connection it starts again from position 0.
 */
import { faultCode } from '#lib/fault.ts'
import type { Network } from '#sim/net/network.ts'
import { feedDoor } from '#sim/net/feed-door.ts'
import type { Program } from '#sim/world/life.ts'
import { FEED } from './addresses.ts'
import type { FeedWatch } from './feed-watch.ts'

const RETRY_MS = 100

export function auditorProgram({
  network,
  watch,
}: {
  readonly network: Network
  readonly watch: FeedWatch
}): Program {
  return async (life) => {
    const openFeed = feedDoor(FEED, 'replica', { life, network })
    while (!life.signal.aborted) {
      try {
        const log = await openFeed()
        for await (const records of log.tail(0, life.signal)) for (const record of records) watch.seen(record)
      } catch (thrown) {
        if (faultCode(thrown) === undefined) throw thrown
        await life.clock.sleep(RETRY_MS, life.signal)
      }
    }
  }
}
