/**
 * Computes the `size` field of eth_getBlock responses, the length of the block's RLP, without encoding the
 * block.
 */
import { isOwnRlp } from '#ethereum/chain/block/block-rlp.ts'
import { isUntyped } from '#ethereum/chain/block/envelope.ts'
import type { Block, Withdrawal } from '#ethereum/chain/block/frame.ts'
import { encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { rlpOf } from '#ethereum/chain/codec/rlp-fields.ts'

/** The parts of a block that determine its size. */
export type Sized = Pick<Block, 'header' | 'ommers' | 'withdrawals' | 'extraElements'> & {
  /** Each transaction in its canonical encoding. */
  readonly transactions: readonly Uint8Array[]
}

/** Returns the RLP length of `[header, transactions, ommers, withdrawals?]` (Yellow Paper §4.3, EIP-4895). */
export function blockSize(block: Sized): number {
  let content = block.header.rlp.length
  // In the list, a typed transaction is a byte string and a legacy transaction is an RLP list (EIP-2718). The
  // string needs a prefix, unless it is only a type byte, which is its own RLP.
  content += listLength(
    block.transactions.map((raw) => (isUntyped(raw) || isOwnRlp(raw) ? raw.length : withPrefix(raw.length))),
  )
  content += listLength(block.ommers.map(({ rlp }) => rlp.length))
  if (block.withdrawals !== undefined) content += listLength(block.withdrawals.map(withdrawalLength))
  for (const element of block.extraElements ?? []) content += element.length
  return withPrefix(content)
}

function withdrawalLength({ index, validatorIndex, address, amount }: Withdrawal): number {
  return encodeRlp([rlpOf(index), rlpOf(validatorIndex), address, rlpOf(amount)]).length
}

function listLength(items: readonly number[]): number {
  return withPrefix(items.reduce((sum, length) => sum + length, 0))
}

/**
 * Returns the RLP length of an item whose content has more than one byte, including its prefix. Above 55
 * bytes, the prefix also contains the bytes of the length.
 */
function withPrefix(length: number): number {
  if (length <= 55) return 1 + length
  return 1 + Math.ceil((32 - Math.clz32(length)) / 8) + length
}
