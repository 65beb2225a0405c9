/**
 * Random access to frames on the feed. A frame is split into *parts*, one per record, which other records may
 * separate. The reader reassembles a frame from the position of its first part, and does not verify it.
 */
import { concatBytes } from '#base/lib/bytes.ts'
import type { LogRecord } from '#base/io/record-log/record-log.ts'
import type { FramePart } from '#cluster/feed/records/records.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import type { FeedFrame } from '#master/execute/messages.ts'

/** The size limit of one read from the feed. A read may exceed it by one record. */
const READ_BYTES_MAX = 4 * 1024 * 1024

export interface FrameReader {
  /**
   * Reads the frame that starts at `position`. Resolves with undefined if none starts there or the feed has
   * dropped it.
   *
   * @throws the errors of the record log
   */
  at(position: number): Promise<FeedFrame | undefined>
}

/**
 * Creates a frame reader.
 *
 * @param read returns records from a position onwards, at least one if any exists
 */
export function createFrameReader(
  read: (from: number, options: { readonly maxBytes: number }) => Promise<readonly LogRecord[]>,
): FrameReader {
  /** The records of the last read, cached because frames are usually read in sequence. */
  let cached: readonly LogRecord[] = []

  const recordAt = async (position: number): Promise<LogRecord | undefined> => {
    const first = cached[0]?.position ?? 0
    const found = cached[position - first]
    if (found?.position === position) return found

    cached = await read(position, { maxBytes: READ_BYTES_MAX })
    return cached[0]?.position === position ? cached[0] : undefined
  }

  return {
    async at(position) {
      let producer: string | undefined
      let first: FramePart | undefined
      const parts: Uint8Array[] = []

      for (let at = position; ; at++) {
        const stored = await recordAt(at)
        if (stored === undefined) return undefined

        const record = decodeRecord(stored.bytes)
        const { body } = record
        producer ??= record.producer
        if (record.producer !== producer || body.kind !== 'framePart') {
          if (first === undefined) return undefined
          // Skip other masters' records and the heartbeats of the frame's own master, which may lie between
          // the parts.
          continue
        }

        if (body.index !== parts.length || body.frameDigest !== (first ?? body).frameDigest) return undefined
        first ??= body
        parts.push(body.bytes)
        if (parts.length < first.count) continue

        const { block, parent, frameDigest, deltaHash, level } = first
        return { block, parent, frameDigest, deltaHash, level, bytes: concatBytes(...parts) }
      }
    },
  }
}
