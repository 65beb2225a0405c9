/** Runs the production feed host on a simulated disk and network. */
import { startFeedHost } from '#feed/server/host.ts'
import { openSegmentedLog } from '#io/record-log/segmented-log.ts'
import type { Network } from '#sim/net/network.ts'
import { FEED_SECRETS } from '#sim/net/feed-door.ts'
import { createTransport } from '#sim/net/transport.ts'
import { checksum } from '#sim/storage/checksum.ts'
import type { SimDisk } from '#sim/storage/disk.ts'
import { uncounted } from '#sim/world/meter.ts'
import type { Program } from '#sim/world/life.ts'
import { FEED } from './addresses.ts'
import type { FeedWatch } from './feed-watch.ts'

/** Small enough that a run creates several segments. */
const SEGMENT_BYTES_MAX = 16 * 1024

export interface FeedHostParts {
  readonly disk: SimDisk
  readonly network: Network
  readonly watch: FeedWatch
}

export function feedHostProgram({ disk, network, watch }: FeedHostParts): Program {
  return async (life) => {
    const log = await openSegmentedLog(
      { segmentBytesMax: SEGMENT_BYTES_MAX },
      { disk: disk.open(life), random: life.random, checksum, clock: life.clock, log: life.log },
    )
    log.onAppend(() => watch.synced(log.bounds().next))
    const host = await startFeedHost(
      { listen: FEED, ...FEED_SECRETS },
      {
        log,
        transport: createTransport(life, network),
        logger: life.log,
        meter: uncounted,
        clock: life.clock,
        random: life.random,
      },
    )
    await log.untilBroken(life.signal)
    await host.close()
    await log.close()
  }
}
