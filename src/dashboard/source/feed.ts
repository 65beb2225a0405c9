/** Tails the feed from its current end, to learn which master publishes each block and when. */
import { Fault } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { RecordLog } from '#io/record-log/record-log.ts'
import type { FeedRecord } from '#feed/records/records.ts'
import { decodeRecord } from '#feed/codec/record.ts'

const PAUSE_MS = 500

export interface FeedSource {
  readonly openLog: () => Promise<RecordLog>
  readonly clock: Clock
  readonly log: Logger
  readonly told: (record: FeedRecord) => void
  readonly lost: () => void
}

export async function followFeed(source: FeedSource, signal: AbortSignal): Promise<void> {
  let isTold = false
  while (!signal.aborted) {
    try {
      const log = await source.openLog()
      isTold = false
      try {
        const { next } = await log.bounds()
        for await (const records of log.tail(next, signal))
          for (const { bytes } of records) source.told(decodeRecord(bytes))
      } finally {
        await log.close()
      }
    } catch (thrown) {
      if (!(thrown instanceof Fault)) throw thrown
      if (!isTold) source.log.warn('cannot read the feed; retrying', { error: thrown.message })
      isTold = true
    }
    source.lost()
    await source.clock.sleep(PAUSE_MS, signal)
  }
}
