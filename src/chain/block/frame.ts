/** A frame: all of one block, self-contained and proven, as masters publish it and replicas apply it. */
import type { Address, BlockRef } from './block-ref.ts'
import type { Delta, ValuesBefore } from '#chain/delta/delta.ts'
import type { Header } from '#chain/header/header.ts'
import type { Receipt } from '#chain/transaction/receipt.ts'
import type { Transaction } from '#chain/transaction/transaction.ts'
import type { SystemCall } from '#wasm/evm-values.ts'

/** EIP-4895. */
export interface Withdrawal {
  readonly index: bigint
  readonly validatorIndex: bigint
  readonly address: Address
  /** Gwei. */
  readonly amount: bigint
}

/** A block as the execution client returns it, before the master has executed it. */
export interface Block {
  readonly header: Header
  readonly transactions: readonly Transaction[]
  /** One for each transaction. */
  readonly senders: readonly Address[]
  /** Before the Merge; else empty. */
  readonly ommers: readonly Header[]
  /** From Shanghai on. */
  readonly withdrawals?: readonly Withdrawal[]
  /** Calls that the chain's consensus has made without a record in the block. No frame has them. */
  readonly systemCalls?: readonly SystemCall[]
}

/** How a frame's delta was proven (architecture §8), weakest first. */
export const LEVELS = ['none', 'receipts', 'agreed', 'root', 'hash'] as const
export type Level = (typeof LEVELS)[number]

/**
 * Whether a block of the chain is proven at least as strongly as `wanted`. `root` and `hash` are equally
 * strong.
 * @param agree the number of masters that the cluster requires to derive each block; above 1 every block is
 * `agreed`
 */
export function isProven(level: Level, wanted: Level, agree: number): boolean {
  const strength = (of: Level): number => LEVELS.indexOf(of === 'hash' ? 'root' : of)
  return Math.max(strength(level), strength(agree > 1 ? 'agreed' : 'none')) >= strength(wanted)
}

/** The source from which a master computed the delta. */
export const SOURCES = ['bal', 'witness', 'execute', 'trace', 'file', 'proofs'] as const
export type Source = (typeof SOURCES)[number]

export interface Frame {
  readonly block: Block
  readonly receipts: readonly Receipt[]
  readonly delta: Delta
  /** keccak-256, see `deltaHash`. */
  readonly deltaHash: Uint8Array
  /** Present on feeds that begin at a living client's block ({@link ValuesBefore}). */
  readonly before?: ValuesBefore
  /** `claimed` senders came with the block from the client and are proven by its execution. */
  readonly senders: 'recovered' | 'claimed'
  readonly source: Source
  readonly level: Level
}

export function refOf(header: Header): BlockRef {
  return { number: header.number, hash: header.hash }
}
