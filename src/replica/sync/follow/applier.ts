/**
 * The applier: applies feed records to the store, as its only writer. Each record passes through fork choice
 * (docs/internals/fork-choice.md), which may *decide* to move the head or finality. The decisions are
 * collected and written in one transaction, together with the fork-choice state and the feed position. A kill
 * at any point therefore loses nothing and applies nothing twice, and a reorg is atomic.
 *
 * A head change that is too large for one transaction is first stored as a *plan*, the list of blocks to undo
 * and apply. It is then carried out in several transactions, while nothing is served (commit-writer.ts).
 * Records that decide nothing are not written: after a restart they are read again, with the same result. A
 * failed transaction leaves the applier unchanged and can be retried.
 *
 * The applier never chooses a head itself, but it can delay one in two ways:
 *
 * - It *holds back* a head that is lower than the store's for up to two block times, in case a higher one
 *   follows.
 * - It *halts* at a decision whose frame fails verification. It then keeps reading without writing, for as
 *   long as a reorg can still remove that frame.
 */
import { type HeadMove, MOVE_BLOCKS_MAX, RETAINED_MOVES_MAX } from '#ethereum/chain/block/head-move.ts'
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { assert } from '#base/lib/assert.ts'
import type { Horizon } from '#base/lib/options.ts'
import type { LogRecord } from '#base/io/record-log/record-log.ts'
import type { FeedEffect, CompleteFrame, Mismatch } from '#cluster/feed/fork-choice/effects.ts'
import type { FeedHeads, FeedMachine } from '#cluster/feed/fork-choice/machine.ts'
import type { RecordBody } from '#cluster/feed/records/records.ts'
import type { HeadContext } from '#ethereum/chain/block/head-context.ts'
import { withView, type StoreWriter } from '#store/store.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import { createAlarmLog } from '#replica/sync/commit/alarm-log.ts'
import type { VerifyMode } from '#cluster/feed/codec/frame-check.ts'
import { PASSED_HEADS_MAX } from '#cluster/link/codec/head.ts'
import { PendingHeadChange } from '#replica/sync/reorg/pending-head-change.ts'
import type { BadFrame } from '#store/progress/shared-status.ts'
import { estimateRows } from '#store/progress/commit-size.ts'
import { type AnnouncingStep, announcingStep } from '#replica/sync/commit/announce.ts'
import { ReorgHold } from '#replica/sync/reorg/reorg-hold.ts'
import type { SideChainStore } from '#replica/sync/side-chain/side-chain-store.ts'
import type { StartingPoint } from './starting-point.ts'
import { reportHeadChange } from '#replica/sync/reorg/report.ts'
import { type StoreReset, planReset, resetStore } from '#replica/sync/commit/reset-store.ts'
import {
  type Committed,
  CommitWriter,
  type CommitWriterOptions,
  type CommitWriterDeps,
} from './commit-writer.ts'
import { headerBlockTimeMs } from './state-history.ts'
import { Compactor, type CompactorDeps } from './compaction.ts'
import { UnappliedFrames } from '#replica/sync/side-chain/unapplied-frames.ts'
import { sideBlocksRetainedAbove } from '#cluster/feed/fork-choice/tree.ts'
import type { ForkTracker } from '#replica/sync/commit/fork-schedule.ts'
import type { AnnouncedSettings } from '#replica/sync/commit/announced-settings.ts'
import { digestOf, type RecordRef } from '#cluster/feed/codec/truncation.ts'

/** Maximum number of blocks in one transaction. */
const BLOCKS_PER_COMMIT_MAX = 64
/** Buffered bytes at which a commit is forced, even if nothing has been decided. */
const UNWRITTEN_BYTES_MAX = 8_000_000
/** Buffered records at which a commit is forced, even if nothing has been decided. */
const UNWRITTEN_RECORDS_MAX = 1_000
/**
 * The longest that a lower head of a dev node is held back. It is short, because after `evm_revert` a user
 * waits for the lower head. It is not zero, because `anvil_reorg` passes through lower heads too.
 */
const REWIND_HOLD_MS = 500

