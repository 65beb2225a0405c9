/**
 * The frame, Drover's unit of replication: a block with its receipts and state delta. Masters verify and
 * publish frames, and replicas apply them without any other input.
 */
import type { Address, BlockRef } from './block-ref.ts'
import type { ClientJson } from './client-json.ts'
import type { Delta, ValuesBefore } from '#ethereum/chain/delta/delta.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { Receipt } from '#ethereum/chain/transaction/receipt.ts'
import type { Transaction } from '#ethereum/chain/transaction/transaction.ts'
import type { SystemCall } from '#ethereum/revm/evm-values.ts'

/** A withdrawal from the beacon chain (EIP-4895). */
export interface Withdrawal {
  readonly index: bigint
  readonly validatorIndex: bigint
  readonly address: Address
  /** In Gwei. */
  readonly amount: bigint
}

/** A block as the node returns it, before the master has executed it. */
export interface Block {
  readonly header: Header
  readonly transactions: readonly Transaction[]
  /** The sender of each transaction. */
  readonly senders: readonly Address[]
  /** Empty from the Merge on. */
  readonly ommers: readonly Header[]
  /** Present from Shanghai on. */
  readonly withdrawals?: readonly Withdrawal[]
  /** The RLP of each further element of the body, whose layout is unknown. Never empty. */
  readonly extraElements?: readonly Uint8Array[]
  /**
   * System calls that the consensus engine made but that the block does not record. Never part of a frame.
   */
  readonly systemCalls?: readonly SystemCall[]
}

/**
 * Proof levels: how thoroughly a frame's delta was verified (`docs/concepts/guarantees.md#what-is-verified`).
 * `none` means not at all, `receipts` covers everything but the state root, and `root` covers the whole
 * block. No master of this release produces `hash`, which counts like `root`.
 *
 * The last two mark the frames of a gap. After a `healing` frame, the state is still incomplete and does not
 * match that frame's block. After a `healed` frame, it matches again.
 *
 * Feeds and stores encode a level by its index, and one index is reserved.
 */
export const LEVELS = ['none', 'receipts', undefined, 'root', 'hash', 'healing', 'healed'] as const
export type Level = NonNullable<(typeof LEVELS)[number]>

/**
 * Returns whether a frame's delta is one part of the state difference across a gap, instead of its own
 * block's changes.
 */
export function isHealFrame(level: Level): boolean {
  return level === 'healing' || level === 'healed'
}

/** Returns whether a canonical block counts as verified, which takes the level `receipts` or a stronger one. */
export function isProven(level: Level): boolean {
  return level !== 'none'
}

/**
 * Returns whether a block was executed on a replica's state to fill a gap. Its header has a valid state root,
 * unlike that of a dev node's block at the same level, but nothing has compared the delta with it.
 */
export function needsRootCheck({ level, source }: Pick<Frame, 'level' | 'source'>): boolean {
  return level === 'receipts' && source === 'execute'
}

/**
 * The sources from which a delta can be computed:
 * - `bal`: the block's access list (EIP-7928).
 * - `witness`: executing the block on a witness.
 * - `execute`: executing it on a local store or on a replica's state.
 * - `trace`: executing it on unproven state from a dev node.
 * - `file`: the frame was not derived by a master, as for a genesis or an older block without its delta.
 * - `proofs`: executing it on state from `eth_getProof`.
 * - `outcome`: a list of changes that reth reports.
 * - `hints`: comparing the two state tries, with proofs of the keys that the block has probably written.
 * - `walk`: comparing the two state tries over the node's P2P port.
 */
export const SOURCES = [
  'bal',
  'witness',
  'execute',
  'trace',
  'file',
  'proofs',
  'outcome',
  'hints',
  'walk',
] as const
export type Source = (typeof SOURCES)[number]

export interface Frame {
  readonly block: Block
  readonly receipts: readonly Receipt[]
  /** The consensus form of `receipts`, if computing their root has produced it. It saves encoding them again. */
  readonly encodedReceipts?: readonly Uint8Array[] | undefined
  readonly delta: Delta
  /** keccak-256 of the delta's canonical bytes; see `deltaHash`. */
  readonly deltaHash: Uint8Array
  /**
   * The previous values of the changed keys. Present on attached feeds, which start at a running node's
   * block.
   */
  readonly before?: ValuesBefore
  /**
   * The RLP of the block access list (EIP-7928), which the header commits to. Present from Amsterdam on, if the
   * master executed the block and the list shows all its state changes.
   */
  readonly accessList?: Uint8Array
  /**
   * How the senders were obtained. `recovered` means from their signatures.
   *
   * `claimed` senders may have come from the node, and executing the block has verified them. In a frame with
   * `withoutRules`, however, `claimed` means that some transactions have no signature that Drover can read,
   * so that their senders are unproven.
   */
  readonly senders: 'recovered' | 'claimed'
  readonly source: Source
  readonly level: Level
  /**
   * Set if the master had no trusted rules for this block. A replica then executes no code at this block, and
   * applies no fee or header rule to it.
   */
  readonly withoutRules?: true
  /** How the node's JSON differs from Drover's. Present only in a frame with `withoutRules`. */
  readonly clientJson?: ClientJson
}

/**
 * A frame without its state changes. Older blocks that a replica fetches or takes from a snapshot have this
 * form.
 */
export type BlockFrame = Pick<Frame, 'block' | 'receipts' | 'withoutRules' | 'clientJson'>

/** Returns the number and hash of a header as a block reference. */
export function refOf(header: Header): BlockRef {
  return { number: header.number, hash: header.hash }
}
