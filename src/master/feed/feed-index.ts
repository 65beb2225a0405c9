/**
 * Maps each canonical block to the feed position of its frame, so that a master can read any block without
 * scanning the feed. Blocks that can still reorg are indexed by hash. For finalized ("settled") blocks only
 * the position is kept, at eight bytes each. A block that is more than 1,024 deep counts as finalized here.
 *
 * A *producer* is a master that writes to the feed. It splits a frame into several records, and the frame's
 * position is that of the first. The index is built from the *effects* that fork choice reports for each
 * record, such as a completed frame.
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { assert } from '#base/lib/assert.ts'
import type { FeedEffect } from '#cluster/feed/fork-choice/effects.ts'
import type { FeedRecord } from '#cluster/feed/records/records.ts'

/** Finalized blocks are compacted in batches, because each compaction walks all unfinalized blocks. */
const COMPACT_BATCH_BLOCKS = 512
/** The most finalized blocks whose feed position is indexed. Older ones need a search (older-frames.ts). */
const INDEXED_BLOCKS_MAX = 1_048_576

interface RecentBlock {
  readonly block: BlockRef
  readonly parent: BlockHash
  readonly position: number
}

export interface Heads {
  readonly head: BlockRef
  readonly safe: BlockRef
  readonly finalized: BlockRef
}

/** The index as plain data, with only the newest finalized blocks. */
export interface FeedIndexState {
  /** For each producer, the position at which its latest frame begins. */
  readonly begins: readonly (readonly [string, number])[]
  /** The blocks that are indexed by hash. */
  readonly near: readonly RecentBlock[]
  readonly base: BlockRef | undefined
  readonly head: BlockRef | undefined
  /** The positions of the finalized blocks up to `settledTo`, oldest first. */
  readonly settled: readonly number[]
  readonly settledTo: number
  /** See {@link FeedIndex.mismatched}. */
  readonly mismatched?: readonly number[]
}

export class FeedIndex {
  /** For each producer, the position at which its latest frame begins. */
  readonly #frameStarts = new Map<string, number>()
  /** The blocks above `#settledTo` that have a complete frame, on any branch. */
  readonly #recent = new Map<BlockHash, RecentBlock>()

  /** The block after which the feed's frames begin. Undefined until the feed's first record has been read. */
  #base: BlockRef | undefined
  #head: BlockRef | undefined

  /** The positions of the blocks up to `#settledTo`, oldest first. Only the newest `INDEXED_BLOCKS_MAX` are kept. */
  #settled: number[] = []
  #settledTo = 0

  #mismatched: readonly number[] = []

  /** @param state a saved index, or undefined at the start of a feed */
  constructor(state?: FeedIndexState) {
    if (state === undefined) return

    for (const [producer, position] of state.begins) this.#frameStarts.set(producer, position)
    for (const near of state.near) this.#recent.set(near.block.hash, near)
    this.#base = state.base
    this.#head = state.head
    this.#settled = [...state.settled]
    this.#settledTo = state.settledTo
    this.#mismatched = state.mismatched ?? []
  }