export interface ApplierOptions extends CommitWriterOptions {
  /** The state history window. */
  readonly horizon: Horizon
  readonly verify: VerifyMode
}

export interface ApplierDeps
  extends Omit<CommitWriterDeps, 'frames'>,
    Pick<CompactorDeps, 'blockWindow' | 'stateBytesMax' | 'conditions' | 'isDiskLow'> {
  readonly forks?: ForkTracker | undefined
  readonly settings?: AnnouncedSettings | undefined
  /**
   * Notifies the RPC threads of a change, with the heads decided since the last call and the moves that led
   * to them. A move is reported only once it is committed.
   */
  readonly moved: (decided: readonly HeadContext[], moves: readonly HeadMove[]) => void
}

/**
 * Applies feed records to the store, synchronously. Pass records in feed order to `apply` or `buffer`, call
 * `compact` while idle, and create a new applier once `wasReset` returns true.
 */
export class Applier {
  readonly #deps: ApplierDeps
  readonly #machine: FeedMachine
  readonly #stepMachine: AnnouncingStep
  readonly #sideChain: SideChainStore
  readonly #hold: ReorgHold
  readonly #reportAlarm: ReturnType<typeof createAlarmLog>
  readonly #frames: UnappliedFrames
  readonly #writer: CommitWriter
  readonly #compactor: Compactor

  /** The next position to read. */
  #position: number
  /** The value of `#position` at the last commit. */
  #writtenPosition: number
  #lastRecord: Uint8Array | undefined
  /** The position of the last record that moved the head or finality. */
  #decidedAt: number

  /** The head change that has been decided but not committed. */
  #pending = new PendingHeadChange()
  /** An estimate of the rows that `#pending` writes. */
  #pendingRows = 0
  /**
   * True if finality has moved, the feed's schema has changed, or fork choice has found that two masters differ about
   * a block, which must be stored.
   */
  #mustCommit = false

  /** The heads that have been decided since the RPC threads were last notified. */
  #decided: HeadContext[] = []
  /**
   * The head moves since the RPC threads were last notified. Moves to a held-back head wait until that head
   * is committed.
   */
  readonly #moves = new HeadMoveQueue()

  /** Set while the decided chain contains a frame that has failed verification. */
  #halted: (BadFrame & { readonly reason: string }) | undefined
  /** Set when the feed has skipped to a newer start block. */
  #reset: StoreReset | undefined
  #wasReset = false
  #isClosed = false

  constructor(options: ApplierOptions, deps: ApplierDeps, start: StartingPoint) {
    this.#deps = deps
    this.#machine = start.machine
    this.#stepMachine = announcingStep(start.machine, deps)
    this.#sideChain = start.sideChain
    this.#frames = new UnappliedFrames(start.sideChain, options.verify, deps)
    this.#writer = new CommitWriter(options, { ...deps, frames: this.#frames }, start)

    this.#position = start.position
    this.#writtenPosition = start.position
    this.#decidedAt = start.decidedAt
    this.#compactor = new Compactor(options.horizon, deps)
    if (start.plan !== undefined) this.#pending = PendingHeadChange.of(start.plan)
    this.#hold = new ReorgHold(deps.clock, () => withView(deps.store, headerBlockTimeMs))
    this.#reportAlarm = createAlarmLog(deps)
  }

  /** Returns the next position to read. */
  position(): number {
    return this.#position
  }

  /** Returns the last record that this applier has processed, which the store may not reflect yet. */
  lastRead(): RecordRef | undefined {
    return this.#lastRecord && { position: this.#position - 1, digest: digestOf(this.#lastRecord) }
  }

  /** Stops other tasks from writing through this applier, because another one will replace it. */
  close(): void {
    this.#isClosed = true
  }

  /** Returns why the applier is halted, or undefined if it is not. */
  halted(): string | undefined {
    return this.#halted?.reason
  }

  /** Returns the frame at which the applier is halted, or undefined if it is not. */
  badFrame(): BadFrame | undefined {
    return this.#halted && { number: this.#halted.number, producer: this.#halted.producer }
  }

