/** What a master reports of its node's chain, so that gateways can follow it without the feed. */
import type { BlockRef } from './block-ref.ts'

/** The number of recent blocks that a master reports. */
export const RECENT_BLOCKS = 32

/** A node's canonical chain, as its master has last seen it. */
export interface ClientChain {
  /** Identifies the node. All masters of one node report the same ID. */
  readonly clientId: string
  /** The head and its nearest ancestors, newest first. */
  readonly blocks: readonly [head: BlockRef, ...ancestors: BlockRef[]]
  readonly safe: BlockRef
  readonly finalized: BlockRef
  /** The time between blocks, or 0 if it is unknown. */
  readonly blockTimeMs: number
  /**
   * The number of the newest block that the master has proven or has read from the feed. A block from the
   * feed does not count if `blocks` has another hash at its height.
   */
  readonly provenNumber: number
  /**
   * True if the block after `provenNumber` on this chain is invalid. Gateways must then not follow the chain.
   */
  readonly isDisproved: boolean
  /** The maximum number of forwarded calls that the master runs at its node at once. */
  readonly callsMax: number
}

/** Returns whether a block is on a node's chain, or undefined if the reported blocks do not reach its height. */
export function hasBlock(
  { blocks }: Pick<ClientChain, 'blocks'>,
  { number, hash }: BlockRef,
): boolean | undefined {
  const own = blocks[blocks[0].number - number]
  return own && own.hash === hash
}
