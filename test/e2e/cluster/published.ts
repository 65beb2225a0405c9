/**
 * Counts the bytes that masters have published to a feed, split into useful, duplicate and incomplete frames.
 */
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'

export interface PublishedStats {
  /** Total bytes of all frame parts. */
  readonly frameBytes: number
  /** Bytes that no reader needs: duplicate frames, and parts of frames that were never completed. */
  readonly wastedBytes: number
  /** Number of complete frames. */
  readonly frames: number
  /** Hashes of the blocks with a complete frame. */
  readonly blocks: ReadonlySet<string>
  /** End of the feed at the time of the count. */
  readonly next: number
}

const READ_BYTES = 4e6

/** Opens a separate connection to a cluster's feed for the duration of the callback. */
export async function withFeed<T, Log extends RecordLog>(
  cluster: { openFeed(): Promise<Log> },
  look: (log: Log) => Promise<T>,
): Promise<T> {
  const log = await cluster.openFeed()
  try {
    return await look(log)
  } finally {
    await log.close()
  }
}

/** Counts the records from position `from` on. */
export async function publishedSince(log: RecordLog, from: number): Promise<PublishedStats> {
  const { next } = await log.bounds()
  const blocks = new Set<string>()
  let frameBytes = 0
  let usefulBytes = 0
  let frames = 0
  /** Bytes of the unfinished frame of each producer. */
  const begun = new Map<string, number>()
  for (let at = from; at < next;) {
    const records = await log.read(at, { maxBytes: READ_BYTES })
    at += records.length
    for (const { bytes } of records) {
      const { producer, body } = decodeRecord(bytes)
      if (body.kind !== 'framePart') continue
      frameBytes += body.bytes.length
      const sum = (body.index === 0 ? 0 : (begun.get(producer) ?? 0)) + body.bytes.length
      begun.set(producer, sum)
      if (body.index < body.count - 1) continue
      frames++
      if (!blocks.has(body.block.hash)) usefulBytes += sum
      blocks.add(body.block.hash)
    }
  }
  return { frameBytes, wastedBytes: frameBytes - usefulBytes, frames, blocks, next }
}

const LEADER_LOOKBACK_RECORDS = 300

/** Returns the producer of the newest frame part. */
export async function newestProducer(log: RecordLog): Promise<string | undefined> {
  const { first, next } = await log.bounds()
  let producer: string | undefined
  for (let at = Math.max(first, next - LEADER_LOOKBACK_RECORDS); at < next;) {
    const records = await log.read(at, { maxBytes: READ_BYTES })
    at += records.length
    for (const record of records.map(({ bytes }) => decodeRecord(bytes)))
      if (record.body.kind === 'framePart') producer = record.producer
  }
  return producer
}
