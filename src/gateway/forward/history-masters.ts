/**
 * Chooses among masters for a read of old blocks. Their nodes may have pruned different data, and each master
 * caches its own node's responses (master/forwarding/history-cache.ts). So that a repeated read finds that
 * cache, every gateway uses the same order: the nodes that have the data come first, then the nearest, and
 * then the masters' names decide.
 */
import { sameBlock } from '#ethereum/chain/block/block-ref.ts'
import type { Link } from '#cluster/link/client.ts'
import { oldestAt, type Read, skewBlocks } from '#cluster/link/client-data.ts'
import { nearestFirst } from '#cluster/net/distance.ts'
import { needOf } from '#ethereum/rpc/methods/need.ts'
import { feedOf } from '#gateway/routing/links.ts'
import { clientOf } from '#gateway/routing/members.ts'
import type { ForwardRequest } from './master-request.ts'
import { masterStatus } from './master-selector.ts'

/** A read of old blocks, with the served head of its request. */
export interface History extends Read {
  readonly head: NonNullable<ForwardRequest['head']>
}

/**
 * Describes a call that reads, or may read, an old block: a finalized one, or one before the replica's first
 * block (`chainFrom`). A call that names a hash with an unknown block number counts too. Returns undefined
 * for any other.
 */
export function historyOf(call: ForwardRequest): History | undefined {
  const { head, blockNumber, chainFrom = 0 } = call
  if (head === undefined) return undefined

  const read = needOf(call, { numberOf: () => blockNumber })
  const isOld = read.range ? read.range.from <= Math.max(head.finalized.number, chainFrom - 1) : read.named
  return isOld ? { ...read, head } : undefined
}

/**
 * Orders masters for a read: by how much of its data their nodes have, then by whether they follow the served
 * chain, then by distance, and then by name.
 */
export function orderForHistory(masters: readonly Link[], read: History): readonly Link[] {
  const from = read.range?.from ?? 0
  const best = Math.min(...masters.map((link) => oldestAt(clientOf(link), read)))

  // Give the rank 0 to the nodes that have the read's first block or, if none has, about as much as the best
  // node. Rank the others by their oldest block. `skew` is the tolerance: two nodes may be that far
  // apart although they follow the same chain and keep equally long histories.
  const skew = Math.max(...masters.map((link) => skewBlocks(clientOf(link))))
  const sufficient = best <= from ? from : best + skew
  const historyRank = (link: Link): number => {
    const oldest = oldestAt(clientOf(link), read)
    return oldest <= sufficient ? 0 : Math.min(oldest, Number.MAX_SAFE_INTEGER)
  }

  // Rank a node lower if it lags the served head, or may disagree about the finalized block.
  const chainRank = (link: Link): number => {
    const isBehind = (clientOf(link)?.number ?? 0) + skew < read.head.head.number
    return isBehind || finalizedFor(link, read) === 0 ? 1 : 0
  }

  const byName = masters.toSorted((a, b) => (a.member.name < b.member.name ? -1 : 1))
  return nearestFirst(byName, ({ roundTrip }) => roundTrip).toSorted(
    (a, b) => historyRank(a) - historyRank(b) || chainRank(a) - chainRank(b),
  )
}

/**
 * Returns true if the node of `pruned` has pruned blocks of a read, and that of `other` has pruned about as
 * much or more.
 */
export function hasPrunedAsMuch(other: Link, pruned: Link, read: History): boolean {
  const from = read.range?.from ?? 0
  const oldest = oldestAt(clientOf(pruned), read)
  const others = oldestAt(clientOf(other), read)
  return oldest > from && others > from && others + skewBlocks(clientOf(other)) >= oldest
}

/**
 * Returns the newest block that a master may treat as finalized for a read, and so cache responses about, or
 * 0. That is the finalized block of the request's head, unless the master writes to another feed and has not
 * finalized the same block. The feeds may disagree if an operator has forced the gateways to switch between
 * them.
 */
export function finalizedFor(master: Link, { head: { feed, finalized } }: History): number {
  if (feed === undefined || feed === feedOf(master.member)) return finalized.number
  const own = masterStatus(master.lastStatus()?.status)?.head?.finalized
  return own !== undefined && sameBlock(own, finalized) ? finalized.number : 0
}
