/**
 * Converts a call to the unsigned transaction that represents it in a simulated block, following geth's
 * `TransactionArgs.ToTransaction`.
 */
import type { TransactionFields } from '#ethereum/chain/transaction/transaction-rlp.ts'
import { encodeTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'
import type { Transaction } from '#ethereum/chain/transaction/transaction.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import type { CallInput } from '#ethereum/chain/call-input.ts'
import { shortLived } from '#base/lib/bytes.ts'

export interface ResolvedFields {
  readonly nonce: bigint
  readonly gas: bigint
  readonly chainId: bigint
  /** True if the block has no base fee, so that the transaction uses a legacy gas price. */
  readonly legacyFees?: boolean | undefined
}

/**
 * Builds an encoded transaction with a zero signature from a call. A call with a gas price becomes a legacy
 * transaction, or type 1 if it has an access list. Any other gets type 2, or type 3 or 4 if it has blobs or authorizations.
 */
export function unsignedTransaction(
  call: CallInput,
  { nonce, gas, chainId, legacyFees }: ResolvedFields,
): Transaction {
  const { to, value = 0n, input: data = new Uint8Array(0), accessList = [] } = call
  const gasPrice = call.gasPrice ?? (legacyFees === true ? 0n : undefined)
  const { maxFeePerGas = 0n, maxPriorityFeePerGas = 0n, maxFeePerBlobGas = 0n } = call
  const { blobVersionedHashes, authorizationList } = call

  // Uses `Object.assign`, because a spread followed by more fields is several times slower.
  const common = { nonce, gasLimit: gas, value, data, v: 0n, r: 0n, s: 0n }
  if (to) Object.assign(common, { to })

  if (gasPrice !== undefined && call.accessList !== undefined)
    return encoded(Object.assign(common, { type: 1 as const, gasPrice, chainId, accessList }))
  if (gasPrice !== undefined) return encoded(Object.assign(common, { type: 0 as const, gasPrice }))

  const fees = Object.assign(common, { chainId, maxFeePerGas, maxPriorityFeePerGas, accessList })
  if (to && authorizationList) return encoded({ ...fees, to, type: 4, authorizationList })
  if (to && blobVersionedHashes)
    return encoded({ ...fees, to, type: 3, maxFeePerBlobGas, blobVersionedHashes })
  return encoded(Object.assign(fees, { type: 2 as const }))
}

function encoded(transaction: TransactionFields): Transaction {
  const raw = encodeTransaction(transaction, shortLived)
  return Object.assign(transaction, { raw, hash: keccak256(raw) })
}
