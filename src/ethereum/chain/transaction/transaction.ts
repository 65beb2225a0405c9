/**
 * Decoded transactions: Ethereum's types 0 to 4 (EIP-2718, 2930, 1559, 4844, 7702) and the system
 * transactions of other chains.
 */
import type { Address, Hash32 } from '#ethereum/chain/block/block-ref.ts'

export interface AccessListItem {
  readonly address: Address
  readonly storageKeys: readonly Hash32[]
}

/** A signed authorization to set an account's code (EIP-7702). */
export interface Authorization {
  readonly chainId: bigint
  readonly address: Address
  readonly nonce: bigint
  readonly yParity: number
  readonly r: bigint
  readonly s: bigint
}

interface Common {
  /**
   * The bytes that the transactions root commits to: RLP (type 0) or type ‖ RLP, without the sidecar of
   * blobs.
   */
  readonly raw: Uint8Array
  /**
   * keccak-256 of `raw`. In a block without trusted rules, a transaction whose recipient, value and input
   * Drover cannot read has the hash that the node reports instead.
   */
  readonly hash: Hash32
  readonly nonce: bigint
  readonly gasLimit: bigint
  /** The recipient. It is absent if the transaction creates a contract. */
  readonly to?: Address
  readonly value: bigint
  readonly data: Uint8Array
  /** Signature. `v` as encoded: 27/28 or EIP-155 for type 0, the y parity for others. */
  readonly v: bigint
  readonly r: bigint
  readonly s: bigint
}

export interface LegacyTransaction extends Common {
  readonly type: 0
  readonly gasPrice: bigint
  /** EIP-155; absent for a signature that is not replay-protected. */
  readonly chainId?: bigint
}

export interface AccessListTransaction extends Common {
  readonly type: 1
  readonly chainId: bigint
  readonly gasPrice: bigint
  readonly accessList: readonly AccessListItem[]
}

interface DynamicFee extends Common {
  readonly chainId: bigint
  readonly maxPriorityFeePerGas: bigint
  readonly maxFeePerGas: bigint
  readonly accessList: readonly AccessListItem[]
}

export interface DynamicFeeTransaction extends DynamicFee {
  readonly type: 2
}

export interface BlobTransaction extends DynamicFee {
  readonly type: 3
  readonly to: Address
  readonly maxFeePerBlobGas: bigint
  readonly blobVersionedHashes: readonly Hash32[]
}

export interface SetCodeTransaction extends DynamicFee {
  readonly type: 4
  readonly to: Address
  readonly authorizationList: readonly Authorization[]
}

export type SignedTransaction =
  LegacyTransaction | AccessListTransaction | DynamicFeeTransaction | BlobTransaction | SetCodeTransaction

/**
 * A transaction created by another chain's protocol (`system-type.ts`). Its nonce, gas price and signature
 * are 0.
 */
export interface SystemTransaction extends Common {
  readonly type: 0x7e | 0x7f
  readonly from: Address
  readonly gasPrice: bigint
  readonly chainId?: never
}

/**
 * The `type` of every opaque transaction. Its real type cannot be used, because that may be a known number.
 * No envelope has this type (EIP-2718).
 */
export const OPAQUE_TYPE = 0xff

/**
 * A transaction of unknown type or layout. It cannot be executed. Only `raw` and `hash` have a meaning, and the other
 * fields are zero.
 */
export interface OpaqueTransaction extends Omit<SystemTransaction, 'type'> {
  readonly type: typeof OPAQUE_TYPE
}

export type Transaction = SignedTransaction | SystemTransaction | OpaqueTransaction

/** Returns whether the type or layout of a transaction is unknown. */
export function isOpaque(transaction: Transaction): transaction is OpaqueTransaction {
  return transaction.type === OPAQUE_TYPE
}

/** Returns whether a transaction is a system transaction or an opaque one, and so has no signature to read. */
export function isSystem(transaction: Transaction): transaction is SystemTransaction | OpaqueTransaction {
  return transaction.type > 4
}
