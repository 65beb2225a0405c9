/**
 * Estimates the time that a copy still needs. Hashes are spread evenly, so the share of the key space stands for the
 * share of the work. But one contract can hold a large part of a state. So the largest contract so far counts as
 * work that does not come again, and the rest of a begun contract is estimated from the hashes of its slots.
 */
import { equalBytes } from '#kernel/bytes.ts'
import { type Range, shareBelow, splitKey } from '#state/base/entries.ts'

/** Takes each range with its milliseconds, and gives the seconds that are left; 0 where that is not known yet. */
export function createEstimate(): (range: Pick<Range, 'from' | 'to'>, ms: number) => number {
  const all = { ms: 0, share: 0 }
  let contract = { ms: 0, share: 0 }
  let largestMs = 0
  return ({ from, to }, ms) => {
    all.ms += ms
    all.share += shareBelow(to) - shareBelow(from)
    const [begin, end] = [splitKey(from), splitKey(to)]
    if (equalBytes(begin.account, end.account)) {
      contract.ms += ms
      contract.share += shareBelow(end.slot) - shareBelow(begin.slot)
      largestMs = Math.max(largestMs, contract.ms)
    } else contract = { ms: 0, share: 0 }
    if (all.share === 0) return 0
    const contractMs = contract.share === 0 ? 0 : ((1 - shareBelow(end.slot)) * contract.ms) / contract.share
    return Math.ceil((contractMs + ((1 - shareBelow(to)) * (all.ms - largestMs)) / all.share) / 1_000)
  }
}
