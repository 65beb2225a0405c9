/**
 * Applies one batch of finalized blocks during *catch-up*, which brings a store that is far behind close to
 * the feed's end (catch-up.ts). As in the applier, every record passes through fork choice, and frames wait
 * in the *side-chain store* until they are canonical. However, state is written in bulk and without history.
 * The forks that heartbeats announce are stored before the blocks that need them.
 */
import type { Part } from '#ethereum/chain/part.ts'
import { trimFrame } from '#store/rows/trim-frame.ts'
import { type BlockHash, type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { isProven } from '#ethereum/chain/block/frame.ts'
import { assert, assertStored } from '#base/lib/assert.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Memory } from '#base/io/memory.ts'
import type { FeedEffect, CompleteFrame } from '#cluster/feed/fork-choice/effects.ts'
import type { FramePart } from '#cluster/feed/records/records.ts'
import { type BlockRows, blockRows } from '#store/rows/block-rows.ts'
import { type BulkApply, withView } from '#store/store.ts'
import { decodeFrame } from '#cluster/feed/codec/frame.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import type { ApplierOptions, ApplierDeps } from './applier.ts'
import { writeFeedState } from '#replica/sync/commit/feed-checkpoints.ts'
import { type AnnouncingStep, announcingStep } from '#replica/sync/commit/announce.ts'
import { PendingHeadChange } from '#replica/sync/reorg/pending-head-change.ts'
import { createHeartbeatBuffer, type HeartbeatBuffer } from '#replica/sync/commit/heartbeat-buffer.ts'
import {
  type PreparedFrame,
  prepareFrame,
  type PreparedRecord,
} from '#replica/sync/read-ahead/prepared-frame.ts'
import { catchUpBudget } from '#replica/sync/read-ahead/memory-budget.ts'
import type { RecordStream } from '#replica/sync/read-ahead/record-stream.ts'
import type { StartingPoint } from './starting-point.ts'
import type { FinalizedBlock } from './feed-scan.ts'

export interface CatchUpBatchDeps extends Omit<ApplierDeps, 'moved'> {
  /** Available memory, which bounds the batch size. If undefined, only the fixed limits apply. */
  readonly memory?: Pick<Memory, 'read'> | undefined
}

/** One batch of catch-up. Create a new one for each call of `run`. */
export class CatchUpBatch {
  readonly #options: ApplierOptions
  readonly #deps: CatchUpBatchDeps
  readonly #start: StartingPoint
  readonly #stepMachine: AnnouncingStep
  /**
   * The number of the block at which an earlier batch was to end, if the process was killed during that
   * batch. The store may have some of its writes.
   */
  readonly #interruptedTarget: number | undefined

  readonly #bulk: BulkApply
  readonly #pending = new PendingHeadChange()
  /** Blocks that this batch has moved from the side-chain store to the canonical chain. */
  readonly #applied = new Map<BlockHash, { readonly number: number; readonly timestamp: number }>()
  readonly #heartbeats: HeartbeatBuffer
  /**
   * Complete frames of this batch that are not applied yet: their metadata from the feed (`named`), and the
   * result of verifying and converting them to rows (`ready`), if a thread that reads ahead has done so.
   */
  readonly #frames = new Map<
    BlockHash,
    { readonly named: CompleteFrame; readonly ready: PreparedFrame | undefined }
  >()

  /** The position of the last record that moved the head or finality. */
  #decidedAt: number
  /** The highest block up to which every block is proven. */
  #verified: BlockRef
  #lastRecord: Uint8Array | undefined

  constructor(
    options: ApplierOptions,
    deps: CatchUpBatchDeps,
    start: StartingPoint,
    resumeTarget: number | undefined,
  ) {
    this.#interruptedTarget = resumeTarget
    this.#options = options
    this.#deps = deps
    this.#start = start
    this.#stepMachine = announcingStep(start.machine, deps)
    this.#bulk = deps.store.bulk(catchUpBudget(deps.memory).batchBytesMax)
    this.#heartbeats = createHeartbeatBuffer(this.#applied, deps)
    this.#decidedAt = start.decidedAt
    this.#verified = start.heads.verified
  }

  /**
   * Applies blocks from one entry of `finalized` to the next, until the block with the number `enough`, or
   * until the batch has reached its memory limit.
   *
   * @param finalized the feed positions at which the batch may end, each with the finalized block that is the
   * head there
   * @returns the number of entries reached, or 0 if aborted, if a frame fails verification, or if the batch
   * does not match the state root. The head is then unchanged, and the applier reports a bad frame when it
   * reaches it.
   */
  async run(records: RecordStream, finalized: readonly FinalizedBlock[], enough: number): Promise<number> {
    assert(records.position() === this.#start.position, "a batch starts at the store's position")

    for (let reached = 0; ;) {
      // Process records up to the next finalized block.
      const record = records.take() ?? (await records.wait())
      if (record === undefined) return 0
      this.#step(record)
      const target = finalized[reached]
      if (record.position !== target?.position) continue

      if (!this.#addDecided()) return 0
      this.#heartbeats.flush()
      reached++

      // A full batch may end only once it has overwritten everything that an interrupted run wrote.
      const isDone = reached === finalized.length || target.block.number >= enough
      const hasPassedInterrupted = target.block.number >= (this.#interruptedTarget ?? 0)
      if (!isDone && !(this.#bulk.isFull() && hasPassedInterrupted)) continue

      // Give up if the root is wrong. Some block then has a wrong delta, and the applier will find out which.
      if (!this.#bulk.verifyRoot()) return 0
      this.#finish(target.position)
      return reached
    }
  }

  /** Passes one record to fork choice, and carries out the resulting effects. */
  #step({ position, bytes, frame }: PreparedRecord): void {
    const { body, ...envelope } = decodeRecord(bytes)
    if (body.kind === 'heartbeat') this.#heartbeats.add(envelope.producer, body)

    const effects = this.#stepMachine(position, { ...envelope, body })
    for (const effect of effects) {
      if (effect.kind === 'headMoved' || effect.kind === 'finalityMoved') this.#decidedAt = position
      this.#handleEffect(effect, body.kind === 'framePart' ? body : undefined, frame)
    }
    this.#lastRecord = bytes
  }

  /** Carries out one decision of fork choice. A move of the head is only collected, for `#addDecided`. */
  #handleEffect(effect: FeedEffect, part: FramePart | undefined, frame: PreparedFrame | undefined): void {
    const { sideChain } = this.#start
    switch (effect.kind) {
      case 'partKept':
        assert(part !== undefined, 'parts come from part records')
        return sideChain.keepPart(effect.producer, effect.index, Uint8Array.from(part.bytes))
      case 'partsDropped':
        return sideChain.dropParts(effect.producer)
      case 'frameComplete':
        sideChain.putFrame(effect.frame.block.hash, sideChain.takeParts(effect.frame.producer))
        this.#frames.set(effect.frame.block.hash, { named: effect.frame, ready: frame })
        return
      case 'headMoved':
        return this.#pending.move(effect.undo, effect.apply)
      case 'sideDropped':
        for (const { hash } of effect.blocks) this.#frames.delete(hash)
        return this.#pending.drop(effect.blocks)
      case 'alarm': // was reported when its record was new
      case 'finalityMoved': // `#finish` reads finality from fork choice
        return
      case 'adopted':
      case 'rebased':
        assert(false, 'a store is created or reset before any batch runs')
    }
  }

  /**
   * Adds the blocks that fork choice has made canonical to the bulk write. The head is a finalized block at
   * this point, so none of them can be undone. Returns false if a frame is bad.
   */
  #addDecided(): boolean {
    const { apply, undo } = this.#pending
    assert(undo.length === 0, 'nothing is undone below a finalized block')

    for (const block of apply.splice(0)) {
      const rows = this.#rowsOf(block)
      if (rows === undefined) return this.#giveUp(block)

      // Advance `#verified` only if it is this block's parent, so that it never passes an unproven block.
      const isNext = this.#verified.hash === this.#bulk.last().hash
      this.#bulk.add(rows)
      if (isNext && isProven(rows.level)) this.#verified = block

      this.#applied.set(block.hash, { number: block.number, timestamp: rows.timestamp })
      this.#start.sideChain.forget(block.hash)
      this.#frames.delete(block.hash)
    }
    return true
  }

  /** Returns the store rows of a block, or undefined if its frame fails verification. */
  #rowsOf({ hash }: BlockRef): BlockRows | undefined {
    if (this.#start.sideChain.rejectionReason(hash) !== undefined) return undefined

    const frame = this.#frames.get(hash)
    if (frame === undefined) {
      // Only decode a frame from before this batch, because it was verified when it arrived.
      const { compress } = this.#deps
      return blockRows(trimFrame(decodeFrame(this.#bytesOf(hash), compress), this.#holds()), compress)
    }

    const prepared = this.#prepare(hash, frame)
    return prepared.kind === 'good' ? prepared.rows : undefined
  }

  /** Verifies a frame and converts it to rows, unless a read-ahead thread has done so. */
  #prepare(
    hash: BlockHash,
    { named, ready }: { named: CompleteFrame; ready: PreparedFrame | undefined },
  ): PreparedFrame {
    if (ready !== undefined) return ready

    const { store, compress } = this.#deps
    const bytes = this.#bytesOf(hash)
    const options = {
      verify: this.#options.verify,
      hasPartialState: store.hasPartialState(),
      holds: this.#holds(),
    }
    return prepareFrame(bytes, named, options, compress)
  }

  /**
   * Returns the part of the chain that the store holds: the state, the blocks with their receipts and logs
   * (`index`), or all.
   */
  #holds(): Part {
    return this.#deps.store.identity()?.holds ?? 'all'
  }

  #bytesOf(hash: BlockHash): Uint8Array {
    const { sideChain } = this.#start
    return withView(this.#deps.store, (storeView) => {
      const bytes = sideChain.frame(hash, storeView)
      assertStored(bytes !== undefined, 'every complete frame is kept until it is applied or dropped')
      return bytes
    })
  }

  /** Abandons the batch at a bad frame. Throws if the store is partly written, because the applier cannot use it. */
  #giveUp(block: BlockRef): false {
    if (interruptedTarget(this.#deps) === undefined) return false
    throw new Fault(
      'replica/bad-frame',
      `block ${describeBlock(block)} failed verification, but an interrupted catch-up has already written past it: delete the store's directory to resync`,
      { number: block.number, hash: block.hash },
    )
  }

  /** Commits the batch, together with the fork-choice state after the record at `position`. */
  #finish(position: number): void {
    const { sharedStatus, metrics, store } = this.#deps
    const { sideChain, machine } = this.#start
    const heads = machine.heads()
    assert(heads?.head.hash === this.#bulk.last().hash, "the store's head matches fork choice")

    this.#verifyRemaining()
    const obsolete = new Set([...this.#applied.keys(), ...this.#pending.obsoleteAfter()])
    const lastRecord = this.#lastRecord
    assert(lastRecord !== undefined, 'a batch has records')

    // Publish the commit's sequence number beforehand. Other threads renew their view of the store when its
    // number differs from the published one.
    sharedStatus.setSequence(withView(store, ({ sequence }) => sequence + 1))
    this.#bulk.finish((writer) => {
      sideChain.write(writer, obsolete)
      writer.setFinality({ safe: heads.safe, finalized: heads.finalized, verified: this.#verified })
      writeFeedState(writer, machine, { position: position + 1, decidedAt: this.#decidedAt, lastRecord })
    })

    metrics.blocksApplied.add(this.#applied.size)
    metrics.head.set(heads.head.number)
    metrics.position.set(position + 1)
    sharedStatus.setApplied(position + 1)
  }

  /** Verifies the remaining frames, because non-canonical blocks may become canonical later. */
  #verifyRemaining(): void {
    for (const [hash, frame] of this.#frames) {
      const prepared = this.#prepare(hash, frame)
      if (prepared.kind === 'bad') this.#start.sideChain.reject(hash, prepared.reason)
    }
  }
}

/** Returns the target block number of an interrupted catch-up, if there was one. */
export function interruptedTarget({ store }: CatchUpBatchDeps): number | undefined {
  const storeView = store.view()
  storeView.release()
  return storeView.catchingUpTo
}
