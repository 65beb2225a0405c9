/** Tails the feed from its current end, to learn which master publishes each block and when. */
import { Fault } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { RecordLog } from '#io/record-log/record-log.ts'
import type { FeedRecord } from '#feed/records/records.ts'
import { decodeRecord } from '#feed/codec/record.ts'

const RETRY_MS = 500

export interface FeedSource {
  readonly openLog: () => Promise<RecordLog>
  readonly clock: Clock
  readonly log: Logger
  readonly onRecord: (record: FeedRecord) => void
  readonly onLost: () => void
}

export async function followFeed(source: FeedSource, signal: AbortSignal): Promise<void> {
  let hasWarned = false
  while (!signal.aborted) {
    try {
      const log = await source.openLog()
      hasWarned = false
      try {
        const { next } = await log.bounds()
        for await (const records of log.tail(next, signal))
          for (const { bytes } of records) source.onRecord(decodeRecord(bytes))
      } finally {
        await log.close()
      }
    } catch (error) {
      if (!(error instanceof Fault)) throw error
      if (!hasWarned) source.log.warn('cannot read the feed; retrying', { error: error.message })
      hasWarned = true
    }
    source.onLost()
    await source.clock.sleep(RETRY_MS, signal)
  }
}
