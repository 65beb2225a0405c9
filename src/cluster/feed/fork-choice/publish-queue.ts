/**
 * A master's queue of frames and head events, and the rules that let masters publish each block only once
 * (docs/internals/fork-choice.md). A head event is a record with the head, safe and finalized blocks of the
 * master's node.
 *
 * Every master proves every block. Shortly before it expects the proof, it claims the block, by announcing on
 * the feed that it will publish it. The first claimant has rank 0 for that block (`claims.ts`) and publishes
 * immediately. A master of rank r waits for r grace periods, each long enough for an append to be read back
 * from the feed.
 *
 * A master skips a frame only after reading back a complete frame of the same block with the same delta, so
 * no block is lost if a master dies mid-frame. The queue's order is the feed's order: parents precede
 * children, and a head follows its frame. Time, rank and the set of complete frames are passed in as
 * arguments.
 */
import { type BlockWindow, windowBlocks } from '#ethereum/chain/block/window.ts'
import { type BlockRef, sameBlock } from '#ethereum/chain/block/block-ref.ts'
import type { Level } from '#ethereum/chain/block/frame.ts'
import { assert } from '#base/lib/assert.ts'
import type { Hex } from '#base/lib/bytes.ts'
import type { HeadEvent } from '#cluster/feed/records/records.ts'

/**
 * The most proven frames that are not on the feed yet. At the limit the master stops proving, while its node goes on
 * pruning states, so this is how long the feed may be down at no cost.
 */
export const QUEUED_FRAMES: BlockWindow = { blocks: 64, minMs: 120_000 }
/** The most bytes of those frames, plus one frame. */
const QUEUED_BYTES_MAX = 256 * 1024 * 1024
/** Maximum size of the frames in one append. A larger frame is still appended, on its own. */
export const APPEND_BYTES_MAX = 8 * 1024 * 1024
/**
 * Maximum number of appended frames that are tracked until they are read back. An evicted frame may be
 * published twice.
 */
const UNCONFIRMED_MAX = 1_024
/**
 * A pause between two publishing decisions that is longer than this means that the process was suspended, and
 * that its view of the feed is stale. A running master decides at least once per heartbeat, which is more
 * often.
 */
export const SUSPENDED_AFTER_MS = 1_500
/**
 * Number of consecutive reads slower than `SUSPENDED_AFTER_MS` after which the master blames the feed rather
 * than a suspension. It then stops rereading, because another read would be no fresher.
 */
const SLOW_READS_MAX = 2
/**
 * A block is claimed this long before its proof can be expected, so that the claim is read back meanwhile. With an
 * earlier claim, a master that proves slowly would hold up a faster one.
 */
const CLAIM_LEAD_MS = 50
/**
 * Number of recent proving times that are kept. The next proof is expected to take as long as the shortest.
 */
const PROVING_TIMES_MAX = 8

type FrameKey = Pick<ProvenFrame, 'block' | 'deltaHash'>

/** A proven frame, ready for the feed. */
export interface ProvenFrame {
  readonly block: BlockRef
  readonly deltaHash: Hex
  readonly level: Level
  readonly withoutRules?: boolean | undefined
  readonly bytes: Uint8Array
}

/** The properties of a frame on which a master's rank for it depends. */
export type Candidate = Pick<ProvenFrame, 'block' | 'level' | 'withoutRules'>

/** A master's rank for one frame. */
export interface Turn {
  readonly rank: number
  /** True if no master has claimed the block yet, and this one may. */
  readonly isClaimable?: boolean
}

export type QueueItem<F extends ProvenFrame> =
  | { readonly kind: 'frame'; readonly frame: F; readonly provenMs: number }
  | { readonly kind: 'head'; readonly event: HeadEvent }

/** The inputs to a publishing decision. */
export interface PublishContext {
  readonly nowMs: number
  /**
   * Returns the master's rank for a frame. It is undefined while the feed has no record from this master,
   * because the other masters cannot take it into account yet.
   */
  readonly turn: (frame: Candidate) => Turn | undefined
  readonly graceMs: number
  /**
   * When the current connection to the feed was opened. Earlier time does not count towards the grace period,
   * because no master could publish.
   */
  readonly openSinceMs: number
  /** Checks whether the feed still lacks this frame. See {@link CompleteFrames.needs}. */
  readonly needs: (block: BlockRef, deltaHash: Hex) => boolean
}

