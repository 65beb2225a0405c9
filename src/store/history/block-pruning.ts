/**
 * Prunes blocks, oldest first, with their receipts, logs and index entries. A block is deleted in the transaction that
 * moves the store's oldest block past it, so a reader sees all of it or nothing.
 */
import type { Compressor } from '#base/io/compress.ts'
import type { WriteTx } from '#base/io/storage/key-value.ts'
import { assert } from '#base/lib/assert.ts'
import { fromHex } from '#base/lib/bytes.ts'
import { HASHES_BELOW_MIN } from '#store/base-state/join-point.ts'
import { getU32, u32 } from '#store/codec/bytes.ts'
import { prunePostings } from '#store/log-index/log-postings.ts'
import { type Status, upgradeSchema } from '#store/meta.ts'
import { putParts, removeParts } from '#store/parts.ts'
import { trimRetained } from '#store/retained-blocks.ts'
import { readHeader, removeBlock } from '#store/rows/chain-rows.ts'
import { readStoredReceipts } from '#store/stored-block.ts'

/** The number of rows that a block without transactions is assumed to have. */
const BLOCK_ROWS = 8

export interface BlockPruningContext {
  readonly compress: Compressor
  /** True if the store began at a start block, without that block's state. */
  readonly hasPartialState: boolean
  /**
   * Returns the newest block at which state sync has read a part of its copy of the state, if there is a
   * copy. That block's hash must be kept, because it shows that the copy belongs to this chain.
   */
  readonly syncedAt: () => number | undefined
}

/** Deletes about `rowsMax` rows of the blocks below `number`. */
export function pruneBlocks(
  tx: WriteTx,
  status: Status,
  { number, rowsMax }: { readonly number: number; readonly rowsMax: number },
  { compress, hasPartialState, syncedAt }: BlockPruningContext,
): void {
  assert(number <= status.historyFrom, 'a block within the state history window must not be pruned')

  let below = 0
  for (let rows = 0; rows < rowsMax;) {
    const oldest = nextBlock(tx, 'headers', 0)
    const header = oldest < number ? readHeader(tx, oldest) : undefined
    if (header === undefined) break

    // Remove the block, but keep its hash, which `pruneHashes` removes later.
    const receipts = readStoredReceipts(tx, oldest, { compress }) ?? []
    removeBlock(tx, header, receipts)
    putParts(tx, 'blockHashes', u32(oldest), fromHex(header.hash))

    below = oldest + 1
    rows += receipts.reduce((sum, { logs }) => sum + 1 + logs.length, BLOCK_ROWS) + prunePostings(tx, below)
  }
  if (below === 0) return

  // Record the new oldest block, `below`. The status stores it as a distance (`olderBlocks`) below
  // `chainFrom`, the first block that was stored in full. `indexed`, the last block in the log index, must
  // not lag behind the pruned blocks. The first pruning also raises the schema's version, because an older
  // release would report pruned blocks as absent.
  if (!status.hasPrunedBlocks) upgradeSchema(tx)
  status.hasPrunedBlocks = true
  status.olderBlocks = Math.min(status.olderBlocks, status.chainFrom - below)
  status.indexed = Math.max(status.indexed, below - 1)
  trimRetained(tx, below)

  // Prune old hashes. Keep the newest, which BLOCKHASH and fork choice read. Also keep those of the store's
  // start block and of `syncedAt`, against which the base state is validated. A store with partial state has
  // full blocks only from its start block's child on.
  const startBlock = hasPartialState ? status.chainFrom - 1 : status.chainFrom
  pruneHashes(tx, below - HASHES_BELOW_MIN, [startBlock, syncedAt()])
}

function pruneHashes(tx: WriteTx, below: number, kept: readonly (number | undefined)[]): void {
  for (let at = nextBlock(tx, 'blockHashes', 0); at < below; at = nextBlock(tx, 'blockHashes', at + 1))
    if (!kept.includes(at)) removeParts(tx, 'blockHashes', u32(at))
}

/** Returns the first block at or after `from` that has a row in the table, or Infinity if there is none. */
function nextBlock(tx: WriteTx, table: 'headers' | 'blockHashes', from: number): number {
  const key = tx.seek(table, u32(from))?.key
  return key === undefined ? Number.POSITIVE_INFINITY : getU32(key, 0)
}
