/** Reads from a master's status what its node can know: whether it has a block, and how much history it keeps. */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { hasBlock } from '#ethereum/chain/block/client-chain.ts'
import type { Need } from '#ethereum/rpc/methods/need.ts'
import type { ClientStatus } from './codec/master-status.ts'

/** Nodes that follow the same chain, or keep the same window, differ by this much from time to time. */
export const SKEW_BLOCKS = 8

/** What a call reads. */
export type Read = Pick<Need, 'range' | 'named' | 'resource'>

/** Returns true if a node has reached a recent block, and has no other one at that height. */
export function hasHead({ number, chain }: ClientStatus, head: BlockRef): boolean {
  return (chain?.blocks[0].number ?? number) >= head.number && (chain && hasBlock(chain, head)) !== false
}

/** Returns the oldest block for which a node can serve a read. One that has not been probed may have all. */
export function oldestAt(client: ClientStatus | undefined, { resource, named }: Read): number {
  const profile = client?.profile
  if (profile === undefined) return 0
  const oldest = (resource === 'receipts' ? profile.oldestReceipts : profile.oldest[resource]) ?? Infinity
  const index = named?.by === 'transaction' ? (profile.oldest.tx ?? Infinity) : 0
  // The genesis block has no transactions, so a node that starts at block 1 has all there is.
  const first = Math.max(oldest, index)
  return first === 1 ? 0 : first
}

/** Returns what a node must have kept to find the hash of a read, whatever it needs afterwards. */
export function lookupOf({ named }: Read): Read {
  return { named, range: undefined, resource: 'blocks' }
}

/**
 * Returns true if a node is known to keep data for a read that the node `lacking` has pruned. One that has older data
 * only because it has stopped does not count, since it prunes that as soon as it catches up.
 */
export function keepsMore(
  other: ClientStatus | undefined,
  lacking: ClientStatus | undefined,
  read: Read,
): boolean {
  if (other?.profile === undefined || lacking === undefined) return false
  const others = oldestAt(other, read)
  const own = oldestAt(lacking, read)
  const { from, to } = read.range ?? { from: others, to: others + 1 }
  const isLonger = other.number - others > lacking.number - own + SKEW_BLOCKS
  return isLonger && others <= from && from < own && to <= other.number
}
