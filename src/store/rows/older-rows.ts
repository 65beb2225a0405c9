/**
 * Precomputes the store rows for *backfill*, which fetches blocks from before the feed's start. The rows
 * include those of the log index. This needs no access to the store, so another thread can do it. All fields
 * are plain data.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { type BlockFrame, refOf } from '#ethereum/chain/block/frame.ts'
import type { Compressor } from '#base/io/compress.ts'
import { concatBytes } from '#base/lib/bytes.ts'
import { indexReceipts } from '#store/log-index/log-postings.ts'
import { type BlockSink, putBlock } from './chain-rows.ts'
import { RowPacker } from './packed-rows.ts'

/** Everything that backfill writes for one block. */
export interface OlderRows {
  readonly block: BlockRef
  readonly parent: BlockHash
  readonly isWithoutRules: boolean
  /** The rows, packed as in packed-rows.ts. The array has a buffer of its own. */
  readonly packed: Uint8Array
}

/**
 * Placeholders for the fields that describe how a frame was derived and verified. They are needed only to
 * undo a block, and a block from before the feed is never undone.
 */
export const WITHOUT_DELTA = {
  senders: 'recovered',
  source: 'file',
  level: 'none',
  deltaHash: new Uint8Array(32),
} as const

/** The packers are reused for every block. `laterRows` are written after `rows`. */
const rows = new RowPacker()
const laterRows = new RowPacker()

/** Encodes a block and its receipts as the rows that `StoreWriter.prependRows` takes. */
export function olderRows(frame: BlockFrame, compress: Compressor): OlderRows {
  const { header } = frame.block

  // Clear the packers before use, because they still have the rows of an earlier frame, even of one that threw.
  for (const packer of [rows, laterRows]) packer.clear()

  // LMDB leaves pages half empty when ascending rows are inserted before existing ones. So write every second row
  // later, when it fills those pages.
  let count = 0
  const sink: BlockSink = {
    append(table, key, value) {
      const packer = count % 2 === 0 ? rows : laterRows
      count++
      packer.put(table, key, value)
    },
    put: (table, key, value) => rows.put(table, key, value),
    location: (prefix, location) => rows.location(prefix, location),
  }

  putBlock(sink, { ...frame, ...WITHOUT_DELTA }, compress)
  indexReceipts(rows, header.number, frame.receipts)

  return {
    block: refOf(header),
    parent: header.parentHash,
    isWithoutRules: frame.withoutRules === true,
    packed: concatBytes(rows.done(), laterRows.done()),
  }
}
