/**
 * Compares what replicas store. They differ in their part of the chain, in their history window, and in whether they
 * keep a trie. A call is first sent to any replica, and only then to one that may have more, so the gateway never
 * parses the many calls that all of them can serve.
 */
import { covers, type NeededPart } from '#ethereum/chain/part.ts'
import type { Link } from '#cluster/link/client.ts'
import { lacksState } from '#cluster/link/partial-state.ts'
import type { ForwardReason } from '#ethereum/rpc/methods/forward-reasons.ts'
import type { Need } from '#ethereum/rpc/methods/need.ts'
import { hasTrait } from '#ethereum/rpc/methods/method-table.ts'
import { feedOf } from './links.ts'

/** Replicas with the same history window prune at slightly different times. */
const PRUNING_SKEW_BLOCKS = 8

/** A replica that has passed a call on, with what its `ForwardItem` says. */
interface Lacking {
  readonly from: Link
  readonly reason?: ForwardReason
  readonly prunedBelow?: number
}

/** Returns true if a replica of the part that a call reads may have what the replica `lacking` does not. */
export function mayHaveMore(
  link: Link,
  { from: lacking, reason, prunedBelow }: Lacking,
  { method, part, need }: { readonly method: string; readonly part: NeededPart; readonly need: Need },
): boolean {
  const other = coverageOf(link)
  const own = coverageOf(lacking, prunedBelow)
  if (link.group === lacking.group || feedOf(link.member) !== feedOf(lacking.member)) return false
  if (!covers(own.holds, part)) return true
  if (hasTrait(method, 'revertsReorgs') && reason !== 'old_block')
    return reason !== 'old_state' || other.historyFrom < own.historyFrom
  if (need.isPending || (need.blocks.length === 0 && part === 'headers')) return false
  if (hasTrait(method, 'needsTrie') && other.keepsTrie !== own.keepsTrie) return other.keepsTrie
  // A fee history ends at the block that it selects.
  const block = method === 'eth_feeHistory' ? undefined : need.blocks[0]?.number
  // Without the skew, each poll for a receipt could visit every replica whose status is a block old.
  const chainSkew = prunedBelow !== undefined && hasTrait(method, 'lookup') ? PRUNING_SKEW_BLOCKS : 0
  return reachesFurther(other, own, { part, block, chainSkew })
}

type Coverage = ReturnType<typeof coverageOf>

/** Returns true if `other` has blocks or state that `own` lacks, at `block` if that is known. */
function reachesFurther(
  other: Coverage,
  own: Coverage,
  { part, block, chainSkew }: { part: NeededPart; block: number | undefined; chainSkew: number },
): boolean {
  const reaches = (from: 'chainFrom' | 'historyFrom', skew: number): boolean =>
    block === undefined
      ? other[from] + skew < own[from]
      : other[from] < own[from] && other[from] <= block && block <= own[from]
  if (part !== 'state' && reaches('chainFrom', chainSkew)) return true
  const hasMoreKeys = other.isWhole && !own.isWhole && other.historyFrom <= (block ?? Infinity)
  return covers(part, 'state') && (reaches('historyFrom', PRUNING_SKEW_BLOCKS) || hasMoreKeys)
}

/** Returns false if a replica has older data than `own` only because it has stopped, and will prune it on resuming. */
export function storesMore(link: Link, { from: own, prunedBelow }: Lacking): boolean {
  const a = coverageOf(link)
  const b = coverageOf(own)
  const windowOf = ({ lastStatus }: Link, from: number): number =>
    (lastStatus()?.status.head?.head.number ?? 0) - from
  const isLonger = (from: 'chainFrom' | 'historyFrom'): boolean =>
    windowOf(link, a[from]) > windowOf(own, b[from]) + PRUNING_SKEW_BLOCKS
  const isOther = a.holds !== b.holds || a.keepsTrie !== b.keepsTrie || a.isWhole !== b.isWhole
  const hasOlderBlocks = prunedBelow === undefined ? a.chainFrom < b.chainFrom : isLonger('chainFrom')
  return isLonger('historyFrom') || isOther || hasOlderBlocks
}

/** Returns the oldest block whose logs one of these replicas has, or Infinity. */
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

function coverageOf(
  { member: { holds = 'all', keepsTrie = false }, lastStatus }: Link,
  prunedBelow?: number,
) {
  const reported = lastStatus()?.status
  const status = reported?.kind === 'status' ? reported : undefined
  const permilleOf = (wanted: string) => status?.syncProgress?.find(({ what }) => what === wanted)?.permille
  const triePermille = permilleOf('trie')
  return {
    holds,
    // A replica may build its trie, or lose it, long after the handshake.
    keepsTrie: triePermille === undefined ? keepsTrie : triePermille === 1_000,
    isWhole: !lacksState(status ?? {}),
    historyFrom: status?.historyFrom ?? Infinity,
    chainFrom:
      holds === 'state' ? Infinity : (prunedBelow ?? status?.backfilledFrom ?? status?.chainFrom ?? Infinity),
  }
}