  /** Returns the index as plain data, with the positions of at most `settledMax` finalized blocks. */
  state(settledMax: number): FeedIndexState {
    return {
      begins: [...this.#frameStarts],
      near: [...this.#recent.values()],
      base: this.#base,
      head: this.#head,
      settled: this.#settled.slice(-settledMax),
      settledTo: this.#settledTo,
      mismatched: this.#mismatched,
    }
  }

  /**
   * Updates the index with a record and its fork choice effects.
   *
   * @param settledNumber blocks up to this number can no longer reorg
   */
  add(
    position: number,
    record: FeedRecord,
    effects: readonly FeedEffect[],
    heads: Heads,
    settledNumber: number,
  ): void {
    const { body, producer } = record
    if (body.kind === 'framePart' && body.index === 0) this.#frameStarts.set(producer, position)

    for (const effect of effects) this.#applyEffect(effect, producer)

    this.#head = heads.head
    if (settledNumber - this.#settledTo >= COMPACT_BATCH_BLOCKS) this.#compact(settledNumber)
  }

  /** Forgets the producers for which `isKept` returns false. */
  keepProducers(isKept: (producer: string) => boolean): void {
    for (const producer of this.#frameStarts.keys()) if (!isKept(producer)) this.#frameStarts.delete(producer)
  }

  /**
   * Returns the positions of the two conflicting frames if masters have published different changes for one
   * block. The accepted frame comes first.
   */
  mismatched(): readonly number[] {
    return this.#mismatched
  }

  /** Returns the number up to which the index has only positions, not hashes. */
  settledTo(): number {
    return this.#settledTo
  }

  /** Returns the number of the oldest block whose position is known. */
  oldest(): number {
    return this.#settledTo - this.#settled.length + 1
  }

  /**
   * Returns the positions of up to `count` canonical frames above `from`, oldest first. The list is empty
   * unless `from` is known to be below the head on that chain. The caller must check that the first frame's
   * parent is `from`.
   */
  above(from: BlockRef, count: number): readonly number[] {
    if (this.#base === undefined || from.number >= (this.#head?.number ?? 0)) return []

    // Collect the blocks that are indexed by hash. If `from` is among them, it must be on the canonical chain.
    const recent = this.#walk(Math.max(from.number, this.#settledTo) + 1).reverse()
    if (from.number > this.#settledTo && recent[0]?.parent !== from.hash) return []

    // Put the finalized blocks above `from` before them.
    const skipped = from.number + 1 - this.oldest()
    if (skipped < 0) return []
    const settled = this.#settled.slice(skipped, skipped + count)
    return [...settled, ...recent.map(({ position }) => position)].slice(0, count)
  }

  /** Applies one fork choice effect of a record from `producer`. */
  #applyEffect(effect: FeedEffect, producer: string): void {
    switch (effect.kind) {
      case 'adopted':
        this.#base = effect.generation.base
        this.#settledTo = this.#base.number
        break
      case 'rebased':
        this.#restart(effect.rebase.base)
        break
      case 'alarm': {
        if (effect.alarm.code !== 'mismatch') break
        const accepted = this.#recent.get(effect.alarm.block.hash)?.position
        const conflicting = this.#frameStarts.get(producer)
        this.#mismatched = [accepted, conflicting].filter((position) => position !== undefined)
        break
      }
      case 'frameComplete': {
        const { block, parent } = effect.frame
        const position = this.#frameStarts.get(effect.frame.producer)
        assert(position !== undefined, 'a complete frame has a first part')
        this.#recent.set(block.hash, { block, parent, position })
        break
      }
    }
  }

  /** Returns the blocks from the head down to `number`, newest first, or none if any of them is missing. */
  #walk(number: number): RecentBlock[] {
    const blocks: RecentBlock[] = []
    for (let hash = this.#head?.hash; hash !== undefined;) {
      const recent = this.#recent.get(hash)
      if (recent === undefined) return []
      blocks.push(recent)
      if (recent.block.number <= number) return blocks
      hash = recent.parent
    }
    return []
  }

  /** Empties the index once the feed has skipped a gap, and continues after the block `base`. */
  #restart(base: BlockRef): void {
    this.#recent.clear()
    this.#settled = []
    this.#base = base
    this.#settledTo = base.number
  }

  /** Moves the canonical blocks up to number `to` from `#recent` to `#settled`, and drops their side branches. */
  #compact(to: number): void {
    const blocks = this.#walk(this.#settledTo + 1)
      .reverse()
      .filter(({ block }) => block.number <= to)

    // Avoid `push(...blocks)`, because more blocks can be finalized in one step than a call can take
    // arguments.
    this.#settled = [...this.#settled, ...blocks.map(({ position }) => position)].slice(-INDEXED_BLOCKS_MAX)
    this.#settledTo = blocks.at(-1)?.block.number ?? this.#settledTo

    for (const [hash, { block }] of this.#recent)
      if (block.number <= this.#settledTo) this.#recent.delete(hash)
  }
}
