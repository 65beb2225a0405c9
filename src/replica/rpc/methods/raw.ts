/** debug_getRaw…: blocks, headers, receipts and transactions in their consensus encoding. */
import { encodeBlock } from '#ethereum/chain/block/block-rlp.ts'
import type { Receipt } from '#ethereum/chain/transaction/receipt.ts'
import { encodeReceipt } from '#ethereum/chain/transaction/receipt-rlp.ts'
import { fromHex, toHex } from '#base/lib/bytes.ts'
import { failed } from '#ethereum/rpc/server/errors.ts'
import {
  type BlockSelector,
  blockSelector,
  hash32,
  readParams,
  required,
} from '#ethereum/rpc/decode/params.ts'
import { decodeTransactionAnnex, withRawReceipt } from '#store/codec/annex.ts'
import { type RpcContext, findNumber, headerAt } from '#replica/rpc/view/rpc-context.ts'
import type { Handlers } from '#replica/rpc/call/handler.ts'
import { offloadLargeBlock } from './block.ts'
import { offloadManyReceipts } from './receipts.ts'
import { requireWithdrawals } from './opaque-block.ts'
import { rawTransaction } from './transaction.ts'

const SELECTOR = required<BlockSelector>(blockSelector)

export const rawMethods = {
  debug_getRawHeader: (params, context) => {
    const number = numberOf('header', context, ...readParams(params, SELECTOR))
    return number === undefined ? '0x' : toHex(headerAt(context, number).rlp)
  },
  debug_getRawBlock: (params, context) => {
    const number = numberOf('block', context, ...readParams(params, SELECTOR))
    if (number === undefined) return '0x'

    requireWithdrawals(context.storeView.annex(number))
    offloadLargeBlock(context, number)
    const block = context.storeView.block(number)
    return block === undefined ? '0x' : toHex(encodeBlock(block))
  },
  debug_getRawReceipts: (params, context) => {
    const [selector] = readParams(params, SELECTOR)
    const number = findLocal(context, selector)
    if (number !== undefined) offloadManyReceipts(context, number)
    const receipts = number === undefined ? undefined : receiptsOf(context, number)

    // As in geth: an unknown number gives null, and an unknown hash gives an empty list.
    if (receipts === undefined) return selector.kind === 'hash' ? [] : null
    return receipts.map((receipt) => {
      context.pace()
      return toHex(encodeReceipt(receipt))
    })
  },
  debug_getRawTransaction: (params, context) =>
    rawTransaction(context, ...readParams(params, required(hash32))),
} satisfies Handlers

/**
 * Reads a block's receipts. A receipt whose layout this release does not know cannot be encoded from its
 * fields, so its raw bytes come from the extra data (the *annex*) that is stored with its transaction.
 */
function receiptsOf({ storeView, pace }: RpcContext, number: number): readonly Receipt[] | undefined {
  const receipts = storeView.receipts(number, pace)
  const annexes = storeView.annex(number)?.hasUnknownParts ? storeView.rawBlock(number)?.annexes : undefined
  return annexes
    ? receipts?.map((receipt, i) => withRawReceipt(receipt, decodeTransactionAnnex(annexes[i])))
    : receipts
}

/** Resolves a block. For an unknown hash, the error prints its bytes as decimal numbers, as geth does. */
function numberOf(what: string, context: RpcContext, selector: BlockSelector): number | undefined {
  const number = findLocal(context, selector)
  if (number === undefined && selector.kind === 'hash')
    throw failed('server', `${what} #[${fromHex(selector.hash).join(' ')}] not found`)
  return number
}

/** Resolves a block, ignoring `requireCanonical` for a hash as geth does. */
function findLocal(context: RpcContext, selector: BlockSelector): number | undefined {
  return findNumber(context, selector.kind === 'hash' ? { ...selector, requireCanonical: false } : selector)
}
