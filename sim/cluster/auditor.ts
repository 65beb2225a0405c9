/**
 * Auditor process: tails the feed from position 0 and passes every record to the feed monitor. After a lost
 * connection it starts again from position 0.
 */
import { faultCode } from '#base/lib/fault.ts'
import type { Network } from '#sim/net/network.ts'
import { createFeedConnector } from '#sim/net/feed-client.ts'
import type { Program } from '#sim/world/incarnation.ts'
import { FEED } from './addresses.ts'
import type { FeedMonitor } from './feed-monitor.ts'

const RETRY_MS = 100

export function auditorProgram({
  network,
  monitor,
}: {
  readonly network: Network
  readonly monitor: FeedMonitor
}): Program {
  return async (incarnation) => {
    const openFeed = createFeedConnector(FEED, 'replica', { incarnation, network })
    while (!incarnation.signal.aborted) {
      try {
        const log = await openFeed()
        for await (const records of log.tail(0, incarnation.signal))
          for (const record of records) monitor.onRecord(record)
      } catch (error) {
        if (faultCode(error) === undefined) throw error
        await incarnation.clock.sleep(RETRY_MS, incarnation.signal)
      }
    }
  }
}
