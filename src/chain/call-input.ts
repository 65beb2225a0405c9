/** The arguments of a call, as `rpc/decode/` reads them and `evm/` runs them (geth's internal/ethapi). */
import type { Withdrawal } from '#chain/block/frame.ts'
import type { AccessListItem, Authorization } from '#chain/transaction/transaction.ts'
import type { Hex } from '#lib/bytes.ts'

/** What eth_call and eth_estimateGas take. */
export interface CallInput {
  readonly from?: Uint8Array
  readonly to?: Uint8Array
  readonly gas?: bigint
  readonly gasPrice?: bigint
  readonly maxFeePerGas?: bigint
  readonly maxPriorityFeePerGas?: bigint
  readonly value?: bigint
  readonly nonce?: bigint
  readonly input?: Uint8Array
  readonly chainId?: bigint
  readonly accessList?: readonly AccessListItem[]
  readonly maxFeePerBlobGas?: bigint
  readonly blobVersionedHashes?: readonly Uint8Array[]
  readonly authorizationList?: readonly Authorization[]
}

export interface AccountOverride {
  readonly nonce?: bigint
  readonly balance?: bigint
  readonly code?: Uint8Array
  /** All of the account's storage, 32-byte values by 32-byte keys. */
  readonly state?: ReadonlyMap<Hex, Uint8Array>
  /** Single slots of it. Not with `state`. */
  readonly stateDiff?: ReadonlyMap<Hex, Uint8Array>
  readonly movePrecompileTo?: Uint8Array
}
/** By address, in lower case. */
export type StateOverrides = ReadonlyMap<Hex, AccountOverride>

export interface BlockOverrides {
  readonly number?: number
  readonly timestamp?: number
  readonly gasLimit?: bigint
  readonly beneficiary?: Uint8Array
  readonly prevRandao?: Uint8Array
  readonly difficulty?: bigint
  readonly baseFee?: bigint
  /** Wei per blob gas. */
  readonly blobBaseFee?: bigint
}

/** Of a simulated block, which has a header of its own. */
export interface HeaderOverrides extends BlockOverrides {
  /** Of the parent's beacon block (EIP-4788). */
  readonly beaconRoot?: Uint8Array
  readonly withdrawals?: readonly Withdrawal[]
}
