/** Reads single frames from the feed, by the position of their first record. The caller checks them. */
import { concatBytes } from '#lib/bytes.ts'
import type { LogRecord } from '#io/record-log/record-log.ts'
import type { FramePart } from '#feed/records/records.ts'
import { decodeRecord } from '#feed/codec/record.ts'
import type { FeedFrame } from '#master/execute/messages.ts'

/** Size of one read from the feed, plus at most one record. */
const READ_BYTES_MAX = 4 * 1024 * 1024

export interface FeedFrames {
  /** Undefined if no frame begins there, or the feed has dropped it.
   *  @throws what the log throws */
  at(position: number): Promise<FeedFrame | undefined>
}

/** @param read records from a position on, at least one if there is one */
export function createFeedFrames(
  read: (from: number, options: { readonly maxBytes: number }) => Promise<readonly LogRecord[]>,
): FeedFrames {
  /** The records of the last read. They are kept because frames are read in sequence. */
  let kept: readonly LogRecord[] = []
  const recordAt = async (position: number): Promise<LogRecord | undefined> => {
    const first = kept[0]?.position ?? 0
    const found = kept[position - first]
    if (found?.position === position) return found
    kept = await read(position, { maxBytes: READ_BYTES_MAX })
    return kept[0]?.position === position ? kept[0] : undefined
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
          continue // other masters' records, and its own beats, stand between parts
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
