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
  served(head: HeadContext): void
  /** Returns the heads that were served after `from`, up to and including `until`, oldest first. */
  after(from: ServedPosition, until: ServedPosition): readonly ServedPosition[]
}

export function createServedHeads(): ServedHeads {
  let heads: ServedPosition[] = []
  const behind = (at: ServedPosition): number => heads.findLastIndex((one) => compareHeads(one, at) <= 0) + 1
  /**
   * Finds the first head after a cursor. The cursor may come from another gateway group, which counts its own
   * feed switches and may serve another feed, so its position may be meaningless here.
   */
  const firstAfter = (from: ServedPosition): number => {
    const { number, hash } = from.head
    const at = behind(from)
    const before = heads[at - 1]?.head
    const next = heads[at]?.head
    const fits =
      before?.hash === hash || ((before?.number ?? 0) <= number && number <= (next?.number ?? number))
    return fits ? at : heads.findLastIndex(({ head }) => head.number <= number) + 1
  }
  return {
    served(head) {
      heads.push(servedPositionOf(head))
      if (heads.length > 2 * KEPT_MAX) heads = heads.slice(-KEPT_MAX) // trim rarely, because it copies the array
    },
    after: (from, until) => heads.slice(firstAfter(from), behind(until)),
  }
}
