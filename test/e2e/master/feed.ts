/** Test helpers that read a feed: they decode its records and reassemble its frames. */
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { concatBytes, toHex } from '#base/lib/bytes.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import type { Compressor } from '#base/io/compress.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import type { FeedRecord, FramePart, RecordBody } from '#cluster/feed/records/records.ts'
import { decodeFrame } from '#cluster/feed/codec/frame.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'

export async function recordsOf(log: RecordLog): Promise<FeedRecord[]> {
  const { first, next } = await log.bounds()
  const records: FeedRecord[] = []
  for (let at = first; at < next;) {
    const read = await log.read(at, { maxBytes: 1 << 20 })
    records.push(...read.map(({ bytes }) => decodeRecord(bytes)))
    at += read.length
  }
  return records
}

export type Body<K extends RecordBody['kind']> = Extract<RecordBody, { kind: K }>

export async function bodiesOf<K extends RecordBody['kind']>(log: RecordLog, kind: K): Promise<Body<K>[]> {
  const bodies = (await recordsOf(log)).map(({ body }) => body)
  return bodies.filter((body): body is Body<K> => body.kind === kind)
}

/** Counts the complete frames of each block on the feed. */
export async function countCompleteFrames(log: RecordLog): Promise<Map<string, number>> {
  const counts = new Map<string, number>()
  for (const part of await bodiesOf(log, 'framePart')) {
    if (part.index === part.count - 1) counts.set(part.block.hash, (counts.get(part.block.hash) ?? 0) + 1)
  }
  return counts
}

/** Returns all frames, in order of completion. */
export async function framesOf(log: RecordLog, compress: Compressor): Promise<Frame[]> {
  const frames: Frame[] = []
  let parts: FramePart[] = []
  for (const part of await bodiesOf(log, 'framePart')) {
    parts = part.index === 0 ? [part] : [...parts, part]
    if (part.index < part.count - 1) continue
    const bytes = concatBytes(...parts.map((one) => one.bytes))
    if (toHex(keccak256(bytes)) !== part.frameDigest)
      throw new Error('the digest of a complete frame is wrong')
    frames.push(decodeFrame(bytes, compress))
  }
  return frames
}
