/**
 * The interface for chain-specific system transaction types, such as OP stack deposits, and their receipts.
 * Type numbers are unique across rule sets, so frames and stores can be decoded without the chain's rules.
 * Only execution rejects another chain's type.
 */
import type { Block } from '#ethereum/chain/block/frame.ts'
import type { JsonObject } from '#ethereum/chain/codec/json-fields.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { SystemTransaction } from './transaction.ts'

/** Fields of a JSON-RPC object. A bigint is encoded as a quantity. */
export type RpcFields = Readonly<Record<string, bigint | string | boolean>>

export interface SystemType {
  readonly type: SystemTransaction['type']
  /**
   * Decodes the transaction's canonical bytes.
   *
   * @throws Fault chain/malformed, chain/rlp
   */
  decode(raw: Uint8Array): Pick<SystemTransaction, 'from' | 'to' | 'gasLimit' | 'value' | 'data'>
  /**
   * Rebuilds the canonical bytes from JSON. Absent if the JSON-RPC form is incomplete.
   *
   * @throws Fault chain/malformed
   */
  fromJson?(json: JsonObject): Uint8Array
  /** Returns the JSON-RPC fields that Ethereum's transactions lack. */
  rpcFields?(raw: Uint8Array, extra: readonly bigint[]): RpcFields
  /** Set for OP stack deposits, whose JSON and traces differ between kinds of node (dialect.ts). */
  readonly isDeposit?: true
  /** Set if a transaction of this type cannot be traced, because it represents several calls. */
  readonly isUntraced?: true
  /**
   * Lists the calls that an `isUntraced` transaction makes, as JSON. A master has the node trace these calls
   * instead, to learn which keys the transaction probably writes.
   */
  innerCalls?(raw: Uint8Array): Readonly<Record<'from' | 'to' | 'data', string>>[]
  /** JSON-RPC names of the integers that its receipt may have after the logs, in their order. */
  readonly receiptExtra: readonly string[]
  /** Returns whether the receipts root covers a receipt's `receiptExtra` integers. */
  isInRoot?(extra: readonly bigint[]): boolean
  /** Returns the nonce that the transaction ran with, if its receipt records it. */
  nonceIn?(extra: readonly bigint[]): bigint | undefined
  /**
   * Returns the values to expect in `withdrawalsRoot` and `blobGasUsed`, on a chain that gives them another
   * meaning than Ethereum does. It is called for a block whose first transaction has this type.
   */
  commitments?(block: Block): Pick<Header, 'withdrawalsRoot' | 'blobGasUsed'>
}
