/**
 * A transaction type that a chain has added for its protocol, with its receipt. No two rule sets use the same
 * number. So frames and stores are read without the chain's rules, and only execution refuses a foreign type.
 */
import type { Block } from '#chain/block/frame.ts'
import type { JsonObject } from '#chain/codec/json-fields.ts'
import type { Header } from '#chain/header/header.ts'
import type { SystemTransaction } from './transaction.ts'

/** Members of a JSON-RPC object. A bigint is written as a quantity. */
export type RpcFields = Readonly<Record<string, bigint | string | boolean>>

export interface SystemType {
  readonly type: SystemTransaction['type']
  /** @param raw canonical bytes @throws Fault chain/malformed, chain/rlp */
  decode(raw: Uint8Array): Pick<SystemTransaction, 'from' | 'to' | 'gasLimit' | 'value' | 'data'>
  /** The canonical bytes. Absent where JSON-RPC does not show all of them. @throws Fault chain/malformed */
  fromJson?(json: JsonObject): Uint8Array
  /** The JSON-RPC fields that Ethereum's transactions lack. */
  rpcFields?(raw: Uint8Array, extra: readonly bigint[]): RpcFields
  /** A tracer cannot watch it, because it stands for many calls. */
  readonly isUntraced?: true
  /** JSON-RPC names of the integers that its receipt may have after the logs, in their order. */
  readonly receiptExtra: readonly string[]
  /** False where the receipts root leaves those integers out. */
  isInRoot?(extra: readonly bigint[]): boolean
  /** The nonce that the transaction ran with, where its receipt has it. */
  nonceIn?(extra: readonly bigint[]): bigint | undefined
  /** Header fields that have another meaning in a block that begins with this type, with their right values. */
  commitments?(block: Block): Pick<Header, 'withdrawalsRoot' | 'blobGasUsed'>
}
