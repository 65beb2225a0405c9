/**
 * The calls with which gateways use the masters' record of sent transactions (docs/develop/consistency.md#receipt-polls).
 * A master answers them itself.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { Hex } from '#base/lib/bytes.ts'

/** A sender and a nonce. The chain can include only one transaction for each such pair. */
export interface SenderNonce {
  readonly from: Hex
  readonly nonce: number
}

/** Any call to a master may carry this in its `transaction` field, and the master then records it. */
export interface SentTransaction {
  readonly hash: string
  /** Undefined for a transaction type that this release cannot decode. */
  readonly senderNonce: SenderNonce | undefined
  /** Set if no caller has sent it this time. A node that has had it since it connected does not get it again. */
  readonly isRebroadcast?: true
  /** Set if this master's node has accepted it since the link opened. The master may have evicted its record of that. */
  readonly wasDelivered?: boolean
}

/** Records a transaction that a relay gets instead of the node. It has no parameters, and returns true. */
export const RECORD_TRANSACTION = 'drover_recordTransaction'

/** Takes an `AbsenceQuery`. Returns true if the absence is proven, and false if only the node can tell. */
export const PROVE_ABSENCE = 'drover_proveAbsence'

/** Asks whether a transaction is in no block below `chainFrom`, on the chain that ends in `head`. */
export interface AbsenceQuery {
  /** In lower case. */
  readonly hash: string
  readonly chainFrom: number
  readonly head: BlockRef
  /** The number of that chain's finalized block. */
  readonly finalized: number
}
