/**
 * The `RuleSet` interface: all chain-specific behaviour at one fork. Execution, block sources, the store and
 * RPC handlers consult a block's rule set and never check which chain they are on.
 *
 * `Rules.fork` names the Ethereum fork whose EVM the block uses. Chain-specific transaction types are in
 * `transaction/system-type.ts`. docs/internals/recipes.md explains how to add a chain.
 */
import type { Address, Hash32 } from '#ethereum/chain/block/block-ref.ts'
import type { Difference } from '#ethereum/chain/block/difference.ts'
import type { Block } from '#ethereum/chain/block/frame.ts'
import type { Dialect } from '#ethereum/chain/dialect.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { RpcFields } from '#ethereum/chain/transaction/system-type.ts'
import type { Transaction } from '#ethereum/chain/transaction/transaction.ts'
import type { EvmChainRules, Payment, SystemCall } from '#ethereum/revm/evm-values.ts'

export interface RuleSet {
  /** Header fields that Ethereum has at the same fork but this chain omits. */
  readonly absentFields: readonly (keyof Header)[]
  /** Checks the extra data, on a chain where its layout shows the fork. */
  extraDataDifference?(extraData: Uint8Array): Difference | undefined
  /** Checks extra data and gas limit. */
  headerDifference(header: Header, parent: Header): Difference | undefined
  /**
   * Computes the base fee of the child of `parent` in wei per gas, or undefined if the block producer chooses
   * it.
   */
  nextBaseFee(parent: Header): bigint | undefined
  /**
   * Set on a chain where `withdrawalsRoot` is the storage root of this account, and not the root of a list.
   */
  readonly withdrawalsAccount?: Address

  /**
   * How blocks are sealed. A chain with `work` has rewards and ommers until the Merge. A chain with
   * `authority` has neither, and its blocks always have a difficulty.
   */
  readonly sealing: 'work' | 'authority'
  /** Returns the address that receives tips and that COINBASE reads. */
  feeRecipient(header: Header): Address
  /** Returns the value of opcode 0x44 (PREVRANDAO) in a post-Merge EVM. */
  randomness(header: Header): Hash32
  /** How the chain's EVM differs from Ethereum's within a transaction. */
  readonly evmRules?: EvmChainRules
  /** The transaction types that a block may contain, provided that its fork supports them. */
  readonly transactionTypes: readonly number[]
  /**
   * Returns a function that gives each transaction's options. This method is called once per block, and the
   * returned function before each transaction, in order.
   */
  transactionOptions?(header: Header, state: BlockState): (transaction: Transaction) => TransactionOptions
  /** Returns the steps that run before a block's transactions. */
  before?(header: Header): readonly ProtocolStep[]
  /**
   * Returns the steps that run after a block's transactions, or the reason why the block cannot be executed.
   */
  after?(block: Block): readonly ProtocolStep[] | { readonly reason: string }
  /**
   * True if the node lists transactions that the block's transactions root does not cover, such as Polygon's
   * state syncs before Madhugiri. A replica then cannot fetch such a block from the node for its block
   * history.
   */
  readonly hasUnprovenTransactions?: boolean
  /**
   * Execution requests from Prague on (EIP-7685). `collected`: they are gathered as on Ethereum. `empty`: the
   * header hashes an empty list. `absent`: it has no hash.
   */
  readonly requests: 'collected' | 'empty' | 'absent'

  /**
   * Returns the extra JSON-RPC fields of receipts. Both arguments are encoded transactions; `first` is the
   * block's first.
   */
  receiptFields?(first: Uint8Array, dialect: Dialect): (transaction: Uint8Array) => RpcFields | undefined
  /**
   * How the chain's node suggests a tip, and its minimum in wei per gas. `percentile` is geth's oracle, which
   * samples the tips of recent blocks. `capacity` is op-geth's, which suggests the minimum unless the last
   * block was nearly full.
   */
  readonly tips: { readonly by: 'percentile' | 'capacity'; readonly min: bigint }
  /**
   * Methods to forward, because only the chain's node can serve them exactly. `block options` are the
   * parameters of `eth_getBlockByNumber` and `eth_getBlockByHash` beyond the usual two.
   */
  readonly forwarded: readonly ('eth_config' | 'eth_simulateV1' | 'block options')[]
}

/**
 * Read access to the state between two transactions. A key that the store lacks reads as 0. That value does
 * no harm, because execution then stops before the next transaction.
 */
export interface BlockState {
  nonce(address: Address): bigint
  slot(address: Address, slot: bigint): bigint
}

/** Chain-specific options for executing one transaction. */
export interface TransactionOptions {
  readonly payment?: Payment
  /** The sender's nonce, for a transaction type that carries none. */
  readonly nonce?: bigint
  /** Replaces the gas that execution actually used. */
  readonly gasUsed?: bigint
  /**
   * The fields that the transaction's type adds to its receipt, such as a deposit's nonce. See
   * `Receipt.extra`.
   */
  readonly receiptExtra?: readonly bigint[]
  /**
   * System calls that run instead of the transaction, which succeeds, uses no gas and collects their logs.
   */
  readonly calls?: readonly SystemCall[]
}

/** A state change that the protocol makes outside any transaction. */
export type ProtocolStep =
  | { readonly kind: 'calls'; readonly calls: readonly SystemCall[] }
  /** Replaces an account's code. `balance` is credited only if the account's balance is zero. */
  | { readonly kind: 'code'; readonly address: Address; readonly code: Uint8Array; readonly balance: bigint }
