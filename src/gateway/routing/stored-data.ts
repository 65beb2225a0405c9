/**
 * Compares what replicas store. They differ in how many blocks they keep, in whether they have a trie, and in
 * their *part* of the chain: the `state`, the `index` of transactions, receipts and logs, or `all`. A call is
 * first sent to any replica, and only then to one that may have more, so the gateway never parses the many
 * calls that all of them can serve.
 */
import { covers, type NeededPart } from '#ethereum/chain/part.ts'
import type { Link } from '#cluster/link/client.ts'
import { PRUNING_SKEW_BLOCKS } from '#cluster/link/history-range.ts'
import { lacksState } from '#cluster/link/partial-state.ts'
import type { ForwardReason } from '#ethereum/rpc/methods/forward-reasons.ts'
import type { Need } from '#ethereum/rpc/methods/need.ts'
import { hasTrait } from '#ethereum/rpc/methods/method-table.ts'
import { feedOf } from './links.ts'

/**
 * A replica that could not serve a call, with its reason. If it prunes blocks, `prunedBelow` is its oldest
 * block at that time, which may be newer than the one in its last status.
 */
interface Lacking {
  readonly from: Link
  readonly reason?: ForwardReason
  readonly prunedBelow?: number
}

/**
 * Returns true if the replica at `link`, which stores the part that a call reads, may have data that another
 * one lacked. That is so if it is a different replica of the same feed, and has something that the call needs
 * and the other has not: the part itself, a trie, older blocks or state, or the full state.
 */
export function mayHaveMore(
  link: Link,
  { from: lacking, reason, prunedBelow }: Lacking,
  { method, part, need }: { readonly method: string; readonly part: NeededPart; readonly need: Need },
): boolean {
  const other = coverageOf(link)
  const own = coverageOf(lacking, prunedBelow)

  // Links with the same `group` lead to the same replica, which has one link for each RPC thread.
  if (link.group === lacking.group || feedOf(link.member) !== feedOf(lacking.member)) return false
  if (!covers(own.holds, part)) return true

  // A method with `revertsReorgs` may read a branch that a reorg has removed, which any replica may have. If
  // the call has failed for old state, however, it needs a longer state history or an intact copy of the
  // same, and for an old block the usual rules below apply.
  if (hasTrait(method, 'revertsReorgs') && reason !== 'old_block') {
    const hasAsMuch = other.isWhole && other.historyFrom === own.historyFrom
    return reason !== 'old_state' || other.historyFrom < own.historyFrom || hasAsMuch
  }

  // No replica has more for a read of `pending`, or for a call that reads no stored block.
  if (need.isPending || (need.blocks.length === 0 && part === 'headers')) return false
  if (hasTrait(method, 'needsTrie') && other.keepsTrie !== own.keepsTrie) return other.keepsTrie

  // Ignore the block of a fee history, because that is the newest block that it reads, and not the oldest.
  const block = method === 'eth_feeHistory' ? undefined : need.blocks[0]?.number
  if (block !== undefined && isClaimedByBoth(other, own, { reason, part, block })) return true

  // For the lookup of a transaction, ignore a difference of a few blocks. A replica whose last status is a
  // block old seems to have one block more, so each poll for a receipt could otherwise visit every such
  // replica.
  const chainSkew = prunedBelow !== undefined && hasTrait(method, 'lookup') ? PRUNING_SKEW_BLOCKS : 0
  return reachesFurther(other, own, { part, block, chainSkew })
}

type Coverage = ReturnType<typeof coverageOf>

/**
 * Returns true if both replicas claim to have what one has lacked at a block. That one has copied it since it replied, its
 * trie's history is shorter, or a chunk is damaged.
 */
function isClaimedByBoth(
  other: Coverage,
  own: Coverage,
  { reason, part, block }: { reason: ForwardReason | undefined; part: NeededPart; block: number },
): boolean {
  if (reason === 'old_block' && part !== 'state') return Math.max(own.chainFrom, other.chainFrom) <= block

  const lackedState = reason === 'old_state' || reason === 'missing_state' || reason === 'old_block'
  return lackedState && other.isWhole && Math.max(own.historyFrom, other.historyFrom) <= block
}

/**
 * Returns true if `other` has blocks or state that `own` lacks. If the call's `block` is known, `other` must
 * have that block. Otherwise its history must only be longer, by more than `chainSkew` blocks for the block
 * history.
 */
