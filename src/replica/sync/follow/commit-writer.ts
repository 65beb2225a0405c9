/**
 * Writes the applier's transactions, and tracks the heads that are in the store. A head change is one
 * transaction, together with the fork-choice state and the feed position.
 *
 * If a head change is too large for that, its *plan* is stored first: the list of blocks to undo and apply
 * (commit-plan.ts). The plan is then carried out in several transactions, during which the store is not
 * served. A failed transaction can be retried.
 *
 * The undoing and applying of blocks is in src/replica/sync/reorg/.
 */
import { type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import type { Frame } from '#ethereum/chain/block/frame.ts'
import { assert } from '#base/lib/assert.ts'
import type { WriteSpace } from '#base/io/storage/key-value.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Compressor } from '#base/io/compress.ts'
import type { Logger } from '#base/io/logger.ts'
import type { FeedHeads, FeedMachine } from '#cluster/feed/fork-choice/machine.ts'
import type { Heads } from '#store/identity.ts'
import { withView, type Store, type StoreWriter } from '#store/store.ts'
import type { ApplierMetrics } from '#replica/sync/metrics.ts'
import type { SharedStatus } from '#store/progress/shared-status.ts'
import { writeFeedState } from '#replica/sync/commit/feed-checkpoints.ts'
import type { PendingHeadChange } from '#replica/sync/reorg/pending-head-change.ts'
import { BATCHED_ROWS_MAX, exceedsRowLimit, ROWS_PER_COMMIT_MAX } from '#store/progress/commit-size.ts'
import type { SideChainStore } from '#replica/sync/side-chain/side-chain-store.ts'
import type { StartingPoint } from './starting-point.ts'
import { type HeadChangeBlocks, type UndoApplyResult, undoAndApply } from '#replica/sync/reorg/undo-apply.ts'
import { putPlan, removePlan, type CommitPlan } from '#store/progress/commit-plan.ts'
import type { UnappliedFrames } from '#replica/sync/side-chain/unapplied-frames.ts'
import { rewoundTrie } from '#store/trie/rewound-trie.ts'
import { Fault } from '#base/lib/fault.ts'
import { stagedRows, updateStateTrie } from '#ethereum/chain/trie/state-trie.ts'
import { equalBytes } from '#base/lib/bytes.ts'
import type { StoreView } from '#store/store-view.ts'

export interface CommitWriterOptions {
  /** Overrides the row limit of one transaction, for tests and the simulation. */
  readonly commitRowsMax?: number
}

export interface CommitWriterDeps {
  readonly store: Store
  readonly sharedStatus: SharedStatus
  readonly compress: Compressor
  readonly clock: Clock
  readonly log: Logger
  readonly metrics: ApplierMetrics
  readonly frames: UnappliedFrames
}

/** How far the applier has read the feed. */
interface ReadProgress {
  /** The next position to read. */
  readonly position: number
  /** The position of the last record that moved the head or finality. */
  readonly decidedAt: number
  readonly lastRecord: Uint8Array | undefined
}

/** A committed head change. */
export interface Committed {
  readonly kind: 'committed'
  readonly from: BlockRef
  readonly heads: Heads
}

/** The result of `write`: the head change is committed, is stored as a plan, or leads to a wrong state root. */
type Outcome =
  | Committed
  | { readonly kind: 'planned' }
  | { readonly kind: 'wrongRoot'; readonly number: number; readonly reason: string }

/** Thrown to roll back a transaction that would grow too large. */
class TooLarge extends Error {}

export class CommitWriter {
  readonly #options: CommitWriterOptions
  readonly #deps: CommitWriterDeps
  readonly #machine: FeedMachine
  readonly #sideChain: SideChainStore

  /** The sequence number of the last commit. */
  #sequence: number
  #heads: Heads
  /** The feed position of the record that decided the heads in the store. */
  #servedAt: number
  /** The plan of a partly committed head change. */
  #plan: CommitPlan | undefined

  constructor(options: CommitWriterOptions, deps: CommitWriterDeps, start: StartingPoint) {
    this.#options = options
    this.#deps = deps
    this.#machine = start.machine
    this.#sideChain = start.sideChain
    this.#sequence = start.sequence
    this.#heads = start.heads
    this.#servedAt = start.decidedAt
    this.#plan = start.plan
  }

  head(): BlockRef {
    return this.#heads.head
  }

  hasPlan(): boolean {
    return this.#plan !== undefined
  }

  /**
   * Returns the row count at which the applier should commit: at most half of a transaction's limit, so that
   * the next block still fits. Exceeding the limit would require a plan, during which nothing is served.
   */
  bufferedRowsMax(): number {
    return Math.min(BATCHED_ROWS_MAX, this.#rowsMax() / 2)
  }

  /**
   * Commits a head change, or stores its plan if it is too large. After `planned`, the caller must call
   * `finishPlan`. After `wrongRoot`, the store is unchanged.
   */
  write(pending: PendingHeadChange, read: ReadProgress): Outcome {
    try {
      return this.#writeAtOnce(pending, read)
    } catch (error) {
      if (error instanceof Fault && error.code === 'store/state-root')
        return { kind: 'wrongRoot', number: Number(error.detail['number']), reason: error.message }
      if (!(error instanceof TooLarge)) throw error

      const wrong = withView(this.#deps.store, (storeView) =>
        this.#findWrongRoot(pending.blocks(), storeView),
      )
      if (wrong !== undefined) return wrong

      this.#writePlan(pending, read)
      return { kind: 'planned' }
    }
  }

  /** Carries out the planned head change to its end. Returns undefined if there is no plan. */
  finishPlan(decidedAt: number): Committed | undefined {
    while (this.#plan !== undefined) {
      let plan = this.#plan
      const { head, safe, finalized } = this.#decidedHeads()
      let { verified } = this.#heads
      let isDone = false

      this.commit((writer) => {
        const result = this.#undoAndApply(writer, plan)
        verified = result.verified
        isDone = result.isDone
        writer.setFinality({ safe, finalized, verified })
        if (isDone) removePlan(writer)
        else if (result.plan !== plan) {
          plan = { ...result.plan, from: plan.from, decidedAt: plan.decidedAt }
          putPlan(writer, plan)
        }
      })

      this.#heads = { ...this.#heads, verified }
      this.#plan = isDone ? undefined : plan
      if (isDone) return this.#committed({ head, safe, finalized, verified }, decidedAt)
    }
    return undefined
  }

  /** Commits one transaction, and records its duration. */
  commit(change: (writer: StoreWriter) => void, space?: WriteSpace): void {
    const startedMs = this.#deps.clock.nowMs()
    // Raise the sequence number that the threads share before the commit. An RPC thread whose view of the
    // store has a lower number then knows that it may be outdated.
    this.#deps.sharedStatus.setSequence(this.#sequence + 1)
    this.#sequence = this.#deps.store.commit(change, space)
    this.#deps.metrics.commitDuration.observe((this.#deps.clock.nowMs() - startedMs) / 1_000)
  }

  #rowsMax(): number {
    return this.#options.commitRowsMax ?? ROWS_PER_COMMIT_MAX
  }

  /** Commits a head change in one transaction. Throws `TooLarge` if it does not fit. */
  #writeAtOnce(pending: PendingHeadChange, read: ReadProgress): Committed {
    // Fail before opening a transaction if the frames in memory already exceed the limit.
    const known = pending.apply.map((block) => this.#deps.frames.decoded(block))
    if (exceedsRowLimit(known, this.#rowsMax())) throw new TooLarge()

    const { head, safe, finalized } = this.#decidedHeads()
    let { verified } = this.#heads

    this.commit((writer) => {
      const result = this.#undoAndApply(writer, pending.blocks())
      if (!result.isDone) throw new TooLarge()
      verified = result.verified

      // Store the frames of the non-canonical blocks, except those that this head change applies or drops.
      this.#sideChain.write(writer, pending.obsoleteAfter())
      writer.setFinality({ safe, finalized, verified })
      this.#writeFeedState(writer, read)
    })

    return this.#committed({ head, safe, finalized, verified }, read.decidedAt)
  }

  /**
   * Computes the state root after each block of a head change in memory, if the store has a trie, and reports
   * the first that is wrong. It checks even the blocks that a master claims to have proven, because a stored
   * plan cannot be abandoned. A healing frame is exempt, because it carries only a part of the state's
   * difference.
   */
  #findWrongRoot({ apply }: HeadChangeBlocks, storeView: StoreView): Outcome | undefined {
    const below = apply[0] && rewoundTrie(storeView, apply[0].number - 1)
    if (below === undefined) return undefined

    const rows = stagedRows(below)
    for (const ref of apply) {
      const { block, delta, level } = this.#deps.frames.read(ref, storeView)
      if (equalBytes(updateStateTrie(rows, delta), block.header.stateRoot) || level === 'healing') continue

      const reason = `state root mismatch after block ${describeBlock(ref)}: the block's delta is wrong`
      return { kind: 'wrongRoot', number: ref.number, reason }
    }
    return undefined
  }

  /**
   * Writes the first of several transactions: everything except the undoing and applying of blocks. After it,
   * the head change always completes.
   */
  #writePlan(pending: PendingHeadChange, read: ReadProgress): void {
    const { safe, finalized } = this.#decidedHeads()
    const plan = { ...pending.blocks(), from: this.#heads, decidedAt: this.#servedAt }
    const obsolete = pending.obsoleteBefore()
    this.#deps.log.info('head change is too large for one transaction: not serving until it is committed', {
      undo: plan.undo.length,
      apply: plan.apply.length,
    })

    this.commit((writer) => {
      this.#sideChain.write(writer, obsolete)
      putPlan(writer, plan)
      writer.setFinality({ safe, finalized, verified: this.#heads.verified })
      this.#writeFeedState(writer, read)
    })

    this.#sideChain.written(obsolete)
    this.#plan = plan
  }

  #writeFeedState(writer: StoreWriter, { position, decidedAt, lastRecord }: ReadProgress): void {
    if (lastRecord === undefined) return // no record has been processed, so the stored state is current
    writeFeedState(writer, this.#machine, { position, decidedAt, lastRecord })
  }

  /**
   * Undoes and applies as many blocks as fit into one transaction. The result includes the new `verified`
   * head, up to which all blocks are proven at the cluster's level.
   */
  #undoAndApply(writer: StoreWriter, blocks: HeadChangeBlocks): UndoApplyResult {
    const frameOf = (block: BlockRef): Frame => this.#deps.frames.read(block, writer)
    const parts = { compress: this.#deps.compress, frameOf }
    const result = undoAndApply(writer, blocks, this.#heads.verified, this.#rowsMax(), parts)

    const { head } = this.#decidedHeads()
    assert(!result.isDone || writer.head().hash === head.hash, "the store's head matches fork choice")
    return result
  }

  /** Records the heads that are now in the store. */
  #committed(heads: Heads, decidedAt: number): Committed {
    const from = this.#heads.head
    this.#heads = heads
    this.#servedAt = decidedAt
    return { kind: 'committed', from, heads }
  }

  #decidedHeads(): FeedHeads {
    const heads = this.#machine.heads()
    assert(heads !== undefined, 'a head change comes after the generation record')
    return heads
  }
}