export type PublishAction<F extends ProvenFrame> =
  | { readonly kind: 'nothing' }
  /** Wait until this time. Infinity: wait until a record is read back. */
  | { readonly kind: 'wait'; readonly untilMs: number }
  /**
   * The grace period is over. Read the feed to its end, call `caughtUp`, and call `next` again: this master
   * must publish every frame that is still missing.
   */
  | { readonly kind: 'catchUp' }
  /** Append these items together and in this order, then call `appended` or `lost`. */
  | { readonly kind: 'append'; readonly items: readonly QueueItem<F>[] }

/**
 * Queues a master's proven frames and head events, and decides when to append them to the feed. It performs
 * no I/O: the caller executes the action that `next` returns.
 */
export class PublishQueue<F extends ProvenFrame> {
  #items: QueueItem<F>[] = []
  /** The number of items, from the first on, that are being appended. */
  #appending = 0
  /** Frames that were appended but not read back yet. */
  #unconfirmed: FrameKey[] = []

  /** The node's latest head, safe and finalized blocks. */
  #head: BlockRef | undefined
  #safe: BlockRef | undefined
  #finalized: BlockRef | undefined

  /** When the last read to the end of the feed began. */
  #caughtUpMs = Number.NEGATIVE_INFINITY
  /** When `next` was last called. */
  #polledMs: number | undefined
  /** When the process last resumed after a suspension. */
  #resumedMs = Number.NEGATIVE_INFINITY
  /** The number of consecutive reads of the feed that took longer than `SUSPENDED_AFTER_MS`. */
  #slowReads = 0

  /** The block that is being proven. */
  #proving: { readonly block: BlockRef; readonly sinceMs: number } | undefined
  #provingTimesMs: number[] = []
  /**
   * The level of the last proven frame, and whether it was derived without trusted rules. A block that is
   * claimed before its proof is assumed to be alike in both.
   */
  #lastKind: Omit<Candidate, 'block'> = { level: 'root' }
  /**
   * The last head event that was sent. A claim is sent as a copy of it, because older releases would reject a
   * new kind of record.
   */
  #sentHead: HeadEvent | undefined
  /** The claims that were sent for unpublished blocks, and when each was acknowledged. */
  #claims: { readonly block: BlockRef; appendedMs?: number }[] = []

