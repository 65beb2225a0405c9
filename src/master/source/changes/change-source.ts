/**
 * The interface of a change source, which gets a block's state changes from the execution client without executing
 * the block. The client is not trusted: a source returns changes only if they turn the parent's state root into the
 * block's.
 */
import type { SenderlessBlock } from '#chain/block/block-rlp.ts'
import type { Source } from '#chain/block/frame.ts'
import type { Delta, ValuesBefore } from '#chain/delta/delta.ts'
import type { Header } from '#chain/header/header.ts'

export interface ChangeSource {
  readonly name: Source
  /**
   * Returns the block's changes, proven complete against both headers' state roots.
   *
   * @returns `gap` if the client has pruned the state that the proof needs
   * @throws the errors of ExecutionClient.call that mean that the client is unreachable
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
  /** The reason, for operators: the client does not offer the source, or its response is incomplete or wrong. */
  readonly unavailable: string
}