  /** Returns true if no reorg can remove the bad frame any more. Further records are then ignored. */
  isPermanentlyHalted(): boolean {
    if (this.#halted === undefined) return false

    // Fork choice undoes no block at or below `floor`, which follows finality, and none that is more than
    // 1,024 blocks below the head. `sideBlocksRetainedAbove` returns the higher of these two limits.
    const { floor, head } = this.#decidedHeads()
    return this.#halted.number <= sideBlocksRetainedAbove(floor.number, head.number)
  }

  /** Returns true if the feed comes from a dev node, whose head may be rewound. */
  followsDevNode(): boolean {
    return this.#machine.allowRewind()
  }

  /** Returns the first block for which two masters have published different changes, if any. */
  mismatch(): Mismatch | undefined {
    return this.#machine.mismatch()
  }

  /**
   * Returns true if the store was reset to a newer start block. A new applier must continue from its
   * position.
   */
  wasReset(): boolean {
    return this.#wasReset
  }

  /**
   * While a lower head is held back, returns the milliseconds until `flush` is due even if no record arrives.
   */
  heldForMs(): number | undefined {
    return this.#hold.isHolding() && this.#halted === undefined ? this.#holdMs() : undefined
  }

  /** Processes records and commits their decisions. Retrying a batch that failed resumes where it stopped. */
  apply(records: readonly LogRecord[]): void {
    this.buffer(records)
    this.flush()
  }

  /** Processes records, but commits only when enough has accumulated. Use it when more records are ready. */
  buffer(records: readonly LogRecord[]): void {
    if (this.#reset === undefined) this.#buffer(records)
    if (this.#reset !== undefined) this.#resetStore(this.#reset)
  }

  #buffer(records: readonly LogRecord[]): void {
    this.#finishPlan()
    for (const { position, bytes } of records) {
      if (position < this.#position) continue

      // While a bad frame is known, commit each decision separately, so that the store stops at the last decision
      // before that frame. Do the same if the store has a trie, which detects a bad frame only when it is applied.
      const needsRootCheck = !this.#pending.isEmpty() && this.#deps.store.keepsTrie()
      if (needsRootCheck || this.#sideChain.hasRejected() || this.#isFull()) this.flush()
      if (this.isPermanentlyHalted()) return

      assert(position === this.#position, 'records arrive in order, without gaps')
      this.#step(position, bytes)
      if (this.#reset !== undefined) return
    }
  }

  /** Commits all pending decisions, unless the head must still be held back. */
  flush(): void {
    if (this.#wasReset) return
    this.#finishPlan()

    // Take the decided heads even if nothing is committed, so that gateways are not notified of a held-back head.
    const decided = this.#decided
    this.#decided = []
    if (this.#halted !== undefined || this.#isHeld()) return

    const bad = this.#pending.apply.find(({ hash }) => this.#sideChain.rejectionReason(hash) !== undefined)
    if (bad !== undefined) return this.#halt(bad)

    const isDecided = !this.#pending.isEmpty() || this.#mustCommit
    if (isDecided || this.#isBufferFull()) this.#write()
    if (this.#halted !== undefined) return

    const { sharedStatus, metrics, moved } = this.#deps
    sharedStatus.setApplied(this.#position)
    metrics.position.set(this.#position)
    moved(decided, this.#moves.drain())
  }

  /** Returns the milliseconds until `compact` should be called. */
  compactInMs(): number {
    return this.#compactor.waitMs()
  }

  /**
   * Runs one small step of upkeep, such as indexing logs or pruning history (compaction.ts). Call it when no
   * record is waiting. Returns true while there is more to do.
   */
  compact(): boolean {
    assert(!this.#writer.hasPlan(), 'compaction does not run during a multi-transaction commit')
    return this.#compactor.step((change) => this.#writer.commit(change, 'reserve'))
  }

  /** Reports whether other tasks may write the store now. */
  canCommit(): boolean {
    return !this.#isClosed && this.#reset === undefined && !this.#writer.hasPlan()
  }

  /**
   * Commits a change that moves no head. Returns false if the store cannot be written now. The commit is
   * allowed even if less than `--min-free-disk` is free, so a task that adds data must itself check the free
   * space.
   */
  tryCommit(change: (writer: StoreWriter) => void): boolean {
    if (!this.canCommit()) return false
    this.#writer.commit(change, 'reserve')
    this.#compactor.wake()
    return true
  }

  /** Passes one record through fork choice, and collects the resulting decisions. */
  #step(position: number, bytes: Uint8Array): void {
    const { body, ...envelope } = decodeRecord(bytes)
    if (body.kind === 'heartbeat')
      this.#deps.forks?.onHeartbeat(envelope.producer, body, (change) => this.tryCommit(change))
    this.#deps.settings?.onRecord({ producer: envelope.producer, body })
    this.#mustCommit ||= body.kind === 'schemaRaise'

    const effects = this.#stepMachine(position, { ...envelope, body })
    for (const effect of effects)
      if (effect.kind === 'rebased')
        this.#reset = planReset({ position, bytes }, effect.rebase, this.#machine)
      else this.#handleEffect(effect, body, position)

    if (this.#decidedAt === position) this.#decided.push({ position, ...this.#decidedHeads() })
    if (this.#decided.length > PASSED_HEADS_MAX) this.#decided.shift()

    this.#position = position + 1
    this.#lastRecord = bytes
  }

  /**
   * Resets the store to the feed's new start block, and discards uncommitted decisions. The RPC threads are
   * notified of a `cut`, a head move that lists no blocks.
   */
  #resetStore(reset: StoreReset): void {
    if (this.#wasReset) return
    resetStore(this.#deps, reset)
    this.#wasReset = true

    const { position } = reset
    this.#deps.sharedStatus.setApplied(this.#position)
    this.#deps.moved([{ position, ...this.#decidedHeads() }], [{ position, change: 'cut' }])
  }

  /**
   * Acts on one result of fork choice. Frames, and the *parts* in which a large one arrives, are kept until
   * they are applied or dropped. Moves of the head and of finality are collected for the next commit.
   */
  #handleEffect(effect: Exclude<FeedEffect, { kind: 'rebased' }>, body: RecordBody, position: number): void {
    switch (effect.kind) {
      case 'partKept':
        assert(body.kind === 'framePart', 'parts come from part records')
        this.#sideChain.keepPart(effect.producer, effect.index, Uint8Array.from(body.bytes))
        return
      case 'partsDropped':
        this.#sideChain.dropParts(effect.producer)
        return
      case 'frameComplete':
        if (this.#isBehindHalt(effect.frame)) this.#frames.skip(effect.frame)
        else this.#frames.add(effect.frame)
        return
      case 'headMoved':
        if (effect.undo.some(({ number }) => number === this.#halted?.number)) this.#halted = undefined
        this.#pending.move(effect.undo, effect.apply)
        this.#moves.push(position, effect)
        for (const block of [...effect.undo, ...effect.apply])
          this.#pendingRows += estimateRows(this.#frames.decoded(block))
        this.#decidedAt = position
        return
      case 'finalityMoved':
        this.#mustCommit = true
        this.#decidedAt = position
        return
      case 'sideDropped':
        this.#pending.drop(effect.blocks)
        return
      case 'alarm':
        this.#mustCommit ||= effect.alarm.code === 'mismatch'
        // Report alarms only after catch-up, because older ones were reported when their records were new.
        if (this.#deps.sharedStatus.isReady()) this.#reportAlarm(effect.alarm)
        return
      case 'adopted':
        assert(false, 'a feed is adopted only when its store is created')
    }
  }

  /** Returns true if a frame descends from the bad frame at which the applier is halted. */
  #isBehindHalt({ block, parent }: CompleteFrame): boolean {
    if (this.#halted === undefined || block.number <= this.#halted.number) return false
    return (
      this.#sideChain.rejectionReason(parent) !== undefined ||
      this.#pending.apply.some(({ hash }) => hash === parent)
    )
  }

  /** Returns the milliseconds for which the decided head must still be held back, or 0. Starts or ends the hold. */
  #holdMs(): number {
    const maxMs = this.#machine.allowRewind() ? REWIND_HOLD_MS : Number.POSITIVE_INFINITY
    return this.#hold.waitMs(this.#writer.head().number, this.#decidedHeads().head.number, maxMs)
  }

  /** Returns true if the decided head is held back, and counts each new hold. */
  #isHeld(): boolean {
    const wasHolding = this.#hold.isHolding()
    const isHeld = this.#holdMs() > 0
    if (isHeld && !wasHolding) this.#deps.metrics.reorgsDeferred.add(1)
    return isHeld
  }

  #decidedHeads(): FeedHeads {
    const heads = this.#machine.heads()
    assert(heads !== undefined, 'an applier starts after the generation record')
    return heads
  }

  /** Returns true if enough has accumulated for one transaction. */
  #isFull(): boolean {
    return (
      this.#pending.apply.length >= BLOCKS_PER_COMMIT_MAX ||
      this.#pendingRows >= this.#writer.bufferedRowsMax() ||
      this.#isBufferFull()
    )
  }

  /** Returns true if so many records are uncommitted that they must be written even without a decision. */
  #isBufferFull(): boolean {
    return (
      this.#position - this.#writtenPosition >= UNWRITTEN_RECORDS_MAX ||
      this.#sideChain.newBytes() >= UNWRITTEN_BYTES_MAX
    )
  }

  /** Halts at a block whose frame was rejected when it arrived. */
  #halt({ hash, number }: BlockRef): void {
    const reason = this.#sideChain.rejectionReason(hash) ?? ''
    this.#haltAt(number, `block ${number} ${hash} failed verification: ${reason}`)
  }

  #haltAt(number: number, reason: string): void {
    const block = this.#pending.apply.find((one) => one.number === number)
    const producer = block && this.#machine.firstFrame(block.hash)?.producer
    this.#halted = { number, reason, producer }
  }

  /** Commits the pending head change in one transaction, or in several if it is too large. */
  #write(): void {
    const read = { position: this.#position, decidedAt: this.#decidedAt, lastRecord: this.#lastRecord }
    const outcome = this.#writer.write(this.#pending, read)
    switch (outcome.kind) {
      case 'committed':
        return this.#written(outcome)
      case 'wrongRoot':
        return this.#haltAt(outcome.number, outcome.reason)
      case 'planned':
        this.#deps.moved([], [])
        return this.#finishPlan()
    }
  }

  /** Completes a head change that takes several transactions, if one is in progress. */
  #finishPlan(): void {
    const committed = this.#writer.finishPlan(this.#decidedAt)
    if (committed !== undefined) this.#written(committed)
  }

  /** Reports a committed head change, and clears the pending state. */
  #written({ from, heads }: Committed): void {
    const { undo, apply } = this.#pending
    const wasHeld = this.#hold.isHolding()
    reportHeadChange(this.#deps, { from, heads, undone: undo.length, applied: apply.length, wasHeld })

    if (wasHeld) this.#hold.released()

    // Let the hold measure the time between blocks, except during catch-up, when they arrive as fast as they
    // are read.
    if (this.#deps.sharedStatus.isReady() && apply.length > 0) this.#hold.applied(heads.head.number)
    this.#compactor.written(apply.length, this.#pendingRows)
    if (heads.head.hash !== from.hash) this.#deps.sharedStatus.setHeadAtMs(this.#deps.clock.wallMs())

    this.#writtenPosition = this.#position
    this.#sideChain.written(this.#pending.obsoleteAfter())
    this.#pending = new PendingHeadChange()
    this.#pendingRows = 0
    this.#mustCommit = false
    this.#frames.committed()
  }
}

/** Queues head moves (the blocks removed and added) until the RPC threads are notified of them. */
class HeadMoveQueue {
  #moves: HeadMove[] = []

  /** Queues a move. One with too many blocks to list becomes a `cut`, whose receiver must request them by range. */
  push(position: number, { join, undo, apply, isDirect }: Extract<FeedEffect, { kind: 'headMoved' }>): void {
    const change =
      undo.length + apply.length > MOVE_BLOCKS_MAX ? 'cut' : { join, removed: undo, added: apply }
    this.#moves.push({ position, change, ...(isDirect && { isDirect }) })
    if (this.#moves.length > RETAINED_MOVES_MAX) this.#moves.shift()
  }

  drain(): readonly HeadMove[] {
    return this.#moves.splice(0)
  }
}
