/**
 * Support for dev nodes (anvil, hardhat). Unlike real nodes, they can change state without a block and revert
 * blocks that they reported as finalized. They keep the state of all their blocks.
 */

import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { jsonNumber, jsonObject } from '#ethereum/chain/codec/json-fields.ts'
import type { ExecutionClient } from '#master/client/client.ts'

/**
 * The number of blocks that a user's tests are assumed to revert at most (`evm_revert`). A new feed starts at
 * this depth.
 */
const REVERT_DEPTH_BLOCKS = 256

/** Returns whether the node's finalized block is so deep that the user will not revert below it. */
export function isBeyondRevertDepth(finalized: BlockRef | undefined, head: BlockRef | undefined): boolean {
  return (
    finalized !== undefined && head !== undefined && head.number - finalized.number >= REVERT_DEPTH_BLOCKS
  )
}

/**
 * Returns the number of the block at which a new feed starts. It is never below the fork point of a node that
 * forks another chain (`--fork-url`), because every request for an older block goes to the remote node.
 */
export async function devStartBlock(client: ExecutionClient, head: number): Promise<number> {
  const outcome = await client.request('hardhat_metadata', [])
  const metadata = 'error' in outcome ? {} : jsonObject(outcome.result, 'metadata')
  const fork = jsonObject(metadata['forkedNetwork'] ?? {}, 'forkedNetwork')
  return Math.max(0, head - REVERT_DEPTH_BLOCKS, jsonNumber(fork['forkBlockNumber'] ?? 0, 'forkBlockNumber'))
}
