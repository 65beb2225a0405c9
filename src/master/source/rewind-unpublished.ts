/**
 * Crash recovery for the master's store: undoes blocks whose frames are not complete on the feed. A commit does
 * not wait for the block to be published, so after a crash the store may be ahead of the feed. The undone
 * blocks are executed and published again. Parents are published before children, so the search stops at the
 * first block that the feed has.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'
import type { ExecutorClient } from '#master/execute/messages.ts'
import type { ReadBack } from '#master/feed/read-back.ts'

export async function rewindUnpublished(
  head: BlockRef,
  executor: ExecutorClient,
  readBack: ReadBack,
): Promise<BlockRef> {
  let { number } = head
  for (; number > readBack.settledNumber(); number--) {
    const hash = await executor.request('hashAt', { number })
    if (hash === undefined || readBack.hasCompleteFrame(hash)) break
  }
  return number === head.number ? head : executor.request('undoTo', { number })
}