  /** Reports that the master has begun to fetch and prove the node's new head. */
  expectFrame(block: BlockRef, nowMs: number): void {
    // Forget the proving times if the last proof produced no frame. The next block is then not claimed before
    // it is proven, so other masters do not wait for a frame that may not come.
    if (this.#proving !== undefined) this.#provingTimesMs = []
    this.#proving = { block, sinceMs: nowMs }
  }

  /** Adds a proven block. Parents must come before children. */
  addFrame(frame: F, nowMs: number): void {
    const { block, level, withoutRules } = frame
    if (this.#proving?.block.hash === block.hash) {
      const provingMs = nowMs - this.#proving.sinceMs
      this.#provingTimesMs = [...this.#provingTimesMs, provingMs].slice(-PROVING_TIMES_MAX)
    }
    this.#proving = undefined
    this.#lastKind = { level, withoutRules }

    const isQueued = this.#items.some((item) => item.kind === 'frame' && sameFrame(item.frame, frame))
    if (isQueued || this.#unconfirmed.some((unconfirmed) => sameFrame(unconfirmed, frame))) return
    this.#items.push({ kind: 'frame', frame, provenMs: nowMs })
  }

  /** Reports a new head of the node. Its block must already be proven, by this process or an earlier one. */
  addHead(head: BlockRef): void {
    this.#head = head
    const finality = {
      ...(this.#safe && { safe: this.#safe }),
      ...(this.#finalized && { finalized: this.#finalized }),
    }

    // Replace the last item if it is an unsent event for the same head.
    const last = this.#items.at(-1)
    const replaced = last?.kind === 'head' && this.#isUnsent(last) && sameBlock(last.event.head, head)
    if (replaced) this.#items.pop()
    this.#items.push({ kind: 'head', event: { kind: 'headEvent', head, ...finality } })
  }

  /** Updates the node's safe and finalized blocks. A change is published with the last head. */
  setFinality(safe: BlockRef | undefined, finalized: BlockRef | undefined): void {
    const newSafe = safe ?? this.#safe
    const newFinalized = finalized ?? this.#finalized
    if (newSafe?.hash === this.#safe?.hash && newFinalized?.hash === this.#finalized?.hash) return

    this.#safe = newSafe
    this.#finalized = newFinalized
    if (this.#head !== undefined) this.addHead(this.#head)
  }

  /**
   * Drops frames that were read back. Returns the number of queued frames that were dropped because the feed
   * already has them.
   */
  dropPublished({ needs }: PublishContext): number {
    assert(this.#appending === 0, 'frames must not be dropped during an append')

    const before = this.#items.length
    this.#items = this.#items.filter(
      (item) => item.kind === 'head' || needs(item.frame.block, item.frame.deltaHash),
    )
    this.#unconfirmed = this.#unconfirmed.filter(({ block, deltaHash }) => needs(block, deltaHash))
    return before - this.#items.length
  }

  /** Decides the next action. Call `dropPublished` first. */
  next(context: PublishContext): PublishAction<F> {
    assert(this.#appending === 0, 'only one append may be in flight')
    const { nowMs } = context
    this.#detectSuspension(context)
    for (const claim of this.#claims) claim.appendedMs ??= nowMs

    // Take items from the front of the queue, up to the first frame that must wait or that does not fit.
    const items: QueueItem<F>[] = []
    let bytes = 0
    let hold: PublishAction<F> | undefined
    for (const item of this.#items) {
      if (item.kind === 'frame') {
        hold = this.#hold(item.frame, item.provenMs, context)
        bytes += item.frame.bytes.length
        if (hold !== undefined || (bytes > APPEND_BYTES_MAX && items.length > 0)) break
      } else {
        this.#sentHead = item.event
      }
      items.push(item)
    }
    this.#appending = items.length
    if (items.length === 0 && hold?.kind === 'catchUp') return hold

    items.push(...this.#claim(context))
    if (items.length > 0) return { kind: 'append', items }

    // There is nothing to append, so wait for the first frame or the next claim, whichever is due earlier.
    const claimMs = this.#claimDueMs()
    const frameMs = hold?.kind === 'wait' ? hold.untilMs : Infinity
    if (claimMs > nowMs && claimMs < frameMs) return { kind: 'wait', untilMs: claimMs }
    return hold ?? { kind: 'nothing' }
  }

  /** Reports that the feed has acknowledged the append. Its frames are remembered until they are read back. */
  appended(): void {
    const sent = this.#items.splice(0, this.#appending)
    this.#appending = 0

    for (const item of sent) {
      if (item.kind !== 'frame') continue
      const { block, deltaHash } = item.frame
      this.#unconfirmed = [...this.#unconfirmed.slice(1 - UNCONFIRMED_MAX), { block, deltaHash }]
    }
  }

  /**
   * Reports an append of unknown outcome, or a reconnection to the feed. The queue forgets what it has sent,
   * and from then on relies only on the records that are read back.
   */
  lost(): void {
    this.#appending = 0
    this.#unconfirmed = []
    this.#claims = []
    this.#sentHead = undefined
  }

  /** Reports that the feed was read to its end, in a read that began at `startedMs`. */
  caughtUp(startedMs: number): void {
    this.#caughtUpMs = startedMs
  }

  isEmpty(): boolean {
    return this.#items.length === 0
  }

  /** True while the queue is full. The master then proves no more blocks. */
  isFull(blockTimeMs: number | undefined): boolean {
    const framesMax = windowBlocks(QUEUED_FRAMES, blockTimeMs)
    const frames = this.#items.filter((item) => item.kind === 'frame')
    const bytes = frames.reduce((sum, { frame }) => sum + frame.bytes.length, 0)
    return frames.length >= framesMax || this.#items.length >= 2 * framesMax || bytes >= QUEUED_BYTES_MAX
  }

  /**
   * Sets `#resumedMs` if the time since the last decision shows that the process was suspended. If
   * `SLOW_READS_MAX` long pauses in a row were spent reading the feed, the feed is slow, and the pause does
   * not count as a suspension.
   */
  #detectSuspension({ nowMs, openSinceMs }: PublishContext): void {
    const isLate = nowMs - (this.#polledMs ?? openSinceMs) > SUSPENDED_AFTER_MS
    const wasReading = this.#caughtUpMs === this.#polledMs
    this.#slowReads = isLate && wasReading ? this.#slowReads + 1 : 0

    if (isLate && this.#slowReads < SLOW_READS_MAX) this.#resumedMs = nowMs
    this.#polledMs = nowMs
  }

  /**
   * Returns the action that must precede publishing a frame, or undefined if it may be published now.
   *
   * Rank 0 publishes at once. Rank r waits for r grace periods, counted from the latest of the proof, the
   * append of its own claim, and the opening of the connection. It then reads the feed to its end, to see
   * whether the frame is still missing.
   */
  #hold(frame: F, provenMs: number, context: PublishContext): PublishAction<F> | undefined {
    const { nowMs, graceMs, openSinceMs } = context
    const turn = context.turn(frame)
    if (turn === undefined) return { kind: 'wait', untilMs: Number.POSITIVE_INFINITY }

    // If the block is still unclaimed and this master can send a claim, which takes an earlier head event to
    // copy, wait one extra grace period for that claim to be read back. This applies even at rank 0.
    const rank = turn.isClaimable && this.#sentHead !== undefined ? turn.rank + 1 : turn.rank
    const claimedMs = this.#claims.find(({ block }) => sameBlock(block, frame.block))?.appendedMs ?? provenMs
    const graceOverMs =
      rank === 0 ? Number.NEGATIVE_INFINITY : Math.max(provenMs, claimedMs, openSinceMs) + rank * graceMs

    // Read the feed to its end after the grace period, and also after a suspension, during which other masters may have
    // published the block.
    const dueMs = Math.max(graceOverMs, this.#resumedMs)
    if (nowMs < dueMs) return { kind: 'wait', untilMs: dueMs }
    return this.#caughtUpMs < dueMs ? { kind: 'catchUp' } : undefined
  }

  /** Returns a head event with the claims that are due, if there are any, and marks them as sent. */
  #claim({ nowMs, turn }: PublishContext): QueueItem<F>[] {
    if (this.#sentHead === undefined) return []

    // Collect the frames that stay in the queue, and the block that is being proven if its claim is due.
    const due = this.#items
      .slice(this.#appending)
      .filter((item) => item.kind === 'frame')
      .map((item): Candidate => item.frame)
    if (this.#proving && nowMs >= this.#claimDueMs())
      due.push({ ...this.#lastKind, block: this.#proving.block })

    // Forget the claims of all other blocks, and find the blocks that still need a claim.
    this.#claims = this.#claims.filter((claim) => due.some(({ block }) => sameBlock(block, claim.block)))
    const unclaimed = due.filter(
      (frame) => !this.#claims.some(({ block }) => sameBlock(block, frame.block)) && turn(frame)?.isClaimable,
    )
    if (unclaimed.length === 0) return []

    this.#claims.push(...unclaimed.map(({ block }) => ({ block })))
    const claims = unclaimed.map(({ block }) => block.hash)
    return [{ kind: 'head', event: { ...this.#sentHead, claims } }]
  }

  /**
   * Returns when to claim the block that is being proven: `CLAIM_LEAD_MS` before its proof would end if it
   * took the shortest recent time. Returns Infinity if there is no such block, or no proving time is known.
   */
  #claimDueMs(): number {
    return (this.#proving?.sinceMs ?? Infinity) + Math.min(...this.#provingTimesMs) - CLAIM_LEAD_MS
  }

  #isUnsent(item: QueueItem<F>): boolean {
    return this.#items.indexOf(item) >= this.#appending
  }
}

function sameFrame(a: FrameKey, b: FrameKey): boolean {
  return sameBlock(a.block, b.block) && a.deltaHash === b.deltaHash
}
