/**
 * Follows the client's heads if the feed has a gap that this master cannot fill, because its client keeps
 * only the states of the newest blocks. Peers that serve bring the missing frames. Without them the feed
 * continues at a newer block: this master writes a rebase. Each master that reads one opens its executor
 * there. If masters must agree, a rebase is a vote, and masters without a gap add theirs.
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

export function crossGaps(
  walk: Walk,
  parts: GapParts,
  peerWaitMs: number = masterLimits.gapFillTimeoutMs.value,
): Pick<Walk, 'advance'> {
  const { chain, executor, publisher, readBack, clock, log } = parts
  let { hash: openedAt } = readBack.base().base
  /** The feed's head when there was last a gap below it. */
  let metBelow: BlockHash | undefined
  const waiting = logTrouble(log, {
    says: 'the next blocks can no longer be executed here: this master waits for the frames of another one',
    over: 'blocks are executed again',
  })

  /** The peers' progress when this master met the gap, or when it last rose. */
  let quiet: { readonly progress: number; readonly sinceMs: number } | undefined
  /** A peer that fills the gap does not say `serving` before it has reached the head. */
  const mayPeerFill = (): boolean => {
    const progress = readBack.progressOfPeers()
    if (progress === undefined) return false
    if (quiet?.progress !== progress) quiet = { progress, sinceMs: clock.nowMs() }
    return clock.nowMs() - quiet.sinceMs < peerWaitMs
  }

  /** If the record does not count, or is not read back yet, the next head tries again. */
  const writeRebase = async (after: BlockRef, signal: AbortSignal): Promise<void> => {
    const { base, baseHeader, living } = await chain.newFeed(readBack.proposedBases())
    assert(living !== undefined, 'only a feed with a living base has gaps')
    if (base.number <= after.number || base.hash === readBack.proposedBase()) return
    log.warn(
      'no master can execute the next blocks any more: the feed goes on at a newer block of the client',
      {
        ...{ feedEnds: describeBlock(after), goesOn: describeBlock(base) },
        skippedBlocks: base.number - after.number - 1,
      },
    )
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
      // Own blocks may be on their way to the feed.
      if (own.number > head.number) return outcome
      // Other masters' blocks are taken from the feed with the next head. A second gap means that the client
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
