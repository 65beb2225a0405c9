/**
 * Handles a gap: blocks that this master cannot execute, because its client keeps only recent states.
 *
 * Serving peers normally publish the missing frames. If there are none, this master writes a rebase record,
 * which continues the feed at a newer block. Every master that reads a rebase reopens its executor at that
 * block. If masters must agree, a rebase is a vote, and masters without a gap add theirs.
 */
import { type BlockHash, type BlockRef, describeBlock } from '#chain/block/block-ref.ts'
import { assert } from '#lib/assert.ts'
import type { Clock } from '#io/clock.ts'
import { type Logger, logTrouble } from '#io/logger.ts'
import { orAborted } from '#lib/abort.ts'
import type { Walk } from '#master/client/walk.ts'
import type { ExecutorDoor } from '#master/execute/messages.ts'
import { masterLimits } from '#master/limits.ts'
import type { KnownChain, OpenFeed } from '#master/source/source.ts'
import type { Publisher } from './publisher.ts'

export interface GapParts extends OpenFeed {
  readonly chain: Pick<KnownChain, 'newFeed' | 'open'>
  readonly executor: ExecutorDoor
  readonly publisher: Pick<Publisher, 'say' | 'restart'>
  readonly clock: Clock
  readonly log: Logger
}

/**
 * Wraps a chain walker with gap handling. It writes a rebase only after peers have made no progress for
 * `peerWaitMs`.
 */
export function crossGaps(
  walk: Walk,
  parts: GapParts,
  peerWaitMs: number = masterLimits.gapFillTimeoutMs.value,
): Pick<Walk, 'advance'> {
  const { chain, executor, publisher, readBack, clock, log } = parts
  let { hash: openedAt } = readBack.base().base
  /** The feed's head when a gap below it was last encountered. */
  let metBelow: BlockHash | undefined
  const waiting = logTrouble(log, {
    says: 'execution client lacks the state for the next blocks; waiting for frames from another master',
    over: 'executing blocks again',
  })

  /** The peers' progress counter, and when this master encountered the gap or last saw the counter rise. */
  let quiet: { readonly progress: number; readonly sinceMs: number } | undefined
  /**
   * Returns whether a peer may still fill the gap. Such a peer does not report `serving` until it has reached
   * the head.
   */
  const mayPeerFill = (): boolean => {
    const progress = readBack.progressOfPeers()
    if (progress === undefined) return false
    if (quiet?.progress !== progress) quiet = { progress, sinceMs: clock.nowMs() }
    return clock.nowMs() - quiet.sinceMs < peerWaitMs
  }

  /** Publishes a rebase. If the record is not accepted or not read back yet, the next head retries. */
  const writeRebase = async (after: BlockRef, signal: AbortSignal): Promise<void> => {
    const { base, baseHeader, living } = await chain.newFeed(readBack.proposedBases())
    assert(living !== undefined, 'only an attached feed has gaps')
    if (base.number <= after.number || base.hash === readBack.proposedBase()) return
    log.warn('no master has the state to execute the next blocks; skipping the feed ahead to a newer block', {
      ...{ feedEnds: describeBlock(after), goesOn: describeBlock(base) },
      skippedBlocks: base.number - after.number - 1,
    })
    await orAborted(publisher.say({ kind: 'rebase', after, base, baseHeader, living }), signal)
  }

  return {
    async advance(target, signal) {
      const { base } = readBack.base()
      if (base.hash !== openedAt) {
        publisher.restart()
        walk.restart(await chain.open(parts, executor))
        openedAt = base.hash
      }
      const outcome = await walk.advance(target, signal)
      const head = readBack.heads()?.head
      assert(head !== undefined, 'a joined feed has a head')
      if (readBack.isBaseWanted()) {
        await writeRebase(head, signal)
        return 'gap'
      }
      if (outcome !== 'gap') {
        if (outcome === 'reached') quiet = undefined
        waiting.over()
        return outcome
      }
      const own = walk.head()
      // Local blocks may still be in flight to the feed.
      if (own.number > head.number) return outcome
      // Other masters' blocks are applied from the feed at the next head. A second gap means that the client
      // has left their branch.
      if (own.number < head.number && metBelow !== head.hash) {
        metBelow = head.hash
        return outcome
      }
      if (!mayPeerFill() && readBack.mayRebase()) await writeRebase(head, signal)
      else waiting.met({ feedEnds: describeBlock(head) })
      return outcome
    },
  }
}
