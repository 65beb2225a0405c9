/**
 * An index in memory for the logs of the newest blocks. The store indexes a block only a moment after it has become the head,
 * which is just when every poller asks for it. Without this index, each of them would scan the whole block.
 *
 * A block is indexed in *parts*, because a part is indexed without a pause. A *posting* records that a log has a *term*, which
 * is an address, or a topic with its position:
 *
 *     posting (52 bits) = hash of the term 40 ‖ offset of the log in its part 12
 */
import { assertStored } from '#base/lib/assert.ts'
import { ADDRESS, termHash } from '#store/log-index/log-term.ts'
import type { LogTerms } from '#store/log-index/log-search.ts'
import type { StoredLog, StoreView } from '#store/store-view.ts'
import type { ResultCache } from '#replica/rpc/view/result-cache.ts'
import { partitionPoint } from '#base/lib/partition-point.ts'

export const PART_LOGS = 4_096
/** A log has an address and up to four topics. */
const PART_BYTES_MAX = 5 * PART_LOGS * Float64Array.BYTES_PER_ELEMENT
/** A candidate at most this far ahead is reached by reading on, which is cheaper than a seek. */
const NEAR_LOGS = 8
const ADDRESS_BYTES = 20
const TOPIC_BYTES = 32

interface Part {
  /** Ascending. */
  readonly postings: Float64Array
  readonly isLast: boolean
  readonly heldBytes: number
}

interface Deps {
  readonly storeView: Pick<StoreView, 'hashAt' | 'logs'>
  readonly cache: ResultCache
  /** Called before each part but the first, with the index of its first log. It may throw to pause the search. */
  readonly onPart?: ((logIndex: number) => void) | undefined
}

/**
 * Visits the logs of a block that may match a filter, in order, until `visit` returns false. The filter must have a term.
 *
 * @param firstIndex the index of one of the block's logs, or 0. The logs before it may be skipped.
 */
export function visitRecentLogs(
  filter: LogTerms,
  { number, firstIndex }: { readonly number: number; readonly firstIndex: number },
  { storeView, cache, onPart }: Deps,
  visit: (log: StoredLog) => boolean,
): void {
  const hash = storeView.hashAt(number)
  const positions = [filter.addresses, ...filter.topics]
    .map((terms, i) => terms.map((term) => firstPostingOf(termHash(ADDRESS + i, term))))
    .filter((terms) => terms.length > 0)

  for (let first = firstIndex - (firstIndex % PART_LOGS); ; first += PART_LOGS) {
    if (first > firstIndex) onPart?.(first)

    const key = `log postings ${hash} ${first}`
    const part = cache.get(key, () =>
      cache.shouldIndex(key, PART_BYTES_MAX) ? indexPart(storeView, number, first) : undefined,
    )

    // Without an index, visit every log of the part.
    let shouldContinue = true
    if (part === undefined) {
      const from = Math.max(first, firstIndex)
      const hasMore = scanPart(storeView, { number, from }, (log) => (shouldContinue = visit(log)))
      if (!hasMore || !shouldContinue) return
      continue
    }

    const indexes = candidatesIn(part, positions).map((offset) => first + offset)
    if (!visitSome(storeView, { number, indexes }, visit) || part.isLast) return
  }
}

/** Visits the logs from an index to the end of its part, and returns true if it has reached a further part. */
function scanPart(
  storeView: Deps['storeView'],
  { number, from }: { readonly number: number; readonly from: number },
  visit: (log: StoredLog) => boolean,
): boolean {
  const end = from - (from % PART_LOGS) + PART_LOGS
  let hasMore = false
  const visitInPart = (log: StoredLog): boolean => {
    hasMore = log.logIndex >= end
    return !hasMore && (log.logIndex < from || visit(log))
  }

  storeView.logs(number, visitInPart, from)
  return hasMore
}

function indexPart(storeView: Deps['storeView'], number: number, first: number): Part {
  const postings: number[] = []
  const hasMore = scanPart(storeView, { number, from: first }, (log) => {
    const { bytes, addressAt, topicsAt, topicCount } = log
    const offset = log.logIndex - first
    postings.push(firstPostingOf(termHash(ADDRESS, bytes, addressAt, addressAt + ADDRESS_BYTES)) + offset)
    for (let i = 0, at = topicsAt; i < topicCount; i++, at += TOPIC_BYTES)
      postings.push(firstPostingOf(termHash(ADDRESS + 1 + i, bytes, at, at + TOPIC_BYTES)) + offset)
    return true
  })

  const sorted = new Float64Array(postings).sort()
  return { postings: sorted, isLast: !hasMore, heldBytes: sorted.byteLength }
}

/** Returns the lowest posting that a term with this 48-bit hash can have. */
function firstPostingOf(hash: number): number {
  return Math.floor(hash / 2 ** 8) * PART_LOGS
}

/** Returns the ascending offsets of the logs that have a term of the position with the fewest postings. */
function candidatesIn({ postings }: Part, positions: readonly (readonly number[])[]): number[] {
  const indexOf = (posting: number): number =>
    partitionPoint(postings.length, (i) => (postings[i] as number) < posting)

  let fewest: { readonly ranges: readonly (readonly [number, number])[]; readonly count: number } | undefined
  for (const terms of positions) {
    const ranges = terms.map((term) => [indexOf(term), indexOf(term + PART_LOGS)] as const)
    const count = ranges.reduce((sum, [from, to]) => sum + to - from, 0)
    if (fewest === undefined || count < fewest.count) fewest = { ranges, count }
  }

  // A filter may list a term many times, so read each range only once.
  const offsets = new Set<number>()
  for (const [from, to] of new Map(fewest?.ranges.filter(([from, to]) => from < to)))
    for (let i = from; i < to; i++) offsets.add((postings[i] as number) % PART_LOGS)
  return [...offsets].sort((a, b) => a - b)
}

/** Visits the logs with these ascending indexes. Returns false if `visit` has ended the search. */
function visitSome(
  storeView: Deps['storeView'],
  { number, indexes }: { readonly number: number; readonly indexes: readonly number[] },
  visit: (log: StoredLog) => boolean,
): boolean {
  let at = 0
  let shouldContinue = true
  // A view of a branch starts at the block's first log whatever the index, so another seek would only repeat that.
  let canSeek = true

  while (at < indexes.length && shouldContinue) {
    const from = indexes[at] as number
    const visitIfListed = (log: StoredLog): boolean => {
      canSeek &&= log.logIndex >= from
      if (log.logIndex < (indexes[at] as number)) return true

      shouldContinue = visit(log)
      const next = indexes[++at]
      return shouldContinue && next !== undefined && (!canSeek || next - log.logIndex <= NEAR_LOGS)
    }

    const before = at
    storeView.logs(number, visitIfListed, from)
    assertStored(at > before, 'an indexed log must be stored')
  }
  return shouldContinue
}
