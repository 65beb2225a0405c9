/**
 * Returns a store to a feed that has lost records which the store has applied (docs/decisions/0094).
 *
 * The store is not rolled back, because its base state and its callers rely on its finalized block. Instead,
 * a second instance of fork choice (the *replay*) starts from a *checkpoint*, a state of fork choice that the
 * store saved at a record that the feed still has. It runs until the masters have published as much as was
 * lost. One ordinary head change then leads from the store's chain to the feed's.
 *
 * A frame is published in one or more *parts*, and is *unfinished* until its last part is on the feed. Parts
 * and frames wait in the *side-chain store* until their block is canonical.
 *
 * Invariant: nothing is written before the commit of that head change, so an interrupted attempt is simply
 * repeated.
 */
import { type BlockHash, type BlockRef, describeBlock } from '#ethereum/chain/block/block-ref.ts'
import { isHealFrame } from '#ethereum/chain/block/frame.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import type { CompleteFrame, FeedEffect } from '#cluster/feed/fork-choice/effects.ts'
import {
  createFeedMachine,
  type FeedHeads,
  type FeedMachine,
  restoreFeedMachine,
} from '#cluster/feed/fork-choice/machine.ts'
import { RETAINED_BLOCKS, sideBlocksRetainedAbove } from '#cluster/feed/fork-choice/tree.ts'
import type { FramePart, Generation, RecordBody } from '#cluster/feed/records/records.ts'
import { lastCommon } from '#cluster/feed/codec/truncation.ts'
import type { LogRecord, RecordLog } from '#base/io/record-log/record-log.ts'
import { concatBytes, fromHex, toHex, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { type FeedCheckpoint, readFeedCheckpoints } from '#replica/sync/commit/feed-checkpoints.ts'
import { planReset, resetStore } from '#replica/sync/commit/reset-store.ts'
import { PendingHeadChange } from '#replica/sync/reorg/pending-head-change.ts'
import { UnappliedFrames } from '#replica/sync/side-chain/unapplied-frames.ts'
import { NO_REJOIN_PROGRESS, type RejoinProgress } from '#store/progress/shared-status.ts'
import { withView } from '#store/store.ts'
import type { ApplierDeps, ApplierOptions } from './applier.ts'
import { CommitWriter } from './commit-writer.ts'
import { readStartingPoint, type StartingPoint } from './starting-point.ts'

/**
 * The store waits for the feed's finalized block to reach its own, but only until the feed's head is this
 * many blocks above the store's.
 */
const FINALITY_WAIT_BLOCKS = 64

type Options = ApplierOptions & { readonly isLocalStore?: boolean | undefined }
type Deps = ApplierDeps & { readonly feed: RecordLog; readonly onRecords: () => void }

/**
 * Reads the feed until the store can continue on it. The store must have no unfinished commit.
 *
 * @throws Fault feed/too-old, feed/replaced, store/*, the errors of the feed, and the signal's reason
 */
export async function rejoinFeed(options: Options, deps: Deps, signal: AbortSignal): Promise<void> {
  const { feed, store, sharedStatus } = deps

  // Find the last checkpoint that the feed still has. Prefer one without an unfinished frame, because a
  // checkpoint does not keep the parts of such a frame. If there is none, replay an untrimmed feed from its
  // start, and for a trimmed feed accept any checkpoint.
  const checkpoints = withView(store, readFeedCheckpoints)
  const isTrimmed = (await feed.bounds()).first > 0
  const whole = checkpoints.filter((one) => machineAt(one).unfinished().size === 0)
  const common =
    (await lastCommon(feed, whole)) ?? (isTrimmed ? await lastCommon(feed, checkpoints) : undefined)
  if (common === undefined && isTrimmed)
    throw new Fault(
      'feed/too-old',
      "the feed has lost or trimmed every record at which this store has a checkpoint: delete the store's directory",
      { needsRebuild: true },
    )

  const replay = new Replay(options, deps, common)
  try {
    for await (const records of feed.tail((common?.position ?? -1) + 1, signal)) {
      deps.onRecords()
      if (records.some((record) => replay.step(record))) return
      sharedStatus.setRejoinProgress(replay.progress())
    }
  } finally {
    sharedStatus.setRejoinProgress(NO_REJOIN_PROGRESS)
  }
  signal.throwIfAborted()
}

/** Restores the state of fork choice at a checkpoint. */
function machineAt({ machine, canonical }: FeedCheckpoint): FeedMachine {
  return restoreFeedMachine(utf8(machine), canonical)
}

/** Runs fork choice beside the store, and collects the frames that the store lacks. */
class Replay {
  readonly #options: Options
  readonly #deps: Deps

  /** The store's state, which stays unchanged during the replay. */
  readonly #stored: StartingPoint
  /** The hashes of the store's recent canonical blocks. */
  readonly #storedChain: Set<BlockHash>
  /**
   * The number of the highest block that the store cannot undo: fork choice's own floor (usually the
   * finalized block), or the block `RETAINED_BLOCKS` below the head if that is higher.
   */
  readonly #floor: number

  /** Fork choice on the feed as it is now. */
  readonly #machine: FeedMachine
  readonly #frames: UnappliedFrames
  /** Blocks that have a frame in the side-chain store, which the feed may not know. */
  readonly #side: BlockRef[]
  /** The feed position of the record that last decided the replay's heads. */
  #decidedAt: number

  /** The store's blocks from this number on must be applied again, because the feed heals a gap with other frames. */
  #reapplyFrom: number | undefined
  /** True if the feed and the store have different states at `#floor`, because one of them has that block in a gap. */
  #differsAtFloor = false
  /**
   * True if a master may depend on this store to publish further blocks, so that waiting for finality could deadlock.
   * That holds for a master's local store, and for a store from whose trie a master heals a gap.
   */
  #mayBlockMaster: boolean

  constructor(options: Options, deps: Deps, from: FeedCheckpoint | undefined) {
    this.#options = options
    this.#deps = deps
    this.#mayBlockMaster = options.isLocalStore === true

    this.#stored = readStartingPoint(deps.store)
    const { machine, sideChain, heads } = this.#stored
    this.#storedChain = new Set(machine.canonical().map(({ hash }) => hash))
    this.#floor = sideBlocksRetainedAbove((machine.heads() as FeedHeads).floor.number, heads.head.number)
    this.#side = machine.side().map(({ block }) => block)

    this.#machine = from === undefined ? createFeedMachine() : machineAt(from)
    this.#decidedAt = from?.decidedAt ?? 0
    this.#frames = new UnappliedFrames(sideChain, options.verify, deps)

    // Make the side-chain store match the replay's unfinished frames. The parts from before the checkpoint
    // are not available, so empty ones take their place.
    for (const producer of machine.unfinished().keys()) sideChain.dropParts(producer)
    for (const [producer, count] of this.#machine.unfinished())
      for (let index = 0; index < count; index++) sideChain.keepPart(producer, index, new Uint8Array())
  }

  /** Processes the next record. Returns true if the store has rejoined the feed, and continues after that record. */
  step(record: LogRecord): boolean {
    const decoded = decodeRecord(record.bytes)
    this.#mayBlockMaster ||= showsHealing(decoded.body) && this.#deps.store.keepsTrie()

    for (const effect of this.#machine.step(record.position, decoded)) {
      if (effect.kind === 'adopted' && !this.#isOwn(effect))
        throw replaced('belongs to another cluster or chain')

      // If the record gives the feed a new start block, the store may have to start over at that block.
      const start = startOf(effect)
      if (start && this.#resetTo(start, record)) return true

      if (start || effect.kind === 'headMoved' || effect.kind === 'finalityMoved')
        this.#decidedAt = record.position
      this.#collect(effect, decoded.body)
    }

    return this.#tryToRejoin(record)
  }

  /**
   * Moves the store to the feed's head once the feed is far enough, and returns whether it has done so. That takes
   * an ordinary head change, or a reset if the two differ at a block that the store cannot undo.
   *
   * @throws Fault feed/replaced if the head change still fails when the feed is `RETAINED_BLOCKS` ahead
   */
  #tryToRejoin(record: LogRecord): boolean {
    const feedHeads = this.#machine.heads() as FeedHeads
    const storeHeads = this.#stored.heads
    if (this.#differsAtFloor) return this.#resetAfterGap(feedHeads.head, record)

    // Wait until the feed's head is as high as the store's.
    const lead = feedHeads.head.number - storeHeads.head.number
    if (lead < 0) return false

    // Wait for some more blocks if the feed's finalized block is still lower than the store's.
    const isFinalityBehind = feedHeads.finalized.number < storeHeads.finalized.number
    if (isFinalityBehind && !this.#mayBlockMaster && lead < FINALITY_WAIT_BLOCKS) return false

    if (this.#commit(record)) return true
    if (lead > RETAINED_BLOCKS) throw replaced('has a chain that this store cannot follow')
    return false
  }

  progress(): RejoinProgress {
    const chain = this.#machine.canonical()
    const common = chain.findLast((block) => this.#has(block))
    return { feedHead: chain.at(-1)?.number ?? -1, common: common?.number ?? -1 }
  }

  /**
   * Returns true if the feed's first record, which defines its generation, names the store's cluster and
   * chain.
   */
  #isOwn({ cluster, generation }: FeedEffect & { kind: 'adopted' }): boolean {
    const identity = this.#deps.store.identity()
    return identity?.cluster === cluster && identity.genesisHash === generation.genesisHash
  }

  /**
   * Resets the store to the feed's new start block `base`, and discards its state. A feed gets a new start block
   * when its masters skip a gap that they cannot heal. The store is reset only if no frames connect that block
   * with its chain. Returns whether it has been reset.
   */
  #resetTo(
    { base, baseHeader, startBlock }: Pick<Generation, 'base' | 'baseHeader' | 'startBlock'>,
    record: LogRecord,
  ): boolean {
    if (startBlock === undefined || base.number < this.#floor || this.#has(base)) return false

    const rebase = { kind: 'rebase', after: this.#stored.heads.head, base, baseHeader, startBlock } as const
    resetStore(this.#deps, planReset(record, rebase, this.#machine))
    this.#deps.moved([], [{ position: record.position, change: 'cut' }])
    return true
  }

  /**
   * Resets the store to the feed's head `base`, because the two have different states at a block that the
   * store cannot undo. It waits until `base` is above both the gap and the store's head. Returns whether it
   * has reset the store.
   */
  #resetAfterGap(base: BlockRef, record: LogRecord): boolean {
    const machine = this.#machine
    const frame = this.#frames.decoded(base)

    // Also wait until no frame is unfinished or ahead of the head, because the reset would lose it.
    const isAtRest =
      machine.unfinished().size === 0 && machine.side().every(({ block }) => block.number <= base.number)
    if (!frame || !isAtRest) return false
    if (base.number <= Math.max(machine.healingTo(), this.#stored.heads.head.number)) return false

    const below = machine.canonical().slice(-RETAINED_BLOCKS, -1)
    const startBlock = {
      chainConfig: '',
      hashesBelow: concatBytes(...below.map(({ hash }) => fromHex(hash))),
    }
    return this.#resetTo({ base, baseHeader: frame.block.header.rlp, startBlock }, record)
  }

  /** Returns true if the store has this block, with the same state as the feed. */
  #has({ number, hash }: BlockRef): boolean {
    return this.#storedChain.has(hash) && number < (this.#reapplyFrom ?? Infinity)
  }

  /** Keeps the parts and frames that a decision of fork choice delivers. */
  #collect(effect: FeedEffect, body: RecordBody): void {
    const { sideChain } = this.#stored
    switch (effect.kind) {
      case 'partKept':
        // Drop any earlier parts when a frame begins. If the feed skips a gap, fork choice abandons them
        // without a `partsDropped`.
        if (effect.index === 0) sideChain.dropParts(effect.producer)
        return sideChain.keepPart(effect.producer, effect.index, Uint8Array.from((body as FramePart).bytes))
      case 'partsDropped':
        return sideChain.dropParts(effect.producer)
      case 'frameComplete':
        return this.#addFrame(effect.frame)
    }
  }

  /** Keeps a complete frame if the store may have to apply it. */
  #addFrame(frame: CompleteFrame): void {
    const { sideChain } = this.#stored
    const { block, producer, level } = frame

    // Treat a stored block as missing if the feed's frame for it leads to another state. Above the floor, the
    // store can undo the block and apply it again. At the floor it cannot, and will need a reset.
    if (this.#has(block) && !this.#hasStateAfter(frame)) {
      this.#storedChain.delete(block.hash)
      if (block.number > this.#floor) this.#reapplyFrom = block.number
      else if (block.number === this.#floor) this.#differsAtFloor = true
    }

    // Drop a frame that the store will not apply: one in a gap that the reset will skip, one for a block that
    // the store cannot undo, or one for a block that it has.
    const isSkippedByReset = this.#differsAtFloor && level === 'healing'
    if (isSkippedByReset || block.number <= this.#floor || this.#has(block))
      return sideChain.dropParts(producer)

    // If an earlier frame of this block was rejected, discard it, so that this one is tried.
    if (sideChain.rejectionReason(block.hash) !== undefined) sideChain.discard(block.hash)
    this.#frames.add(frame)
    this.#side.push(block)
  }

  /**
   * Returns true if the store has the state to which the feed's frame of a stored block leads. A frame of the
   * level `healing` is within a gap, and leads to only a part of its block's state. So there are three cases:
   * - If neither the stored frame nor the feed's is within a gap, the states are the same.
   * - If only one is, they differ.
   * - If both are, they are the same only if the frames make the same changes to the same parent state.
   */
  #hasStateAfter({ block, parent, level, deltaHash }: CompleteFrame): boolean {
    return withView(this.#deps.store, (view) => {
      const own = view.provenance(block.number)
      if (own?.level !== 'healing') return level !== 'healing'

      // A replica that holds only the `index` (transactions, receipts and logs) keeps no delta to compare.
      const isSameDelta = view.holds === 'index' || toHex(own.deltaHash) === deltaHash
      return level === 'healing' && isSameDelta && this.#storedChain.has(parent)
    })
  }

  /** Moves the store to the feed's head. Returns false if that needs a bad frame, or would undo a finalized block. */
  #commit({ position, bytes }: LogRecord): boolean {
    const stored = this.#stored
    const machine = this.#machine
    const decidedAt = this.#decidedAt

    // Find the blocks to undo and to apply, above the last block that both chains have in common.
    const join = machine.canonical().findLast((block) => this.#has(block))
    if (join === undefined || join.number < this.#floor) return false
    const above = (one: FeedMachine): BlockRef[] =>
      one.canonical().filter(({ number }) => number > join.number)
    const removed = above(stored.machine).reverse()
    const added = above(machine)
    if (added.some(({ hash }) => stored.sideChain.rejectionReason(hash) !== undefined)) return false

    // Drop the side-chain frames that the feed's fork choice does not know.
    const needed = new Set([...added, ...machine.side().map(({ block }) => block)].map(({ hash }) => hash))
    const change = new PendingHeadChange()
    change.move(removed, added, this.#reapplyFrom)
    change.drop([...this.#side, ...removed].filter(({ hash }) => !needed.has(hash)))

    const writer = new CommitWriter(
      this.#options,
      { ...this.#deps, frames: this.#frames },
      { ...stored, machine },
    )
    const outcome = writer.write(change, { position: position + 1, decidedAt, lastRecord: bytes })
    if (outcome.kind === 'wrongRoot') return false
    writer.finishPlan(decidedAt)

    this.#deps.log.info('rejoined the feed', {
      position,
      head: describeBlock(writer.head()),
      undone: removed.length,
    })
    return true
  }
}

/** Returns the record that sets the block at which the feed starts, if the effect comes from such a record. */
function startOf(effect: FeedEffect): Pick<Generation, 'base' | 'baseHeader' | 'startBlock'> | undefined {
  if (effect.kind === 'adopted') return effect.generation
  if (effect.kind === 'rebased') return effect.rebase
  return undefined
}

/** Returns true if a record shows that its master is healing a gap. */
function showsHealing(body: RecordBody): boolean {
  if (body.kind === 'framePart') return isHealFrame(body.level)
  return body.kind === 'heartbeat' && body.healing === true
}

function replaced(what: string): Fault {
  return new Fault(
    'feed/replaced',
    `the feed has lost records, and now ${what}: check the masters' nodes. If they are correct, delete the store's directory to resync`,
  )
}
