/** The transaction that geth makes of a call for a simulated block (`TransactionArgs.ToTransaction`), without a signature. */
import type { Unencoded } from '#chain/transaction/transaction-rlp.ts'
import { encodeTransaction } from '#chain/transaction/transaction-rlp.ts'
import type { Transaction } from '#chain/transaction/transaction.ts'
import { keccak256 } from '#wasm/keccak.ts'
import type { CallInput } from '#chain/call-input.ts'
import { shortLived } from '#lib/bytes.ts'

/** The chain id that geth reads out of a legacy transaction whose v is 0: (0 − 35) / 2 in 64 bits. */
const CHAIN_OF_NO_SIGNATURE = 0x7fffffffffffffeen

export interface Filled {
  readonly nonce: bigint
  readonly gas: bigint
  readonly chainId: bigint
  /** The block has no base fee, so the transaction names a gas price. */
  readonly legacyFees?: boolean | undefined
}

/** With a gas price a legacy transaction, whatever else the call has; else of the newest type that the call needs. */
export function unsignedTransaction(
  call: CallInput,
  { nonce, gas, chainId, legacyFees }: Filled,
): Transaction {
  const { to, value = 0n, input: data = new Uint8Array(0), accessList = [] } = call
  const gasPrice = call.gasPrice ?? (legacyFees === true ? 0n : undefined)
  const { maxFeePerGas = 0n, maxPriorityFeePerGas = 0n, maxFeePerBlobGas = 0n } = call
  const { blobVersionedHashes, authorizationList } = call
  // `Object.assign` and not a spread, which costs several times as much where fields follow it.
  const common = { nonce, gasLimit: gas, value, data, v: 0n, r: 0n, s: 0n }
  if (to) Object.assign(common, { to })
  if (gasPrice !== undefined)
    return encoded(Object.assign(common, { type: 0 as const, gasPrice, chainId: CHAIN_OF_NO_SIGNATURE }))
  const fees = Object.assign(common, { chainId, maxFeePerGas, maxPriorityFeePerGas, accessList })
  if (to && authorizationList) return encoded({ ...fees, to, type: 4, authorizationList })
  if (to && blobVersionedHashes)
    return encoded({ ...fees, to, type: 3, maxFeePerBlobGas, blobVersionedHashes })
  return encoded(Object.assign(fees, { type: 2 as const }))
}

function encoded(transaction: Unencoded): Transaction {
  const raw = encodeTransaction(transaction, shortLived)
  return Object.assign(transaction, { raw, hash: keccak256(raw) })
}
