/** The answer of eth_fillTransaction: an unsigned transaction, as Go's types.Transaction writes itself. */
import type { Transaction } from '#chain/transaction/transaction.ts'
import { toHex } from '#lib/bytes.ts'
import { type Json, quantityText, typedFields } from './encode.ts'

export function filledTransactionJson(t: Transaction): Json {
  const typed = t.type === 0 ? {} : typedFields(t)
  // Unlike in a block, this list may be empty, and Go leaves it out.
  if (t.type === 4 && t.authorizationList.length === 0) delete typed['authorizationList']
  return {
    raw: toHex(t.raw),
    tx: {
      type: quantityText(t.type),
      nonce: quantityText(t.nonce),
      to: t.to === undefined ? null : toHex(t.to),
      gas: quantityText(t.gasLimit),
      gasPrice: t.type < 2 ? quantityText((t as { gasPrice: bigint }).gasPrice) : null,
      maxPriorityFeePerGas: null,
      maxFeePerGas: null,
      value: quantityText(t.value),
      input: toHex(t.data),
      ...typed,
      v: quantityText(t.v),
      r: quantityText(t.r),
      s: quantityText(t.s),
      ...(t.type === 0 ? {} : { yParity: quantityText(t.v) }),
      hash: toHex(t.hash),
    },
  }
}
