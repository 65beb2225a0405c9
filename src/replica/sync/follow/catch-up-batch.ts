/**
 * Applies one batch of finalized blocks during catch-up (catch-up.ts). Every record still passes through fork
 * choice and the side-chain store, as in the applier, but state is written in bulk and without history. Fork
 * schedules from heartbeats are stored before the blocks that need them.
 */
import type { Part } from '#chain/part.ts'
import { heldOf } from '#store/rows/held-frame.ts'
import { type BlockHash, type BlockRef, describeBlock } from '#chain/block/block-ref.ts'
import { isProven } from '#chain/block/frame.ts'
import { keccak256 } from '#wasm/keccak.ts'
import { assert } from '#lib/assert.ts'
import { Fault } from '#lib/fault.ts'
import type { Memory } from '#io/memory.ts'
import type { FeedEffect, WholeFrame } from '#feed/fork-choice/effects.ts'
import type { FramePart } from '#feed/records/records.ts'
import { type BlockRows, blockRows } from '#store/rows/block-rows.ts'
import { type BulkApply, inSnapshot } from '#store/store.ts'
import { decodeFrame } from '#feed/codec/frame.ts'
import { decodeRecord } from '#feed/codec/record.ts'
import { createAlarmLog } from '#replica/sync/commit/alarm-log.ts'
import type { ApplierOptions, ApplierParts } from './applier.ts'
import { encodeFeedProgress } from '#store/progress/feed-progress.ts'
import { type AnnouncingStep, announcingStep } from '#replica/sync/commit/announce.ts'
import { PendingSwitch } from '#replica/sync/commit/pending-switch.ts'
import { createWaitingBeats, type WaitingBeats } from '#replica/sync/commit/waiting-beats.ts'
import { type ReadyFrame, readyFrame, type ReadyRecord } from '#replica/sync/read-ahead/ready-frame.ts'
import { catchUpRoom } from '#replica/sync/read-ahead/room.ts'
import type { ReadyRecords } from '#replica/sync/read-ahead/ready-records.ts'
import type { StartingPoint } from './starting-point.ts'
import type { SettledBlock } from './survey.ts'

export interface TakingParts extends Omit<ApplierParts, 'moved'> {
  /** Available memory, which bounds the batch size. If undefined, only the fixed limits apply. */
  readonly memory?: Pick<Memory, 'read'> | undefined
}

export class Taking {
  readonly #options: ApplierOptions
  readonly #parts: TakingParts
  readonly #standing: StartingPoint
  readonly #stepMachine: AnnouncingStep
  /** The target block of an earlier run that was interrupted. */
  readonly #begun: number | undefined
  readonly #tellAlarm: ReturnType<typeof createAlarmLog>
  readonly #bulk: BulkApply
  readonly #pending = new PendingSwitch()
  /** Blocks that this batch has moved from the side-chain store to the canonical chain. */
  readonly #taken = new Map<BlockHash, { readonly number: number; readonly timestamp: number }>()
  readonly #beats: WaitingBeats
  /**
   * Complete frames of this batch that are not applied yet: their metadata, and the result if a reader has
   * checked them.
   */
  readonly #frames = new Map<
    BlockHash,
    { readonly named: WholeFrame; readonly ready: ReadyFrame | undefined }
  >()
  #decidedAt: number
  #verified: BlockRef
  #lastRecord: Uint8Array | undefined

  constructor(
    options: ApplierOptions,
    parts: TakingParts,
    standing: StartingPoint,
    begun: number | undefined,
  ) {
    this.#begun = begun
    this.#options = options
    this.#parts = parts
    this.#standing = standing
    this.#stepMachine = announcingStep(standing.machine, parts)
    this.#bulk = parts.store.bulk(catchUpRoom(parts.memory).batchBytesMax)
    this.#tellAlarm = createAlarmLog(parts)
    this.#beats = createWaitingBeats(this.#taken, parts)
    this.#decidedAt = standing.decidedAt
    this.#verified = standing.heads.verified
  }

