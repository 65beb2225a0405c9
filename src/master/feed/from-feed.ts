/**
 * Takes blocks from the feed if the master is far behind. Other masters have proven them, and applying a frame is much cheaper than executing
 * its block. Frames are checked as in a strict replica: digest, parent, all roots that follow from the frame, and with a trie the state root.
 * Only blocks of the cluster's canonical chain are taken, and this master never publishes them.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import { describeBlock } from '#chain/block/block-ref.ts'
import { faultCode, messageOf } from '#lib/fault.ts'
import type { Logger } from '#io/logger.ts'
import { isTransient } from './feed-link.ts'
import type { FeedFrames } from './feed-frames.ts'
import type { FeedIndex } from './feed-index.ts'
import type { ExecutorDoor } from '#master/execute/messages.ts'

/** Positions asked of the index at once. */
const STRETCH_BLOCKS = 256

export interface FromFeedParts {
  readonly index: FeedIndex
  readonly frames: FeedFrames
  readonly executor: ExecutorDoor
  readonly log: Logger
  /** The cluster's finalized block. Blocks from the feed keep no history below it. */
  readonly finalizedNumber: () => number
}

/**
 * Applies the canonical blocks above `own` as far as their frames are there, up to number `upTo`; gives the
 * new local head. If the feed is lost on the way it stops: the client has the rest.
 */
export async function takeFromFeed(
  own: BlockRef,
  upTo: number,
  { index, frames, executor, log, finalizedNumber }: FromFeedParts,
  signal: AbortSignal,
): Promise<BlockRef> {
  const start = own
  try {
    for (let positions = index.above(own, STRETCH_BLOCKS); positions.length > 0; ) {
      await executor.ask('finalize', { number: finalizedNumber() })
      for (const position of positions) {
        signal.throwIfAborted()
        const frame = await frames.at(position)
        if (frame === undefined || frame.block.number > upTo || frame.parent !== own.hash)
          return told(start, own, log)
        const { why } = await executor.ask('apply', frame)
        if (why !== undefined) {
          const facts = { block: describeBlock(frame.block), why }
          log.error('a frame of the feed failed its checks: the client is asked instead', facts)
          return told(start, own, log)
        }
        own = frame.block
      }
      positions = index.above(own, STRETCH_BLOCKS)
    }
  } catch (thrown) {
    if (signal.aborted || (!isTransient(thrown) && faultCode(thrown) !== 'feed/too-old')) throw thrown
    log.warn('the feed was lost while blocks were taken from it: the client is asked', {
      reason: messageOf(thrown),
    })
  }
  return told(start, own, log)
}

/**
 * If a starting master is on another branch than the cluster, it rewinds to the common ancestor. That is
 * possible as far back as it keeps history.
 */
export async function backToCanonical(
  own: BlockRef,
  { index, executor }: Pick<FromFeedParts, 'index' | 'executor'>,
): Promise<BlockRef> {
  let { number } = own
  for (; number > index.settledTo(); number--) {
    const canonical = index.hashAt(number)
    if (canonical === undefined) return own // above the cluster's head, or nothing is known
    if (canonical === (await executor.ask('hashAt', { number }))) break
  }
  return number === own.number ? own : executor.ask('undoTo', { number })
}

function told(from: BlockRef, to: BlockRef, log: Logger): BlockRef {
  if (to.number > from.number)
    log.info('took blocks from the feed', { from: describeBlock(from), to: describeBlock(to) })
  return to
}
