/**
 * Windows of recent blocks. A count that suits Ethereum is sixty times as short on a chain with five blocks a second, so
 * a window also has a minimum in time. tools/check/block-windows.test.ts lists every count of blocks, and why it needs none.
 */

/** The block time of the fastest public chains. */
const FASTEST_BLOCK_MS = 200
/** No window grows beyond its size at this pace, however fast blocks arrive. */
const BLOCK_MS_MIN = 50

export interface BlockWindow {
  /** The size on a slow chain, and while the block time is unknown. */
  readonly blocks: number
  /** The shortest time that the window covers. */
  readonly minMs: number
}

/** The lag up to which a node or a member does not count as behind. */
export const TOLERATED_LAG: BlockWindow = { blocks: 3, minMs: 2_000 }

/**
 * Returns the number of blocks in a window.
 *
 * @param blockTimeMs 0 or undefined if it is unknown
 */
export function windowBlocks({ blocks, minMs }: BlockWindow, blockTimeMs: number | undefined): number {
  if (!blockTimeMs) return blocks
  return Math.max(blocks, Math.ceil(minMs / Math.max(blockTimeMs, BLOCK_MS_MIN)))
}

/** Returns the number of blocks that lasts for `ms` on every chain, for a window whose length does no harm on a slow one. */
export function blocksLasting(ms: number): number {
  return windowBlocks({ blocks: 0, minMs: ms }, FASTEST_BLOCK_MS)
}
