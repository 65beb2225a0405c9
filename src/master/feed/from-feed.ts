/**
 * Catches up a master that is far behind by applying frames from the feed. Other masters have verified them,
 * and applying a frame is much cheaper than executing its block. Frames are checked as in a strict replica:
 * the digest, the parent, all roots that follow from the frame, and the state root if the store has a trie.
 * Only canonical blocks are applied, and this master never publishes them again.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import { describeBlock } from '#chain/block/block-ref.ts'
import { faultCode, messageOf } from '#lib/fault.ts'
import type { Logger } from '#io/logger.ts'
import { isTransient } from './feed-link.ts'
import type { FrameReader } from './feed-frames.ts'
import type { FeedIndex } from './feed-index.ts'
import type { ExecutorClient } from '#master/execute/messages.ts'

/** Positions requested from the index at a time. */
const BATCH_BLOCKS = 256

export interface FromFeedDeps {
  readonly index: FeedIndex
  readonly frames: FrameReader
  readonly executor: ExecutorClient
  readonly log: Logger
  /** Returns the cluster's finalized block number. No history is kept below it for blocks from the feed. */
  readonly finalizedNumber: () => number
}

/**
 * Applies the canonical blocks above `own` that are on the feed, up to `upTo`, and returns the new local
 * head. If the feed connection is lost, it stops early and the remaining blocks come from the client.
 */
export async function applyFromFeed(
  own: BlockRef,
  upTo: number,
  { index, frames, executor, log, finalizedNumber }: FromFeedDeps,
  signal: AbortSignal,
): Promise<BlockRef> {
  const start = own
  try {
    for (let positions = index.above(own, BATCH_BLOCKS); positions.length > 0; ) {
      await executor.request('finalize', { number: finalizedNumber() })
      for (const position of positions) {
        signal.throwIfAborted()
        const frame = await frames.at(position)
        if (frame === undefined || frame.block.number > upTo || frame.parent !== own.hash)
          return logProgress(start, own, log)
        const { reason } = await executor.request('apply', frame)
        if (reason !== undefined) {
          const fields = { block: describeBlock(frame.block), reason }
          log.error('invalid frame on the feed; fetching the block from execution client instead', fields)
          return logProgress(start, own, log)
        }
        own = frame.block
      }
      positions = index.above(own, BATCH_BLOCKS)
    }
  } catch (error) {
    if (signal.aborted || (!isTransient(error) && faultCode(error) !== 'feed/too-old')) throw error
    log.warn('lost feed connection during catch-up; fetching blocks from execution client instead', {
      reason: messageOf(error),
    })
  }
  return logProgress(start, own, log)
}

/**
 * Rewinds a starting master to its common ancestor with the cluster's chain, if it is on another branch. This
 * works as far back as the master keeps history.
 */
export async function rewindToCanonical(
  own: BlockRef,
  { index, executor }: Pick<FromFeedDeps, 'index' | 'executor'>,
): Promise<BlockRef> {
  let { number } = own
  for (; number > index.settledTo(); number--) {
    const canonical = index.hashAt(number)
    if (canonical === undefined) return own // above the cluster's head, or nothing is known
    if (canonical === (await executor.request('hashAt', { number }))) break
  }
  return number === own.number ? own : executor.request('undoTo', { number })
}

function logProgress(from: BlockRef, to: BlockRef, log: Logger): BlockRef {
  if (to.number > from.number)
    log.info('applied blocks from the feed', { from: describeBlock(from), to: describeBlock(to) })
  return to
}
