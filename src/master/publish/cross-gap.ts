/**
 * Handles a gap: blocks that this master cannot execute, because its node keeps only recent states.
 *
 * Serving peers normally publish the missing frames. If there are none, this master writes a rebase record,
 * which continues the feed at a newer block. Every master that reads a rebase reopens its executor at that
 * block. If masters must agree, a rebase is a vote, and masters without a gap add theirs.
 */
import { type BlockHash, type BlockRef, describeBlock } from '#chain/block/block-ref.ts'
import { assert } from '#lib/assert.ts'
import type { Clock } from '#io/clock.ts'
import { type Logger, createProblemLog } from '#io/logger.ts'
import { orAborted } from '#lib/abort.ts'
import type { Walker } from '#master/client/chain-walker.ts'
import type { ExecutorClient } from '#master/execute/messages.ts'
import { masterLimits } from '#master/limits.ts'
import type { ChainSource } from '#master/source/chain-source.ts'
import type { ReadBack } from '#master/feed/read-back.ts'
import type { Publisher } from './publisher.ts'

export interface CrossGapDeps {
  readonly readBack: ReadBack
  readonly chain: Pick<ChainSource, 'newFeed' | 'open'>
  readonly executor: ExecutorClient
  readonly publisher: Pick<Publisher, 'append' | 'restart'>
  /** Called with the number of the feed's last block before this master proposes a rebase, or follows one. */
  readonly onSkip: (after: number) => void
  readonly clock: Clock
  readonly log: Logger
}

/**
 * Wraps a chain walker with gap handling. It writes a rebase only after peers have made no progress for
 * `peerWaitMs`.
 */
export function crossGaps(
  walk: Walker,
  deps: CrossGapDeps,
  peerWaitMs: number = masterLimits.gapFillTimeoutMs.value,
): Pick<Walker, 'advance' | 'head'> {
  const { chain, executor, publisher, readBack, clock, log } = deps
  let { hash: openedAt } = readBack.base().base
  /** The feed's head when a gap below it was last encountered. */
  let gapBelow: BlockHash | undefined
  const waiting = createProblemLog(log, {
    message: 'node lacks the state for the next blocks; waiting for frames from another master',
    resolved: 'executing blocks again',
  })
  const tooEarly = createProblemLog(log, {
    message:
      "node lacks the state for the next blocks, as after a deep reorg; the feed resumes once the node's chain has grown enough for a start block above its end",
    resolved: 'the feed has resumed',
  })
  /** The heads of the node and the feed at which the start block was too low. Nothing changes until one moves. */
  let tooEarlyAt: { readonly client: BlockHash; readonly feed: BlockHash } | undefined

  /** The peers' progress counter, and when this master encountered the gap or last saw the counter rise. */
  let lastProgress: { readonly progress: number; readonly sinceMs: number } | undefined
  /**
   * Returns whether a peer may still fill the gap. Such a peer does not report `serving` until it has reached
   * the head.
   */
  const mayPeerFill = (): boolean => {
    const progress = readBack.peerProgress()
    if (progress === undefined) return false
    if (lastProgress?.progress !== progress) lastProgress = { progress, sinceMs: clock.nowMs() }
    return clock.nowMs() - lastProgress.sinceMs < peerWaitMs
  }

  /** Publishes a rebase. If the record is not accepted or not read back yet, the next head retries. */
  const writeRebase = async (after: BlockRef, target: BlockRef, signal: AbortSignal): Promise<void> => {
    const { base, baseHeader, startBlock } = await chain.newFeed(readBack.proposedBases())
    assert(startBlock !== undefined, 'only an attached feed has gaps')
    if (base.number <= after.number) {
      tooEarlyAt = { client: target.hash, feed: after.hash }
      return tooEarly.report({ feedEnd: describeBlock(after), blocksNeeded: after.number + 1 - base.number })
    }
    if (base.hash === readBack.proposedBase()) return
    log.warn('no master has the state to execute the next blocks; skipping the feed ahead to a newer block', {
      feedEnd: describeBlock(after),
      resumesAt: describeBlock(base),
      skippedBlocks: base.number - after.number - 1,
    })
    deps.onSkip(after.number)
    await orAborted(publisher.append({ kind: 'rebase', after, base, baseHeader, startBlock }), signal)
  }

  return {
    head: () => walk.head(),
    async advance(target, signal) {
      const { base, after = base } = readBack.base()
      if (base.hash !== openedAt) {
        deps.onSkip(after.number)
        publisher.restart()
        walk.restart(await chain.open(readBack, executor))
        openedAt = base.hash
      }
      const isUnchanged =
        tooEarlyAt?.client === target.hash && tooEarlyAt.feed === readBack.heads()?.head.hash
      if (isUnchanged && !readBack.isRebaseVoteNeeded()) return 'gap'
      const outcome = await walk.advance(target, signal)
      const head = readBack.heads()?.head
      assert(head !== undefined, 'a joined feed has a head')
      if (readBack.isRebaseVoteNeeded()) {
        await writeRebase(head, target, signal)
        return 'gap'
      }
      if (outcome !== 'gap') {
        if (outcome === 'reached') lastProgress = undefined
        if (outcome === 'reached') tooEarly.resolved()
        waiting.resolved()
        return outcome
      }
      const own = walk.head()
      // Local blocks may still be in flight to the feed.
      if (own.number > head.number) return outcome
      // Other masters' blocks are applied from the feed at the next head. A second gap means that the node
      // has left their branch.
      if (own.number < head.number && gapBelow !== head.hash) {
        gapBelow = head.hash
        return outcome
      }
      if (!mayPeerFill() && readBack.mayRebase()) await writeRebase(head, target, signal)
      else waiting.report({ feedEnd: describeBlock(head) })
      return outcome
    },
  }
}
