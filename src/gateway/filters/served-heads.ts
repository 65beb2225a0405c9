/**
 * History of the heads that this gateway has recently served. A filter poll replays each of them, as if the
 * caller had polled continuously. So a log that was added and removed between two polls is reported twice.
 */
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { type ServedPosition, servedPositionOf } from '#ethereum/rpc/subscriptions/machine/served-move.ts'
import { compareHeads } from '#ethereum/chain/block/decided-head.ts'

/** Recent served heads kept for filters. A filter that is further behind gets only the net change. */
const KEPT_MAX = 4_096

export interface ServedHeads {
  /** Records a newly served head. */
  served(head: HeadContext): void
  /** Returns the heads that were served after `from`, up to and including `until`, oldest first. */
  after(from: ServedPosition, until: ServedPosition): readonly ServedPosition[]
}

export function createServedHeads(): ServedHeads {
  let heads: ServedPosition[] = []

  /** Returns the index of the first head after a position. */
  const indexAfter = (position: ServedPosition): number =>
    heads.findLastIndex((head) => compareHeads(head, position) <= 0) + 1

  /**
   * Returns the index of the first head after a filter's cursor, the head at which its last poll ended.
   *
   * The cursor may come from another gateway group, and its position may then be meaningless here. That group
   * may serve another feed, and a position also includes how often its group has switched feeds.
   */
  const indexAfterCursor = (from: ServedPosition): number => {
    const { number, hash } = from.head
    const index = indexAfter(from)

    // Trust the position if the cursor's block fits between the heads around it. Otherwise search by block number.
    const before = heads[index - 1]?.head
    const next = heads[index]?.head
    const isBetween = (before?.number ?? 0) <= number && number <= (next?.number ?? number)
    if (before?.hash === hash || isBetween) return index
    return heads.findLastIndex(({ head }) => head.number <= number) + 1
  }

  return {
    served(head) {
      heads.push(servedPositionOf(head))
      if (heads.length > 2 * KEPT_MAX) heads = heads.slice(-KEPT_MAX) // trim rarely, because it copies the array
    },
    after: (from, until) => heads.slice(indexAfterCursor(from), indexAfter(until)),
  }
}