  /**
   * Applies blocks from one entry of `finalized` to the next, until block `enough` or until the batch is
   * full.
   *
   * @returns the number of entries reached, or 0 if aborted, if a frame fails verification, or if the batch
   *   does not match the state root. The head is then unchanged, and the applier reports a bad frame when it
   *   reaches it.
   */
  async run(records: ReadyRecords, settled: readonly SettledBlock[], enough: number): Promise<number> {
    assert(records.position() === this.#standing.position, "a batch starts at the store's position")
    for (let taken = 0; ; ) {
      const record = records.take() ?? (await records.wait())
      if (record === undefined) return 0
      this.#step(record)
      const target = settled[taken]
      if (record.position !== target?.position) continue
      if (!this.#take()) return 0
      this.#beats.hear()
      taken++
      const isDone = taken === settled.length || target.block.number >= enough
      if (!isDone && !(this.#bulk.isFull() && target.block.number >= (this.#begun ?? 0))) continue
      // Some block has a wrong delta. Applying the blocks one by one will show which.
      if (!this.#bulk.provesRoot()) return 0
      this.#finish(target.position)
      return taken
    }
  }

  #step({ position, bytes, frame }: ReadyRecord): void {
    const { body, ...envelope } = decodeRecord(bytes)
    if (body.kind === 'beat') this.#beats.add(envelope.producer, body)
    const effects = this.#stepMachine(position, { ...envelope, body })
    for (const effect of effects) {
      if (effect.kind === 'headMoved' || effect.kind === 'finalityMoved') this.#decidedAt = position
      this.#note(effect, body.kind === 'framePart' ? body : undefined, frame)
    }
    this.#lastRecord = bytes
  }

  #note(effect: FeedEffect, part: FramePart | undefined, frame: ReadyFrame | undefined): void {
    const { shelf } = this.#standing
    switch (effect.kind) {
      case 'partKept':
        assert(part !== undefined, 'parts come from part records')
        return shelf.keepPart(effect.producer, effect.index, Uint8Array.from(part.bytes))
      case 'partsDropped':
        return shelf.dropParts(effect.producer)
      case 'frameComplete':
        shelf.putFrame(effect.frame.block.hash, shelf.takeParts(effect.frame.producer))
        this.#frames.set(effect.frame.block.hash, { named: effect.frame, ready: frame })
        return
      case 'headMoved':
        return this.#pending.move(effect.undo, effect.apply)
      case 'sideDropped':
        for (const { hash } of effect.blocks) this.#frames.delete(hash)
        return this.#pending.drop(effect.blocks)
      case 'fenced':
        for (const { hash } of effect.blocks) this.#frames.delete(hash)
        return shelf.discard(effect.blocks, effect.from)
      case 'alarm':
        return this.#tellAlarm(effect.alarm)
      case 'finalityMoved': // read from fork choice at the end
        return
      case 'adopted':
      case 'rebased':
        assert(false, 'a store is created or reset before any batch runs')
    }
  }

  /**
   * Adds the decided blocks to the batch. Called at a finalized block, so none can be undone. Returns false
   * if a frame is bad.
   */
  #take(): boolean {
    const { apply, undo } = this.#pending
    assert(undo.length === 0, 'nothing is undone below a finalized block')
    for (const block of apply.splice(0)) {
      const rows = this.#rowsOf(block)
      if (rows === undefined) return this.#giveUp(block)
      const isNext = this.#verified.hash === this.#bulk.last().hash
      this.#bulk.add(rows)
      if (isNext && isProven(rows.level, this.#options.prove, this.#standing.machine.agree()))
        this.#verified = block
      this.#taken.set(block.hash, { number: block.number, timestamp: rows.timestamp })
      this.#standing.shelf.forget(block.hash)
      this.#frames.delete(block.hash)
    }
    return true
  }

  #rowsOf({ hash }: BlockRef): BlockRows | undefined {
    if (this.#standing.shelf.whyRefused(hash) !== undefined) return undefined
    const frame = this.#frames.get(hash)
    // A frame from before this batch was verified when it arrived.
    if (frame === undefined)
      return blockRows(
        heldOf(decodeFrame(this.#bytesOf(hash), this.#parts.compress), this.#holds()),
        this.#parts.compress,
      )
    const ready = this.#ready(hash, frame)
    return ready.kind === 'good' ? ready.rows : undefined
  }

  #ready(
    hash: BlockHash,
    { named, ready }: { named: WholeFrame; ready: ReadyFrame | undefined },
  ): ReadyFrame {
    return (
      ready ??
      readyFrame(
        this.#bytesOf(hash),
        named,
        { verify: this.#options.verify, hasHoles: this.#parts.store.hasHoles(), holds: this.#holds() },
        this.#parts.compress,
      )
    )
  }

  #holds(): Part {
    return this.#parts.store.identity()?.holds ?? 'all'
  }

  #bytesOf(hash: BlockHash): Uint8Array {
    const { shelf } = this.#standing
    const snapshot = this.#parts.store.snapshot()
    const bytes = shelf.frame(hash, snapshot)
    snapshot.release()
    assert(bytes !== undefined, 'every complete frame is kept until it is applied or dropped')
    return bytes
  }

  #giveUp(block: BlockRef): false {
    if (mark(this.#parts) === undefined) return false
    throw new Fault(
      'replica/bad-frame',
      `block ${describeBlock(block)} failed verification, but an interrupted catch-up has already written past it: delete the store's directory to resync`,
      { number: block.number, hash: block.hash },
    )
  }

  #finish(position: number): void {
    const { board, metrics, store } = this.#parts
    const { shelf, machine } = this.#standing
    const heads = machine.heads()
    assert(heads?.head.hash === this.#bulk.last().hash, "the store's head matches fork choice")
    this.#checkRest()
    const gone = new Set([...this.#taken.keys(), ...this.#pending.gone()])
    const lastRecord = this.#lastRecord
    assert(lastRecord !== undefined, 'a batch has records')
    board.setSequence(inSnapshot(store, ({ sequence }) => sequence + 1))
    this.#bulk.finish((writer) => {
      shelf.write(writer, gone)
      writer.setMarks({ safe: heads.safe, finalized: heads.finalized, verified: this.#verified })
      const state = {
        decidedAt: this.#decidedAt,
        lastDigest: keccak256(lastRecord),
        machine: machine.encode(),
      }
      writer.setMachine(position + 1, encodeFeedProgress(state))
    })
    metrics.blocksApplied.add(this.#taken.size)
    metrics.head.set(heads.head.number)
    metrics.position.set(position + 1)
    board.setApplied(position + 1)
  }

  /** Verifies the remaining frames, because non-canonical blocks may become canonical later. */
  #checkRest(): void {
    for (const [hash, frame] of this.#frames) {
      const ready = this.#ready(hash, frame)
      if (ready.kind === 'bad') this.#standing.shelf.refuse(hash, ready.why)
    }
  }
}

/** Returns the target block number of an interrupted catch-up, if there was one. */
export function mark({ store }: TakingParts): number | undefined {
  const snapshot = store.snapshot()
  snapshot.release()
  return snapshot.catchingUpTo
}
