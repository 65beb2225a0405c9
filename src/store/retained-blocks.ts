/**
 * Keeps the blocks of a store across a *reset*, in which the store discards its state and starts over at a
 * newer block. *Backfill*, which fetches older blocks from the start block downwards, then has to fetch only
 * those in between.
 *
 * The rows of these *retained* blocks stay in place, below the store's first block (`chainFrom`), where
 * readers ignore them. When backfill stores the child of the newest one, they all become part of the chain
 * again. A retained block that turns out not to be on the chain is replaced.
 */
import type { Header } from '#ethereum/chain/header/header.ts'
import { assert, assertStored } from '#base/lib/assert.ts'
import { fromUtf8, utf8 } from '#base/lib/bytes.ts'
import type { Compressor } from '#base/io/compress.ts'
import { type KeyValue, type ReadTx, reading, type Table, type WriteTx } from '#base/io/storage/key-value.ts'
import type { StoreStartBlock } from './identity.ts'
import { indexBlock, unindexBlock } from './log-index/log-postings.ts'
import { readRestart, type Status } from './meta.ts'
import { getParts, removeParts, replaceParts } from './parts.ts'
import { hashText, readBlockHash, readHeader, removeBlock } from './rows/chain-rows.ts'
import { readStoredReceipts } from './stored-block.ts'

const RETAINED_KEY = utf8('retained')
const HASH_BYTES = 32

/** The tables that hold blocks and their indexes. */
export const CHAIN_TABLES: readonly Table[] = [
  'headers', 'bodies', 'receipts', 'blockHashes', 'hashes', 'transactions', 'logs', 'postings',
] // biome-ignore format: one table

/** Consecutive retained blocks. The log index covers them up to `indexed`. */
export interface RetainedRange {
  readonly from: number
  readonly to: number
  readonly indexed: number
}

/**
 * Lists the retained ranges, newest first. There is one for each reset whose missing blocks are not
 * backfilled yet.
 */
export function readRetained(tx: Pick<ReadTx, 'get'>): RetainedRange[] {
  const row = getParts(tx, 'meta', RETAINED_KEY)
  return row === undefined ? [] : JSON.parse(fromUtf8(row))
}

/**
 * Retains the blocks of a store that is about to be reset, if backfill will get down to them.
 *
 * @param oldestWanted the oldest block that backfill will store after the reset
 */
export function retainBlocks(tx: WriteTx, status: Readonly<Status>, oldestWanted: number): void {
  // If an interrupted reset is being repeated, its first attempt has already retained the blocks.
  if (readRestart(tx) !== undefined) return

  // Include any blocks above the head. A store that catches up writes a batch of blocks in several
  // transactions, and may have been interrupted before it moved the head.
  let to = status.heads.head.number
  while (readBlockHash(tx, to + 1) !== undefined) to++
  if (to + 1 < oldestWanted) return forgetRetained(tx)

  // Remove the old start block if only its header is stored, because backfill will store it in full.
  const bodiless = status.olderBlocks === 0 ? readHeader(tx, status.chainFrom - 1) : undefined
  if (bodiless !== undefined) removeBlock(tx, bodiless, [])

  // The range begins at the oldest stored block. `olderBlocks` counts the stored blocks below `chainFrom`.
  const from = status.chainFrom - status.olderBlocks
  putRetained(tx, [{ from, to, indexed: status.indexed }, ...readRetained(tx)])
}

/**
 * Removes the retained blocks that the new start block shows to be reorged out, because BLOCKHASH reads their
 * rows. It then adds the logs of the remaining ones to the log index. Each block takes one transaction, so an
 * interrupted call is resumed by the next.
 */
export function settleRetained(kv: KeyValue, start: StoreStartBlock, compress: Compressor): void {
  const isStale = (tx: ReadTx, number: number): boolean =>
    isReorgedOut(start, number, readHeader(tx, number)?.hash)

  for (;;) {
    const [top, ...older] = reading(kv, readRetained)
    if (top === undefined) return

    if (reading(kv, (tx) => isStale(tx, top.to))) {
      kv.write((tx) => removeNewest(tx, compress))
      continue
    }

    if (top.indexed >= top.to) return
    kv.write((tx) => {
      indexBlock(tx, top.indexed + 1)
      putRetained(tx, [{ ...top, indexed: top.indexed + 1 }, ...older])
    })
  }
}

/**
 * Returns true if a block is not an ancestor of the start block: the start block lists another hash for its
 * number, or is not above it. Returns false for a block that is older than all listed hashes.
 */
export function isReorgedOut(
  { header, hashesBelow }: StoreStartBlock,
  number: number,
  hash: string | undefined,
): boolean {
  const at = hashesBelow.length - HASH_BYTES * (header.number - number)
  return at >= 0 && hash !== hashText(hashesBelow.subarray(at, at + HASH_BYTES))
}

/** Removes the retained block with this number, if there is one, before backfill stores the canonical one. */
export function replaceRetained(tx: WriteTx, number: number, compress: Compressor): void {
  if (readRetained(tx)[0]?.to === number) removeNewest(tx, compress)
}

/** Adds the newest retained range to the chain, if it ends at the parent of the store's oldest block. */
export function rejoinRetained(
  tx: WriteTx,
  status: Status,
  oldest: Pick<Header, 'number' | 'parentHash'>,
): void {
  const [top, ...older] = readRetained(tx)
  if (top?.to !== oldest.number - 1 || readHeader(tx, top.to)?.hash !== oldest.parentHash) return

  status.olderBlocks += top.to + 1 - top.from
  putRetained(tx, older)
}

/** Records that the blocks below `number` have been pruned. */
export function trimRetained(tx: WriteTx, number: number): void {
  const ranges = readRetained(tx).map((range) => ({ ...range, from: Math.max(range.from, number) }))
  putRetained(tx, ranges)
}

/** Removes the list of retained ranges, but not the rows of their blocks. */
export function forgetRetained(tx: WriteTx): void {
  removeParts(tx, 'meta', RETAINED_KEY)
}

/** Removes the newest retained block with its rows and its entries in the log index. */
function removeNewest(tx: WriteTx, compress: Compressor): void {
  const [top, ...older] = readRetained(tx)
  assert(top !== undefined, 'a block must be retained')
  const header = readHeader(tx, top.to)
  const receipts = readStoredReceipts(tx, top.to, { compress })
  assertStored(header !== undefined && receipts !== undefined, 'a retained block must be stored in full')

  if (top.to <= top.indexed) unindexBlock(tx, top.to)
  removeBlock(tx, header, receipts)
  putRetained(tx, [{ ...top, to: top.to - 1, indexed: Math.min(top.indexed, top.to - 1) }, ...older])
}

function putRetained(tx: WriteTx, ranges: readonly RetainedRange[]): void {
  const filled = ranges.filter(({ from, to }) => from <= to)
  if (filled.length === 0) forgetRetained(tx)
  else replaceParts(tx, 'meta', RETAINED_KEY, utf8(JSON.stringify(filled)))
}
