/**
 * All chain-specific behaviour at one fork. Execution, sources, the store and answers use a block's rule set,
 * and never check which chain they are on. `Rules.fork` names the Ethereum fork whose EVM the block has.
 * Chain-specific transaction types are in `transaction/system-type.ts`. docs/chains.md explains how to add a
 * chain.
 */
import type { Address, Hash32 } from '#chain/block/block-ref.ts'
import type { Difference } from '#chain/block/difference.ts'
import type { Block } from '#chain/block/frame.ts'
import type { Header } from '#chain/header/header.ts'
import type { RpcFields } from '#chain/transaction/system-type.ts'
import type { Transaction } from '#chain/transaction/transaction.ts'
import type { CoreRules, Payment, SystemCall } from '#wasm/evm-values.ts'

export interface RuleSet {
  /** Fields that headers lack, though Ethereum's have them at the same fork. */
  readonly absentFields: readonly (keyof Header)[]
  /** Checks extra data and gas limit. */
  headerDifference(header: Header, parent: Header): Difference | undefined
  /** Wei per gas of the block after `parent`. Undefined where the producer of the block has a choice. */
  nextBaseFee(parent: Header): bigint | undefined
  /** `withdrawalsRoot` is the storage root of this account, not the root of a list. */
  readonly withdrawalsAccount?: Address

  /** `work` has rewards and ommers until the Merge. `authority` has neither, and keeps its difficulty. */
  readonly sealing: 'work' | 'authority'
  /** Gets the tips, and is COINBASE. */
  feeRecipient(header: Header): Address
  /** Opcode 0x44 where the EVM is from after the Merge. */
  randomness(header: Header): Hash32
  /** The differences inside a transaction. */
  readonly core?: CoreRules
  /** The types that a block may contain, as far as the fork has them. */
  readonly transactionTypes: readonly number[]
  /** Called once for a block. The result is called before each of its transactions, in order. */
  terms?(header: Header, state: BlockState): (transaction: Transaction) => Terms
  /** What a block does first. */
  before?(header: Header): readonly Step[]
  /** What a block does after its transactions, or why it cannot be executed. */
  after?(block: Block): readonly Step[] | { readonly reason: string }
  /** The client shows transactions that no block contains, so older blocks cannot be copied from it. */
  readonly hasUnprovenTransactions?: boolean
  /** From Prague on (EIP-7685): `empty` has a hash of no requests, `absent` has no hash. */
  readonly requests: 'collected' | 'empty' | 'absent'

  /** Further fields of a block's receipts in JSON-RPC. Both arguments are canonical bytes of transactions. */
  receiptFields?(first: Uint8Array): (transaction: Uint8Array) => RpcFields | undefined
  /** How the chain's client suggests a tip, and the least that it suggests, in wei per gas. */
  readonly tips: { readonly by: 'percentile' | 'capacity'; readonly min: bigint }
  /** Methods that only the chain's execution client answers exactly. */
  readonly forwarded: readonly ('eth_config' | 'eth_simulateV1')[]
}

/** The state between two transactions. A missing key reads as 0, and the transaction does not run. */
export interface BlockState {
  nonce(address: Address): bigint
  slot(address: Address, slot: bigint): bigint
}

/** How one transaction runs. */
export interface Terms {
  readonly payment?: Payment
  /** The sender's, for a transaction that has none. */
  readonly nonce?: bigint
  /** Counts in place of the gas that the run used. */
  readonly gasUsed?: bigint
  /** See `Receipt.extra`. */
  readonly receiptExtra?: readonly bigint[]
  /** The transaction stands for these calls. It succeeds, uses no gas, and has the logs of all. */
  readonly calls?: readonly SystemCall[]
}

/** A change of state outside any transaction. */
export type Step =
  | { readonly kind: 'calls'; readonly calls: readonly SystemCall[] }
  /** `balance` is given only to an account that has none. */
  | { readonly kind: 'code'; readonly address: Address; readonly code: Uint8Array; readonly balance: bigint }
