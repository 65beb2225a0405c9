/**
 * Validates the records of a feed, for `drover feed verify`. A frame may be split into several records, its
 * *parts*, and the master that appends them is their *producer*.
 */
import { describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { concatBytes } from '#base/lib/bytes.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { createZstd } from '#base/io/node/compress/zstd.ts'
import type { LogRecord } from '#base/io/record-log/record-log.ts'
import { createFeedMachine } from '#cluster/feed/fork-choice/machine.ts'
import type { FeedRecord } from '#cluster/feed/records/records.ts'
import { checkFrame } from '#cluster/feed/codec/frame-check.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'

/** Creates a verifier that replays records through fork choice and checks each complete frame. */
export function createVerifier() {
  const machine = createFeedMachine()
  const compress = createZstd()
  /** The parts received so far of each producer's current frame. */
  const parts = new Map<string, Uint8Array[]>()
  let frames = 0

  const step = (position: number, record: FeedRecord): void => {
    const { body, producer } = record

    for (const effect of machine.step(position, record)) {
      if (effect.kind === 'partsDropped') {
        parts.delete(effect.producer)
      } else if (effect.kind === 'partKept' && body.kind === 'framePart') {
        const earlier = effect.index === 0 ? [] : (parts.get(producer) ?? [])
        parts.set(producer, [...earlier, body.bytes])
      } else if (effect.kind === 'alarm') {
        process.stderr.write(`record ${position}: ${JSON.stringify(effect.alarm)}\n`)
      } else if (effect.kind === 'frameComplete') {
        const bytes = concatBytes(...(parts.get(producer) ?? []))
        const result = checkFrame(bytes, effect.frame, 'strict', compress)
        if (result.kind === 'bad')
          throw new Error(`frame ${describeBlock(effect.frame.block)}: ${result.reason}`)
        frames++
      }
    }
  }

  return {
    /** Checks the next records of the feed. @throws Fault feed/damaged */
    verify(records: readonly LogRecord[]): void {
      for (const { position, bytes } of records) {
        try {
          step(position, decodeRecord(bytes))
        } catch (error) {
          throw new Fault(
            'feed/damaged',
            `record ${position} is invalid: ${messageOf(error)}`,
            { position },
            { cause: error },
          )
        }
      }
    },

    /** Returns the number of frames that have passed the check. */
    frames: () => frames,

    /** Describes the head that fork choice has reached. */
    head(): string {
      const heads = machine.heads()
      return heads === undefined ? 'none' : describeBlock(heads.head)
    },
  }
}