function reachesFurther(
  other: Coverage,
  own: Coverage,
  { part, block, chainSkew }: { part: NeededPart; block: number | undefined; chainSkew: number },
): boolean {
  /** Compares the oldest blocks of the block histories (`chainFrom`) or the state histories (`historyFrom`). */
  const reaches = (from: 'chainFrom' | 'historyFrom', skew: number): boolean => {
    if (block === undefined) return other[from] + skew < own[from]
    return other[from] < own[from] && other[from] <= block && block <= own[from]
  }
  const hasOlderBlocks = part !== 'state' && reaches('chainFrom', chainSkew)
  if (hasOlderBlocks) return true
  if (!covers(part, 'state')) return false

  // The call reads state, so `other` needs older state, or the full state at that block if `own` has only some keys.
  const hasMoreKeys = other.isWhole && !own.isWhole && other.historyFrom <= (block ?? Infinity)
  return reaches('historyFrom', PRUNING_SKEW_BLOCKS) || hasMoreKeys
}

/**
 * Returns true if the replica at `link` is set up to store data that another one lacked. It compares the lengths of
 * their history windows, so a replica does not count if it has older data only because it has stopped.
 */
export function storesMore(link: Link, { from: lacking, prunedBelow }: Lacking): boolean {
  const other = coverageOf(link)
  const own = coverageOf(lacking)

  const windowOf = ({ lastStatus }: Link, from: number): number =>
    (lastStatus()?.status.head?.head.number ?? 0) - from
  const isLonger = (from: 'chainFrom' | 'historyFrom'): boolean =>
    windowOf(link, other[from]) > windowOf(lacking, own[from]) + PRUNING_SKEW_BLOCKS

  // Compare the oldest blocks directly if `lacking` prunes none, because its block history then has no
  // window.
  const isOtherKind =
    other.holds !== own.holds || other.keepsTrie !== own.keepsTrie || other.isWhole !== own.isWhole
  const hasOlderBlocks = prunedBelow === undefined ? other.chainFrom < own.chainFrom : isLonger('chainFrom')
  return isLonger('historyFrom') || isOtherKind || hasOlderBlocks
}

/**
 * Returns the oldest block whose logs one of these replicas has, or Infinity.
 *
 * @param lacking the replicas that have been asked, whose replies are more recent than their statuses
 * @param others further replicas, which may include those
 */
export function oldestLogsAmong(lacking: readonly Lacking[], others: readonly Link[]): number {
  const unasked = others.filter((link) => !lacking.some(({ from }) => from.group === link.group))
  return Math.min(
    ...lacking.map(({ from, prunedBelow }) => coverageOf(from, prunedBelow).chainFrom),
    ...unasked.map((link) => coverageOf(link).chainFrom),
  )
}

/** Returns the first block in which a replica finds transactions. */
export function firstBlockOf({ lastStatus }: Link, prunedBelow = 0): number {
  const status = lastStatus()?.status
  return status?.kind === 'status' ? Math.max(status.chainFrom, prunedBelow) : Infinity
}

/**
 * Describes what a replica stores: its part of the chain (`holds`), whether it has a trie and the full state
 * (`isWhole`), and the oldest blocks of its state history (`historyFrom`) and of its block history
 * (`chainFrom`). Infinity stands for a history that is absent or unknown.
 *
 * For the block history, `prunedBelow` from the replica's reply comes first, because it is more recent than
 * the status. Next comes `backfilledFrom`, the oldest block that the replica has downloaded from before the
 * feed began, which the status's own `chainFrom` does not include.
 */
function coverageOf(
  { member: { holds = 'all', keepsTrie = false }, lastStatus }: Link,
  prunedBelow?: number,
) {
  const reported = lastStatus()?.status
  const status = reported?.kind === 'status' ? reported : undefined

  // Prefer the trie's sync progress to the handshake, because a replica may build or lose its trie long afterwards.
  const triePermille = status?.syncProgress?.find(({ what }) => what === 'trie')?.permille
  return {
    holds,
    keepsTrie: triePermille === undefined ? keepsTrie : triePermille === 1_000,
    isWhole: !lacksState(status ?? {}),
    historyFrom: status?.historyFrom ?? Infinity,
    chainFrom:
      holds === 'state' ? Infinity : (prunedBelow ?? status?.backfilledFrom ?? status?.chainFrom ?? Infinity),
  }
}
