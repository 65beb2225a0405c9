/** What the gateway reads of a raw transaction. Execution clients judge whether it is valid. */
import { decodeRlp, encodeRlp } from '#chain/codec/rlp.ts'
import { recoverSender } from '#chain/transaction/sender.ts'
import { decodeTransaction } from '#chain/transaction/transaction-rlp.ts'
import { keccak256 } from '#wasm/keccak.ts'
import { concatBytes, type Hex, toHex, tryFromHex } from '#lib/bytes.ts'
import { Fault } from '#lib/fault.ts'

const BLOB_TYPE = 3
const RLP_LIMITS = { bytesMax: 8 * 1024 * 1024, itemsMax: 16_384 }

/** A block can have only one transaction of each place. */
export interface Place {
  readonly from: Hex
  readonly nonce: number
}

/** @param params of `eth_sendRawTransaction`; undefined is returned if they hold no bytes */
export function transactionHash(params: unknown): Hex | undefined {
  return reading(params, (bytes) => toHex(keccak256(bytes)))
}

/** Undefined also for a type that this release does not know. */
export function placeOf(params: unknown): Place | undefined {
  return reading(params, (bytes) => {
    const transaction = decodeTransaction(bytes)
    const from = recoverSender(transaction)
    return from && { from: toHex(from), nonce: Number(transaction.nonce) }
  })
}

function reading<T>(params: unknown, read: (canonical: Uint8Array) => T): T | undefined {
  const raw: unknown = Array.isArray(params) ? params[0] : undefined
  const bytes = typeof raw === 'string' ? tryFromHex(raw) : undefined
  try {
    return bytes === undefined || bytes.length === 0 ? undefined : read(withoutSidecar(bytes))
  } catch (thrown) {
    if (thrown instanceof Fault) return undefined
    throw thrown
  }
}

/** A transaction with blobs travels as the first item of a list, and its hash leaves out the rest (EIP-4844). */
function withoutSidecar(bytes: Uint8Array): Uint8Array {
  const inner = bytes[0] === BLOB_TYPE ? decodeRlp(bytes.subarray(1), RLP_LIMITS)[0] : undefined
  return Array.isArray(inner) ? concatBytes(bytes.subarray(0, 1), encodeRlp(inner)) : bytes
}
