/**
 * Stores block access lists (EIP-7928), from which traces start. A list is useful only with the state before its
 * block, so its rows follow the block's change list in `changes`, and are pruned with it:
 *
 *     prefix = block 4 ‖ 0xffff ‖ block hash 32
 *
 * The hash is there because release 0.4.0 prunes these rows, but leaves them behind when it undoes a block.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { concatBytes, fromHex } from '#base/lib/bytes.ts'
import type { Compressor } from '#base/io/compress.ts'
import type { ReadTx, WriteTx } from '#base/io/storage/key-value.ts'
import { u32 } from '#store/codec/bytes.ts'
import { appendParts, getParts, removeParts } from '#store/parts.ts'
import { pack, unpack } from '#store/rows/body-rows.ts'

export function putAccessList(tx: WriteTx, block: BlockRef, list: Uint8Array, compress: Compressor): void {
  // Remove a leftover first, which another version of zstd may have compressed into more rows.
  removeAccessList(tx, block)
  appendParts(tx, 'changes', prefixOf(block), pack(list, compress))
}

export function readAccessList(
  tx: Pick<ReadTx, 'get'>,
  block: BlockRef,
  compress: Compressor,
): Uint8Array | undefined {
  const packed = getParts(tx, 'changes', prefixOf(block))
  return packed && unpack(packed, compress)
}

export function removeAccessList(tx: WriteTx, block: BlockRef): void {
  removeParts(tx, 'changes', prefixOf(block))
}

function prefixOf({ number, hash }: BlockRef): Uint8Array {
  return concatBytes(u32(number), Uint8Array.of(0xff, 0xff), fromHex(hash))
}
