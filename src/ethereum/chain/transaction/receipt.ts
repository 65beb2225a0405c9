/** Transaction receipts and logs (Yellow Paper §4.3.1; EIP-658 status, EIP-2718 envelope). */
import type { Address, Hash32 } from '#ethereum/chain/block/block-ref.ts'

export interface Log {
  readonly address: Address
  readonly topics: readonly Hash32[]
  readonly data: Uint8Array
}

export interface Receipt {
  /** The transaction's type. */
  readonly type: number
  /** EIP-658 status, or the intermediate state root before Byzantium. */
  readonly outcome: { readonly status: 0 | 1 } | { readonly stateRoot: Hash32 }
  /** Gas used in the block up to and including this transaction. */
  readonly cumulativeGasUsed: bigint
  readonly logs: readonly Log[]
  /** Chain-specific 64-bit integers after the logs, named by `SystemType.receiptExtra`. Never empty. */
  readonly extra?: readonly bigint[]
  /**
   * The consensus bytes of a receipt of unknown layout, which cannot be rebuilt from the other fields. If
   * this is set, the other fields contain only what could be recognised.
   */
  readonly raw?: Uint8Array
}
