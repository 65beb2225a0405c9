/** Runs the production feed host on a simulated disk and network. */
import { startFeedHost } from '#cluster/feed/server/host.ts'
import { openSegmentedLog } from '#base/io/record-log/segmented-log.ts'
import type { Network } from '#sim/net/network.ts'
import { FEED_SECRETS } from '#sim/net/feed-client.ts'
import { createTransport } from '#sim/net/transport.ts'
import { checksum } from '#base/lib/crc32c.ts'
import type { SimDisk } from '#sim/storage/disk.ts'
import { noopMeter } from '#sim/world/meter.ts'
import type { Program } from '#sim/world/incarnation.ts'
import { FEED } from './addresses.ts'
import type { FeedMonitor } from './feed-monitor.ts'

/** Small enough that a run creates several segments. */
const SEGMENT_BYTES_MAX = 16 * 1024

export interface FeedHostDeps {
  readonly disk: SimDisk
  readonly network: Network
  readonly monitor: FeedMonitor
}

export function feedHostProgram({ disk, network, monitor }: FeedHostDeps): Program {
  return async (incarnation) => {
    const log = await openSegmentedLog(
      { segmentBytesMax: SEGMENT_BYTES_MAX },
      {
        disk: disk.open(incarnation),
        random: incarnation.random,
        checksum,
        clock: incarnation.clock,
        log: incarnation.log,
      },
    )
    monitor.onOpened(log.bounds().next)
    const append = log.append.bind(log)
    log.append = (records) => {
      const appended = append(records)
      appended.then(
        (positions) =>
          positions.forEach((position, i) => monitor.onWritten(position, records[i] as Uint8Array)),
        () => {}, // the host reports it
      )
      return appended
    }
    log.onAppend(() => monitor.onSynced(log.bounds().next))
    const host = await startFeedHost(
      { listen: FEED, ...FEED_SECRETS },
      {
        log,
        transport: createTransport(incarnation, network),
        logger: incarnation.log,
        meter: noopMeter,
        clock: incarnation.clock,
        random: incarnation.random,
      },
    )
    await log.untilBroken(incarnation.signal)
    await host.close()
    await log.close()
  }
}
