/** The effects that a reader of the feed must carry out after a record, in this order. */
import type { BlockHash, BlockRef } from '#chain/block/block-ref.ts'
import type { Level } from '#chain/block/frame.ts'
import type { Hex } from '#lib/bytes.ts'
import type { Generation, Rebase } from '#feed/records/records.ts'

/** The identity of a whole frame, without its content. */
export interface WholeFrame {
  readonly block: BlockRef
  readonly parent: BlockHash
  readonly producer: string
  readonly frameDigest: Hex
  readonly deltaHash: Hex
  readonly level: Level
}

export type FeedEffect =
  /** The feed's first generation record. It defines the feed. */
  | { readonly kind: 'adopted'; readonly cluster: string; readonly generation: Generation }
  /** This record's part belongs to the unfinished frame of its producer: keep its bytes. */
  | { readonly kind: 'partKept'; readonly producer: string; readonly index: number }
  /** Drop the kept parts of a producer. */
  | { readonly kind: 'partsDropped'; readonly producer: string }
  /**
   * The kept parts of the producer form this frame, the first whole frame of its block. Store the frame
   * beside the chain and drop the parts.
   */
  | { readonly kind: 'frameWhole'; readonly frame: WholeFrame }
  /**
   * The cluster's head moved. Undo blocks newest first, then apply blocks oldest first. All frames to apply
   * are whole.
   */
  | {
      readonly kind: 'headMoved'
      readonly from: BlockRef
      readonly to: BlockRef
      readonly by: string
      /** The newest block that both branches have. */
      readonly join: BlockRef
      readonly undo: readonly BlockRef[]
      readonly apply: readonly BlockRef[]
      /** After a fence: the undone frames from this number on are void. `apply` may have the same blocks, with new frames. */
      readonly voidFrom?: number
    }
  /** The frames of `blocks` are void: all beside the chain, and the chain's from number `from` on. The head stays. */
  | {
      readonly kind: 'fenced'
      readonly master: string
      readonly from: number
      readonly blocks: readonly BlockRef[]
    }
  /** The safe or finalized block changed. */
  | { readonly kind: 'marksMoved'; readonly safe: BlockRef; readonly finalized: BlockRef }
  /** These frames beside the chain can no longer become canonical. */
  | { readonly kind: 'sideDropped'; readonly blocks: readonly BlockRef[] }
  /**
   * The feed goes on at a newer base after a gap. All blocks, frames and parts so far are void, and all that is known
   * of the state is old.
   */
  | { readonly kind: 'rebased'; readonly rebase: Rebase }
  /** An operator should look at this. */
  | { readonly kind: 'alarm'; readonly alarm: Alarm }

export type Alarm =
  /** Two processes use the same id. Records of the second are dropped. */
  | { readonly code: 'duplicateId'; readonly producer: string; readonly epoch: number }
  /** A head event contradicts finality. */
  | {
      readonly code: 'conflictsWithFinalized'
      readonly producer: string
      readonly head: BlockRef
      readonly finalized: BlockRef
    }
  | ({ readonly code: 'dispute' } & Dispute)
  /** There are too many producers, so the one that was silent for longest is forgotten. */
  | { readonly code: 'producerForgotten'; readonly producer: string }
  /** The ancestors of a head are older than the kept blocks. */
  | { readonly code: 'ancestorNotKept'; readonly producer: string; readonly head: BlockRef }

/** Two masters derived different deltas for one block. One of the masters or its client is wrong. */
export interface Dispute {
  readonly producer: string
  readonly block: BlockRef
  readonly level: Level
  /** The producer of the first whole frame, which counts. */
  readonly against: string
  readonly levelAgainst: Level
}
