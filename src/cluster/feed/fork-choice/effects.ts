/**
 * The output of fork choice: effects that a feed reader must execute, in order, after each record.
 *
 * A producer is the master that wrote a record. It publishes a frame in one or more parts, each of which is a
 * record, and the frame is complete once its last part is on the feed.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { Level } from '#ethereum/chain/block/frame.ts'
import type { Hex } from '#base/lib/bytes.ts'
import type { Generation, Rebase } from '#cluster/feed/records/records.ts'

/** The identity of a complete frame, without its content. */
export interface CompleteFrame {
  readonly block: BlockRef
  readonly parent: BlockHash
  readonly producer: string
  readonly frameDigest: Hex
  readonly deltaHash: Hex
  readonly level: Level
}

export type FeedEffect =
  /** The feed's first `generation` record, which defines the feed and names its cluster. */
  | { readonly kind: 'adopted'; readonly cluster: string; readonly generation: Generation }
  /** This record is the next part of the frame that its producer is publishing: keep its bytes. */
  | { readonly kind: 'partKept'; readonly producer: string; readonly index: number }
  /** Drop the kept parts of a producer. */
  | { readonly kind: 'partsDropped'; readonly producer: string }
  /**
   * The producer's kept parts form the first complete frame of a block. Drop the parts, and store the frame
   * among the non-canonical blocks, because only a later `headMoved` makes it canonical.
   */
  | { readonly kind: 'frameComplete'; readonly frame: CompleteFrame }
  /**
   * The cluster's head moved. Undo blocks newest first, then apply blocks oldest first. All frames to apply
   * are complete.
   */
  | {
      readonly kind: 'headMoved'
      readonly from: BlockRef
      readonly to: BlockRef
      readonly by: string
      /** The common ancestor of both branches. */
      readonly join: BlockRef
      readonly undo: readonly BlockRef[]
      readonly apply: readonly BlockRef[]
      /**
       * Set if the node went from `from` to `to` in one step, so that the blocks in between were never its
       * head.
       */
      readonly isDirect?: true
    }
  /** The safe or finalized block changed. */
  | { readonly kind: 'finalityMoved'; readonly safe: BlockRef; readonly finalized: BlockRef }
  /** These non-canonical frames can no longer become canonical. */
  | { readonly kind: 'sideDropped'; readonly blocks: readonly BlockRef[] }
  /**
   * The feed has skipped a gap, and continues from a newer block. All earlier blocks, frames and parts are
   * void, and all local state is stale.
   */
  | { readonly kind: 'rebased'; readonly rebase: Rebase }
  /** Something is wrong that an operator should investigate. */
  | { readonly kind: 'alarm'; readonly alarm: Alarm }

export type Alarm =
  /** Two processes use the same id. Records of the second are dropped. */
  | { readonly code: 'duplicateId'; readonly producer: string; readonly epoch: number }
  /** A node has finalized or is building on a branch that contradicts the cluster's finalized block. */
  | {
      readonly code: 'conflictsWithFinalized'
      readonly producer: string
      readonly head: BlockRef
      readonly finalized: BlockRef
    }
  | ({ readonly code: 'mismatch' } & Mismatch)
  /** There are too many producers, so the one that has been silent longest was evicted. */
  | { readonly code: 'producerEvicted'; readonly producer: string }
  /** The ancestors of a head are older than the retained blocks. */
  | { readonly code: 'ancestorPruned'; readonly producer: string; readonly head: BlockRef }

/** Two masters derived different deltas for one block. One of the masters or its node is wrong. */
export interface Mismatch {
  /** The producer of the later frame, whose delta differs from the accepted one. */
  readonly producer: string
  readonly block: BlockRef
  readonly level: Level
  /** The producer of the first complete frame, which is the accepted one. */
  readonly against: string
  /** The level of the accepted frame. */
  readonly levelAgainst: Level
}
