/**
 * Tracks which blocks have a complete frame on the feed, and with which deltas, so that a master can check
 * whether it still has to publish a frame. A frame is complete once its producer, the master that publishes
 * it, has appended all of its parts (records).
 *
 * All deltas of a block count, not only the first, because a master with a different delta publishes its own
 * frame too. Recent blocks are tracked individually; older ones need no frame.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import type { Hex } from '#base/lib/bytes.ts'
import type { FeedRecord, FrameOrigin, FramePart } from './records.ts'

/**
 * Blocks up to this far below the cluster's head are tracked individually. Older blocks are either canonical
 * or can no longer become so.
 */
const REMEMBERED_BLOCKS = 1_024

/**
 * The latest run of a producer. `epoch` increases with each restart, and `incarnation` is a random number
 * that distinguishes two processes with the same id and epoch.
 */
export interface ProducerIncarnation {
  readonly epoch: number
  readonly incarnation: bigint
  /** The sequence number of its newest record. */
  sequence: number
  /** The frame that it is in the middle of publishing, with the number of parts received. */
  unfinished: { readonly digest: Hex; readonly parts: number } | undefined
}

/** The complete frames of one block. */
interface BlockFrames {
  readonly number: number
  readonly deltas: Set<Hex>
  /** A checkpoint omits it, because a master that starts does not derive the feed's earlier blocks. */
  readonly first?: FrameOrigin
}

/** The whole state, as plain data. */
export interface CompleteFramesState {
  readonly incarnations: readonly (readonly [string, Readonly<ProducerIncarnation>])[]
  /** The blocks that have a complete frame, each with the hashes of all its published deltas. */
  readonly whole: readonly {
    readonly hash: BlockHash
    readonly number: number
    readonly deltas: readonly Hex[]
  }[]
  readonly settledNumber: number
}

/**
 * Indexes the complete frames on a feed by block and delta hash, and tracks each producer's latest
 * incarnation.
 */
export class CompleteFrames {
  readonly #incarnations = new Map<string, ProducerIncarnation>()
  readonly #complete = new Map<BlockHash, BlockFrames>()
  #settledNumber = 0

  /** @param state the state of an earlier instance; undefined at the beginning of a feed */
  constructor(state?: CompleteFramesState) {
    for (const [producer, current] of state?.incarnations ?? [])
      this.#incarnations.set(producer, { ...current })
    for (const { hash, number, deltas } of state?.whole ?? [])
      this.#complete.set(hash, { number, deltas: new Set(deltas) })
    this.#settledNumber = state?.settledNumber ?? 0
  }

  state(): CompleteFramesState {
    return {
      incarnations: [...this.#incarnations].map(([producer, current]) => [producer, { ...current }]),
      whole: [...this.#complete].map(([hash, { number, deltas }]) => ({ hash, number, deltas: [...deltas] })),
      settledNumber: this.#settledNumber,
    }
  }

  /**
   * Processes a record. Returns false, and ignores the record, if it is from an older epoch or from a second
   * process with the same id.
   */
  step(record: FeedRecord): boolean {
    const current = this.#resolveIncarnation(record)
    if (current === undefined) return false
    const { body } = record
    if (body.kind === 'framePart' && completes(current, body)) this.#add(body, record.producer)
    return true
  }

  /**
   * Forgets all frames, complete or not, because the feed has skipped a gap and continues from a newer block.
   */
  restart(): void {
    this.#complete.clear()
    for (const current of this.#incarnations.values()) current.unfinished = undefined
  }

  /**
   * Forgets the frames of a block, so that one is published again. Call it if fork choice has accepted none
   * of them.
   */
  forget(hash: BlockHash): void {
    this.#complete.delete(hash)
  }

  /** Forgets the incarnations of the producers for which `isKept` returns false. */
  keepProducers(isKept: (producer: string) => boolean): void {
    for (const producer of this.#incarnations.keys())
      if (!isKept(producer)) this.#incarnations.delete(producer)
  }

  /** Updates the cluster's head and the block below which nothing is undone, as decided by fork choice. */
  setHeads(heads: { readonly head: BlockRef; readonly floor: BlockRef }): void {
    this.#settledNumber = Math.max(heads.floor.number, heads.head.number - REMEMBERED_BLOCKS)

    // Drop old blocks only once many have accumulated, because it takes a pass over all of them.
    if (this.#complete.size <= 2 * REMEMBERED_BLOCKS) return
    for (const [hash, { number }] of this.#complete)
      if (number < this.#settledNumber) this.#complete.delete(hash)
  }

  /**
   * Checks whether the feed lacks a complete frame of the block with this delta. A frame with another delta is needed
   * even for a finalized block, because it shows that the masters differ.
   */
  needs({ number, hash }: BlockRef, deltaHash: Hex): boolean {
    const known = this.#complete.get(hash)
    return known === undefined ? number > this.#settledNumber : !known.deltas.has(deltaHash)
  }

  /** Returns the origin of the block's first frame, if the feed has complete frames but none with this delta. */
  contradictedBy({ hash }: BlockRef, deltaHash: Hex): FrameOrigin | undefined {
    const known = this.#complete.get(hash)
    return known?.deltas.has(deltaHash) === false ? known.first : undefined
  }

  /** Returns the number up to which all canonical blocks have a complete frame. */
  settledNumber(): number {
    return this.#settledNumber
  }

  incarnationOf(producer: string): Readonly<ProducerIncarnation> | undefined {
    return this.#incarnations.get(producer)
  }

  /**
   * Returns the entry of a record's producer, updated from the record. Returns undefined if the record is from an older
   * epoch, or from a second process with the same id.
   */
  #resolveIncarnation({
    producer,
    epoch,
    incarnation,
    sequence,
  }: FeedRecord): ProducerIncarnation | undefined {
    const known = this.#incarnations.get(producer)
    if (known === undefined || epoch > known.epoch) {
      const fresh: ProducerIncarnation = { epoch, incarnation, sequence, unfinished: undefined }
      this.#incarnations.set(producer, fresh)
      return fresh
    }

    if (epoch < known.epoch || incarnation !== known.incarnation) return undefined
    known.sequence = sequence
    return known
  }

  #add({ block, deltaHash, level }: FramePart, producer: string): void {
    const known = this.#complete.get(block.hash)
    if (known === undefined)
      this.#complete.set(block.hash, {
        number: block.number,
        deltas: new Set([deltaHash]),
        first: { producer, level },
      })
    else known.deltas.add(deltaHash)
  }
}

/**
 * Tracks a part and returns true if it completes its frame. Parts arrive in order; any other part resets the
 * frame.
 */
function completes(current: ProducerIncarnation, part: FramePart): boolean {
  const { unfinished } = current
  const continues = unfinished?.digest === part.frameDigest && unfinished.parts === part.index
  current.unfinished =
    continues || part.index === 0 ? { digest: part.frameDigest, parts: part.index + 1 } : undefined
  return current.unfinished?.parts === part.count
}
