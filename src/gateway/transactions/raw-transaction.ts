/** Extracts the hash, sender, nonce and cost of a raw transaction. Validation is left to the nodes. */
import { GAS_PER_BLOB } from '#ethereum/chain/block/verify-block.ts'
import { decodeRlp, encodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { recoverSender } from '#ethereum/chain/transaction/sender.ts'
import { decodeTransaction } from '#ethereum/chain/transaction/transaction-rlp.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { concatBytes, type Hex, toHex, tryFromHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { SenderNonce, SentTransaction } from '#cluster/link/codec/sent-transactions.ts'

const BLOB_TYPE = 3
/** The newest type that this release decodes (EIP-7702). */
const TYPE_MAX = 4
const RLP_LIMITS = { bytesMax: 8 * 1024 * 1024, itemsMax: 16_384 }

/**
 * Returns the hash, sender and nonce of the transaction in a call's parameters. For an unknown transaction
 * type, it returns only the hash. Returns undefined if the parameters contain no signed transaction.
 */
export function identifyTransaction(params: unknown): SentTransaction | undefined {
  const payment = paymentOf(params)
  const senderNonce = payment && { from: payment.from, nonce: payment.nonce }
  const hash = senderNonce !== undefined || hasUnknownType(params) ? transactionHash(params) : undefined
  return hash && { hash, senderNonce }
}

/**
 * Computes the transaction hash from the parameters of `eth_sendRawTransaction`, or returns undefined if they
 * contain no bytes.
 */
export function transactionHash(params: unknown): Hex | undefined {
  return withRawBytes(params, (bytes) => toHex(keccak256(bytes)))
}

/**
 * Recovers the sender, the nonce and the highest cost in wei. Returns undefined if the transaction cannot be
 * decoded, as for a type that this release does not support.
 */
export function paymentOf(params: unknown): (SenderNonce & { readonly cost: bigint }) | undefined {
  return withRawBytes(params, (bytes) => {
    const transaction = decodeTransaction(bytes)
    const from = recoverSender(transaction)

    const { nonce, gasLimit, value } = transaction
    const gasPrice = 'gasPrice' in transaction ? transaction.gasPrice : transaction.maxFeePerGas
    const blobFee =
      transaction.type === BLOB_TYPE
        ? BigInt(transaction.blobVersionedHashes.length) * GAS_PER_BLOB * transaction.maxFeePerBlobGas
        : 0n

    return from && { from: toHex(from), nonce: Number(nonce), cost: value + gasLimit * gasPrice + blobFee }
  })
}

/** Returns whether the parameters contain a typed transaction (EIP-2718) that only the chain's nodes can read. */
function hasUnknownType(params: unknown): boolean {
  // A typed transaction consists of a type below 0x80 and an RLP list, whose first byte is at least 0xc0.
  const isUnknown = withRawBytes(
    params,
    ([type = 0, list = 0]) => type > TYPE_MAX && type < 0x80 && list >= 0xc0,
  )
  return isUnknown === true
}

/**
 * Calls `read` with the bytes of the transaction in a call's parameters. Returns undefined if they are absent
 * or invalid.
 */
function withRawBytes<T>(params: unknown, read: (canonical: Uint8Array) => T): T | undefined {
  const raw: unknown = Array.isArray(params) ? params[0] : undefined
  const bytes = typeof raw === 'string' ? tryFromHex(raw) : undefined
  if (bytes === undefined || bytes.length === 0) return undefined

  try {
    return read(withoutSidecar(bytes))
  } catch (error) {
    if (error instanceof Fault) return undefined
    throw error
  }
}

/**
 * Strips the sidecar from a blob transaction. Its network form is a list whose first item is the transaction,
 * and the hash covers only that item (EIP-4844).
 */
function withoutSidecar(bytes: Uint8Array): Uint8Array {
  const inner = bytes[0] === BLOB_TYPE ? decodeRlp(bytes.subarray(1), RLP_LIMITS)[0] : undefined
  return Array.isArray(inner) ? concatBytes(bytes.subarray(0, 1), encodeRlp(inner)) : bytes
}
