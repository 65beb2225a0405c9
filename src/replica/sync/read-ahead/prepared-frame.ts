/**
 * Prepares a finalized block's frame for *catch-up*, in which a store that is far behind applies blocks in
 * batches. To *prepare* a frame is to verify it and convert it to store rows. This file also defines the
 * interface of the *readers*, the threads that do this ahead of the applier.
 */
import type { Part } from '#ethereum/chain/part.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Compressor } from '#base/io/compress.ts'
import type { LogRecord } from '#base/io/record-log/record-log.ts'
import type { CompleteFrame } from '#cluster/feed/fork-choice/effects.ts'
import { verifyFrameForStore, type FrameRequirements } from '#replica/sync/side-chain/verify-frame.ts'
import { type BlockRows, blockRows } from '#store/rows/block-rows.ts'
import { trimFrame } from '#store/rows/trim-frame.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'

export type PreparedFrame =
  { readonly kind: 'good'; readonly rows: BlockRows } | { readonly kind: 'bad'; readonly reason: string }

/** A record, with its prepared frame if the record holds a complete one that a reader has verified. */
export interface PreparedRecord extends LogRecord {
  readonly frame?: PreparedFrame
}

/** Reads a range of the feed ahead of the applier. */
export interface Reader {
  /** Returns the next batch of records, or undefined once no more will come, for any reason. */
  next(): Promise<readonly PreparedRecord[] | undefined>
  /** Stops the reader, even before the end of its range. */
  close(): Promise<void>
}

/** The feed positions from `from` up to but excluding `end`, with the checks that the replica requires. */
export interface FeedRange extends FrameRequirements {
  readonly from: number
  readonly end: number
  /**
   * The part of the chain that the store holds: the state, the blocks with their receipts and logs (`index`),
   * or `all`, which is the default.
   */
  readonly holds?: Part | undefined
  /** Limit on the bytes that all readers together may read ahead. */
  readonly aheadBytesMax: number
  /**
   * This reader's index among `of` readers. The range is dealt out to them round-robin, `runRecords` at a
   * time.
   */
  readonly share?: { readonly index: number; readonly of: number; readonly runRecords: number }
}

type PrepareOptions = Pick<FeedRange, 'verify' | 'hasPartialState' | 'holds'>

/** Starts a reader for a range. It runs until it is closed or the signal is aborted. */
export type StartReader = (range: FeedRange, signal: AbortSignal) => Promise<Reader>

/**
 * Verifies a frame against its metadata on the feed (`named`), and returns its store rows or the reason why
 * it is bad.
 */
export function prepareFrame(
  bytes: Uint8Array,
  named: CompleteFrame,
  options: PrepareOptions,
  compress: Compressor,
): PreparedFrame {
  const checked = verifyFrameForStore(bytes, named, options, compress)
  if (checked.kind === 'bad') return checked

  return { kind: 'good', rows: blockRows(trimFrame(checked.frame, options.holds ?? 'all'), compress) }
}

/** Prepares the frame of a record that holds a complete frame. Other records pass unchanged. */
export function prepareRecord(
  record: LogRecord,
  options: PrepareOptions,
  compress: Compressor,
): PreparedRecord {
  const { producer, body } = decoded(record) ?? {}
  if (producer === undefined || body?.kind !== 'framePart' || body.count !== 1) return record

  const { block, parent, frameDigest, deltaHash, level } = body
  const named = { block, parent, producer, frameDigest, deltaHash, level }
  return { ...record, frame: prepareFrame(body.bytes, named, options, compress) }
}

/** Returns undefined for an undecodable record. The applier reports it when it reaches it. */
function decoded({ bytes }: LogRecord): ReturnType<typeof decodeRecord> | undefined {
  try {
    return decodeRecord(bytes)
  } catch (error) {
    if (error instanceof Fault) return undefined
    throw error
  }
}
