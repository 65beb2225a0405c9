/**
 * The interface of a change source, which gets a block's state changes from the node without executing
 * the block. The node is not trusted: a source returns changes only if they turn the parent's state root into the
 * block's.
 */
import type { SenderlessBlock } from '#ethereum/chain/block/block-rlp.ts'
import type { Source } from '#ethereum/chain/block/frame.ts'
import type { Delta, ValuesBefore } from '#ethereum/chain/delta/delta.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { Fault } from '#base/lib/fault.ts'
import { isResponseTooLarge } from '#master/client/calls.ts'

export interface ChangeSource {
  readonly name: Source
  /**
   * Returns the block's changes, proven complete against both headers' state roots.
   *
   * @returns `gap` if the node has pruned the state that the proof needs
   * @throws Fault master/client-lost, master/client-busy, and the signal's reason
   */
  fetch(block: BlockWithParent, signal: AbortSignal): Promise<ProvenChanges | Unavailable | 'gap'>
}

export interface BlockWithParent {
  readonly header: Header
  readonly parent: Header
  readonly body: SenderlessBlock
}

export interface ProvenChanges {
  readonly delta: Delta
  readonly before: ValuesBefore
}

/** The source cannot prove this block, so the master tries the next one. */
export interface Unavailable {
  /** The reason, for operators: the node does not offer the source, or its response is incomplete or wrong. */
  readonly unavailable: string
}

/**
 * Returns the reason for which an error makes a source unavailable. That includes a timeout and an oversized response,
 * which would recur with the same block.
 *
 * @throws `error` if it is a bug, or would affect every other source too
 */
export function reasonOf(error: unknown): string {
  if (!(error instanceof Fault) || error.code === 'master/client-busy') throw error
  if (error.code === 'master/client-lost' && !isResponseTooLarge(error)) throw error
  return error.message
}
