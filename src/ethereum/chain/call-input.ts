/**
 * The arguments and overrides of `eth_call` and related methods, as the RPC layer decodes them and `ethereum/evm/`
 * runs them. Modelled on geth's internal/ethapi.
 */
import type { Withdrawal } from '#ethereum/chain/block/frame.ts'
import type { AccessListItem, Authorization } from '#ethereum/chain/transaction/transaction.ts'
import type { Hex } from '#base/lib/bytes.ts'

/** The transaction object of `eth_call` and `eth_estimateGas`. */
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
  /** Replaces the account's entire storage. Keys and values are 32 bytes. */
  readonly state?: ReadonlyMap<Hex, Uint8Array>
  /** Replaces individual slots. Mutually exclusive with `state`. */
  readonly stateDiff?: ReadonlyMap<Hex, Uint8Array>
  readonly movePrecompileTo?: Uint8Array
}
/** Account overrides by lower-case address. */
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

/** Overrides for a block of `eth_simulateV1`, which gets its own header. */
export interface HeaderOverrides extends BlockOverrides {
  /** The parent beacon block root (EIP-4788). */
  readonly beaconRoot?: Uint8Array
  readonly withdrawals?: readonly Withdrawal[]
}

/** The calls of `eth_callMany` that share block overrides. */
export interface Bundle {
  /** The calls. A call has `data` only if the caller sent both `data` and `input`. */
  readonly calls: readonly (CallInput & { readonly data?: Uint8Array })[]
  readonly block: BlockOverrides
  /** The results of BLOCKHASH, by block number. */
  readonly blockHashes: ReadonlyMap<number, Uint8Array>
}
