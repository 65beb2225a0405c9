/** debug_getRaw…: blocks, headers, receipts and transactions in their consensus encoding. */
import { encodeBlock } from '#chain/block/block-rlp.ts'
import { encodeReceipt } from '#chain/transaction/receipt-rlp.ts'
import { fromHex, toHex } from '#lib/bytes.ts'
import { failed, RpcFailure } from '#rpc/errors.ts'
import { type BlockPlace, blockPlace, hash32, readParams, required } from '#rpc/decode/params.ts'
import { type AnswerContext, findNumber, ForwardWanted, headerAt } from '#replica/rpc/view/answer-context.ts'
import type { Handlers } from '#replica/rpc/call/handler.ts'
import { rawTransaction } from './transaction.ts'

const PLACE = required<BlockPlace>(blockPlace)

export const rawMethods = {
  debug_getRawHeader: (params, context) => {
    const number = numberOf('header', context, ...readParams(params, PLACE))
    return number === undefined ? '0x' : toHex(headerAt(context, number).rlp)
  },
  debug_getRawBlock: (params, context) => {
    const number = numberOf('block', context, ...readParams(params, PLACE))
    const block = number === undefined ? undefined : context.snapshot.block(number)
    return block === undefined ? '0x' : toHex(encodeBlock(block))
  },
  debug_getRawReceipts: (params, context) => {
    const [place] = readParams(params, PLACE)
    const number = findHere(context, place)
    const receipts = number === undefined ? undefined : context.snapshot.receipts(number, context.pace)
    // As in geth: an unknown number gives null, and an unknown hash gives an empty list.
    if (receipts === undefined) return place.kind === 'hash' ? [] : null
    return receipts.map((receipt) => {
      context.pace()
      return toHex(encodeReceipt(receipt))
    })
  },
  debug_getRawTransaction: (params, context) =>
    rawTransaction(context, ...readParams(params, required(hash32))),
} satisfies Handlers

/** Resolves a block. For an unknown hash, the error prints its bytes as decimal numbers, as geth does. */
function numberOf(what: string, context: AnswerContext, place: BlockPlace): number | undefined {
  const number = findHere(context, place)
  if (number === undefined && place.kind === 'hash')
    throw failed('server', `${what} #[${fromHex(place.hash).join(' ')}] not found`)
  return number
}

/**
 * Resolves a block, forwarding the call to a master only if the store has partial state. As in geth,
 * `requireCanonical` is ignored for a hash.
 */
function findHere(context: AnswerContext, place: BlockPlace): number | undefined {
  try {
    return findNumber(context, place.kind === 'hash' ? { ...place, requireCanonical: false } : place)
  } catch (thrown) {
    if (context.snapshot.hasHoles) throw thrown
    if (thrown instanceof ForwardWanted && 'error' in thrown.otherwise)
      throw new RpcFailure(thrown.otherwise.error)
    throw thrown
  }
}
