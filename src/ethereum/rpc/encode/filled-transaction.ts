/** Encodes the result of `eth_fillTransaction`. */
import { type Dialect, inDialect } from '#ethereum/chain/dialect.ts'
import type { Transaction } from '#ethereum/chain/transaction/transaction.ts'
import { toHex } from '#base/lib/bytes.ts'
import { type Json, quantityText } from './encode.ts'
import { typedFields } from './transaction-bytes.ts'

/**
 * Encodes an unsigned transaction as `{ raw, tx }`, where `tx` has the JSON form of geth's
 * `types.Transaction`.
 */
export function filledTransactionJson(t: Transaction, dialect: Dialect): Json {
  // geth writes null for the fee fields that a type does not use.
  const unset = inDialect(dialect, 'noNullFees') ? undefined : null
  const typed = typedFields(t.raw)

  // Omit an empty authorization list, as Go does. Only a transaction that is not mined can have one.
  if (t.type === 4 && t.authorizationList.length === 0) delete typed['authorizationList']

  return {
    raw: toHex(t.raw),
    tx: {
      type: quantityText(t.type),
      nonce: quantityText(t.nonce),
      to: t.to === undefined ? null : toHex(t.to),
      gas: quantityText(t.gasLimit),
      gasPrice: t.type < 2 ? quantityText((t as { gasPrice: bigint }).gasPrice) : unset,
      maxPriorityFeePerGas: unset,
      maxFeePerGas: unset,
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
