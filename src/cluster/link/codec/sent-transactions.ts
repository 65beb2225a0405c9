/**
 * The calls with which gateways use the masters' record of sent transactions
 * (docs/develop/consistency.md#receipt-polls). From the sender and nonce in that record, a master can prove
 * that a transaction is in none of the blocks that are too old for a replica. A poll for its receipt then
 * need not reach the node. A master serves these calls itself.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { Hex } from '#base/lib/bytes.ts'

/** A sender and a nonce. The chain can include only one transaction for each such pair. */
export interface SenderNonce {
  readonly from: Hex
  readonly nonce: number
}

/**
 * Identifies a sent transaction. Any call to a master may carry it in its `transaction` field, to have it
 * recorded.
 */
export interface SentTransaction {
  readonly hash: string
  /** Undefined for a transaction type that this release cannot decode. */
  readonly senderNonce: SenderNonce | undefined
  /**
   * Set if the gateway sends the transaction again on its own. The master then does not pass it to a node
   * that has already received it over the current connection.
   */
  readonly isRebroadcast?: true
  /**
   * Set if this master's node has accepted the transaction since the link opened. The gateway reports that
   * because the master may have evicted its own record.
   */
  readonly wasDelivered?: boolean
}

/**
 * The method that records a transaction which is sent to a private relay instead of the node. It has no
 * parameters, and returns true.
 */
export const RECORD_TRANSACTION = 'drover_recordTransaction'

/**
 * The method that takes an `AbsenceQuery`. It returns true if the absence is proven, and false if the node
 * must be queried.
 */
export const PROVE_ABSENCE = 'drover_proveAbsence'

/**
 * Asks whether a transaction is absent from all blocks below `chainFrom`, on the chain that ends in `head`. A
 * replica has already looked for the transaction in the blocks from `chainFrom` on.
 */
export interface AbsenceQuery {
  /** The transaction's hash, in lower case. */
  readonly hash: string
  readonly chainFrom: number
  readonly head: BlockRef
  /** The number of that chain's finalized block. */
  readonly finalized: number
}
