/**
 * Derives from a master's status which data its node has: whether it has a block, and how much history it
 * keeps.
 */
import { type BlockWindow, windowBlocks } from '#ethereum/chain/block/window.ts'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { hasBlock } from '#ethereum/chain/block/client-chain.ts'
import type { Need } from '#ethereum/rpc/methods/need.ts'
import type { ClientStatus } from './codec/master-status.ts'

/**
 * How many blocks apart two nodes may be at times, although they follow the same chain or keep equally long
 * histories.
 */
export const SKEW: BlockWindow = { blocks: 8, minMs: 5_000 }

/** Returns the blocks of `SKEW` on a node's chain. */
export function skewBlocks(client: ClientStatus | undefined): number {
  return windowBlocks(SKEW, client?.chain?.blockTimeMs)
}

/**
 * The data that a call reads: its kind (`resource`), and the numbers of its blocks (`range`) or the block or
 * transaction hash that selects it (`named`), if those are known.
 */
export type Read = Pick<Need, 'range' | 'named' | 'resource'>

/** Returns true if a node has reached the height of `head`, and is not known to have a different block there. */
export function hasHead({ number, chain }: ClientStatus, head: BlockRef): boolean {
  const nodeNumber = chain?.blocks[0].number ?? number
  if (nodeNumber < head.number) return false
  return chain === undefined || hasBlock(chain, head) !== false
}

/**
 * Returns the oldest block for which a node can serve a read, or Infinity if it cannot serve that kind of
 * data. A node that has not been probed yet is assumed to have all blocks.
 */
export function oldestAt(client: ClientStatus | undefined, { resource, named }: Read): number {
  const profile = client?.profile
  if (profile === undefined) return 0

  const oldest = (resource === 'receipts' ? profile.oldestReceipts : profile.oldest[resource]) ?? Infinity
  // A read by transaction hash also needs the node's transaction index.
  const oldestIndexed = named?.by === 'transaction' ? (profile.oldest.tx ?? Infinity) : 0

  // Treat block 1 like block 0, because the genesis block has no transactions.
  const first = Math.max(oldest, oldestIndexed)
  return first === 1 ? 0 : first
}

/**
 * Returns the first step of a read by hash: finding the block or transaction, without the data that is read
 * next.
 */
export function lookupOf({ named }: Read): Read {
  return { named, range: undefined, resource: 'blocks' }
}

/**
 * Returns true if the node `other` is known to keep the data for a read that the node `lacking` has pruned.
 * The number of blocks that `other` keeps must be larger by more than `SKEW`. A node that has older
 * data only because it lags does not count, since it prunes that data as soon as it catches up.
 */
export function keepsMore(
  other: ClientStatus | undefined,
  lacking: ClientStatus | undefined,
  read: Read,
): boolean {
  if (other?.profile === undefined || lacking === undefined) return false

  const otherOldest = oldestAt(other, read)
  const lackingOldest = oldestAt(lacking, read)
  const hasLongerHistory = other.number - otherOldest > lacking.number - lackingOldest + skewBlocks(other)

  // If the read's blocks are unknown, assume that it needs the oldest ones that `other` has.
  const { from, to } = read.range ?? { from: otherOldest, to: otherOldest + 1 }
  return hasLongerHistory && otherOldest <= from && from < lackingOldest && to <= other.number
}
