/**
 * The newest heads that this gateway has served. A reader of changes is told of each of them, as if it had
 * read all the time. So a log that was added and removed between two reads is reported twice.
 */
import type { HeadContext } from '#chain/block/head-context.ts'
import type { ServedPlace } from '#rpc/subscriptions/machine/served-move.ts'

/** Recent served heads kept for filters. A filter that is further behind gets only the net change. */
const KEPT_MAX = 4_096

export interface ServedHeads {
  served(head: HeadContext): void
  /** Those that were served after one place and up to another, oldest first. */
  after(place: ServedPlace, until: ServedPlace): readonly ServedPlace[]
}

export function createServedHeads(): ServedHeads {
  let heads: ServedPlace[] = []
  const behind = ({ position }: ServedPlace): number =>
    heads.findLastIndex((one) => one.position <= position) + 1
  /** Another front counts its own switches, and may serve another feed. Its positions mean nothing here. */
  const firstAfter = (place: ServedPlace): number => {
    const { number, hash } = place.head
    const at = behind(place)
    const [before, next] = [heads[at - 1]?.head, heads[at]?.head]
    const fits =
      before?.hash === hash || ((before?.number ?? 0) <= number && number <= (next?.number ?? number))
    return fits ? at : heads.findLastIndex(({ head }) => head.number <= number) + 1
  }
  return {
    served({ position, head }) {
      heads.push({ position, head })
      if (heads.length > 2 * KEPT_MAX) heads = heads.slice(-KEPT_MAX) // seldom, because it copies them all
    },
    after: (place, until) => heads.slice(firstAfter(place), behind(until)),
  }
}
