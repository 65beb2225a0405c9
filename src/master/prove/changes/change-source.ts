/**
 * The interface of a change source, which gets a block's state changes from the node without executing
 * the block. The node is not trusted: changes count only if they turn the parent's state root into the block's.
 */
import type { SenderlessBlock } from '#ethereum/chain/block/block-rlp.ts'
import type { Delta, ValuesBefore } from '#ethereum/chain/delta/delta.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { AccountClaim } from '#ethereum/chain/proof/claims.ts'
import { Fault } from '#base/lib/fault.ts'
import { isResponseTooLarge, timeoutField } from '#master/client/calls.ts'

/**
 * Maps the name of each change source to the source that its frames record. The feed's format has only one
 * value, `outcome`, for the three sources that are specific to reth.
 */
export const FRAME_SOURCES = {
  notification: 'outcome',
  bal: 'bal',
  outcome: 'outcome',
  keys: 'outcome',
  walk: 'walk',
  hints: 'hints',
} as const
export type ChangeSourceName = keyof typeof FRAME_SOURCES

export interface ChangeSource<Claims = readonly AccountClaim[]> {
  readonly name: ChangeSourceName
  /** Returns false while the source is known not to work. */
  isOffered?(): boolean
  /**
   * True if an attempt costs the node nothing. Such a source is tried for every block, however often it has
   * failed.
   */
  readonly isFree?: true
  /**
   * Returns the block's changes. They are either proven complete against the state roots of both headers, or
   * merely claimed by the node, in which case the trie of the master's local store must still prove them.
   *
   * @returns `gap` if the node has pruned the state that the proof needs
   * @throws Fault master/client-lost, master/client-busy, and the signal's reason
   */
  fetch(
    block: BlockWithParent,
    signal: AbortSignal,
  ): Promise<ProvenChanges | ClaimedChanges<Claims> | Unavailable | 'gap'>
}

/**
 * Changes that the node claims, and that are not proven yet. The trie of the master's local store can prove
 * them once the block's parent is the master's head.
 */
export interface ClaimedChanges<Claims> {
  readonly claims: Claims
  /** Proves them on the node's trie instead. Throws like `fetch`. */
  proveAtNode(): Promise<ProvenChanges | Unavailable>
}

export interface BlockWithParent {
  readonly header: Header
  readonly parent: Header
  readonly body: Pick<SenderlessBlock, 'ommers' | 'withdrawals'> & {
    /** The first transaction and those of the chain's own types, which is all that sources read. It may have others too. */
    readonly transactions: readonly { readonly type: number; readonly raw: Uint8Array }[]
  }
}

export interface ProvenChanges {
  readonly delta: Delta
  /** The values that the delta replaces. */
  readonly before: ValuesBefore
}

/** The source cannot prove this block, so the master tries the next one. */
export interface Unavailable {
  /** The reason, for operators: the node does not offer the source, or its response is incomplete or wrong. */
  readonly unavailable: string
  /** Set if a request to the node has timed out. */
  readonly isTimeout?: true
}

/**
 * Converts an error that makes only this source unavailable. That includes a timeout and an
 * oversized response, which would recur with the same block.
 *
 * @throws `error` if it is a bug, or would affect every other source too
 */
export function unavailableFor(error: unknown): Unavailable {
  if (!(error instanceof Fault) || error.code === 'master/client-busy') throw error
  if (error.code === 'master/client-lost' && !isResponseTooLarge(error)) throw error
  return { unavailable: error.message, ...timeoutField(error) }
}
