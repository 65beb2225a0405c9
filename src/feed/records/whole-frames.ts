/**
 * Tracks which blocks have a whole frame on the feed, and with which deltas. A master asks it whether a frame
 * still has to be published. All deltas of a block count, not only the first, because a master with another
 * delta publishes its own frame too. The newest blocks are remembered one by one; older blocks count as
 * settled.
 */
import type { BlockHash, BlockRef } from '#chain/block/block-ref.ts'
import type { Hex } from '#lib/bytes.ts'
import type { FeedRecord, FramePart } from './records.ts'

/**
 * Blocks up to this far below the cluster's head are remembered one by one. Older blocks are settled: they
 * are canonical or can no longer become so.
 */
const REMEMBERED_BLOCKS = 1_024

/** The newest life (process run) of a producer. */
export interface Life {
  readonly epoch: number
  readonly incarnation: bigint
  /** The sequence number of its newest record. */
  sequence: number
  unfinished: { readonly digest: Hex; readonly parts: number } | undefined
}

/** The whole state, as plain data. */
export interface WholeFramesState {
  readonly lives: readonly (readonly [string, Readonly<Life>])[]
  readonly whole: readonly {
    readonly hash: BlockHash
    readonly number: number
    readonly deltas: readonly Hex[]
  }[]
  readonly settledNumber: number
}

export class WholeFrames {
  readonly #lives = new Map<string, Life>()
  readonly #whole = new Map<BlockHash, { readonly number: number; readonly deltas: Set<Hex> }>()
  #settledNumber = 0

  /** @param state the state of an earlier instance; undefined at the beginning of a feed */
  constructor(state?: WholeFramesState) {
    for (const [producer, life] of state?.lives ?? []) this.#lives.set(producer, { ...life })
    for (const { hash, number, deltas } of state?.whole ?? [])
      this.#whole.set(hash, { number, deltas: new Set(deltas) })
    this.#settledNumber = state?.settledNumber ?? 0
  }

  state(): WholeFramesState {
    return {
      lives: [...this.#lives].map(([producer, life]) => [producer, { ...life }]),
      whole: [...this.#whole].map(([hash, { number, deltas }]) => ({ hash, number, deltas: [...deltas] })),
      settledNumber: this.#settledNumber,
    }
  }

  /**
   * Processes a record. Returns false for a record of an older life or of a second process with the same id;
   * such a record is ignored.
   */
  take(record: FeedRecord): boolean {
    const life = this.#lifeOf(record)
    if (life === undefined) return false
    const { body } = record
    if (body.kind === 'framePart' && completes(life, body)) this.#add(body)
    return true
  }
  /** The feed goes on at a newer base: no frame so far counts, whole or not. */
  restart(): void {
    this.keepOnly([])
  }
  /** After a fence only the frames of these blocks count. */
  keepOnly(blocks: readonly BlockRef[]): void {
    const kept = new Set(blocks.map(({ hash }) => hash))
    for (const hash of this.#whole.keys()) if (!kept.has(hash)) this.#whole.delete(hash)
    for (const life of this.#lives.values()) life.unfinished = undefined
  }
  /** Updates the cluster's head and the block below which nothing is undone, as decided by fork choice. */
  judged(heads: { readonly head: BlockRef; readonly floor: BlockRef }): void {
    this.#settledNumber = Math.max(heads.floor.number, heads.head.number - REMEMBERED_BLOCKS)
    // Only occasionally, because this walks over all remembered blocks.
    if (this.#whole.size <= 2 * REMEMBERED_BLOCKS) return
    for (const [hash, { number }] of this.#whole) if (number < this.#settledNumber) this.#whole.delete(hash)
  }

  /**
   * True where the feed has no whole frame of the block with this delta, and such a frame would still count.
   */
  needs({ number, hash }: BlockRef, deltaHash: Hex): boolean {
    return number > this.#settledNumber && this.#whole.get(hash)?.deltas.has(deltaHash) !== true
  }
  has(hash: BlockHash): boolean {
    return this.#whole.has(hash)
  }
  /** All canonical blocks up to this number are whole. */
  settledNumber(): number {
    return this.#settledNumber
  }
  life(producer: string): Readonly<Life> | undefined {
    return this.#lives.get(producer)
  }

  #lifeOf({ producer, epoch, incarnation, sequence }: FeedRecord): Life | undefined {
    const known = this.#lives.get(producer)
    if (known === undefined || epoch > known.epoch) {
      const fresh: Life = { epoch, incarnation, sequence, unfinished: undefined }
      this.#lives.set(producer, fresh)
      return fresh
    }
    if (epoch < known.epoch || incarnation !== known.incarnation) return undefined
    known.sequence = sequence
    return known
  }
  #add({ block, deltaHash }: FramePart): void {
    const known = this.#whole.get(block.hash)
    if (known === undefined)
      this.#whole.set(block.hash, { number: block.number, deltas: new Set([deltaHash]) })
    else known.deltas.add(deltaHash)
  }
}

/** True where this part completes its frame. Parts arrive in order; any other part starts again. */
function completes(life: Life, part: FramePart): boolean {
  const { unfinished } = life
  const continues = unfinished?.digest === part.frameDigest && unfinished.parts === part.index
  life.unfinished =
    continues || part.index === 0 ? { digest: part.frameDigest, parts: part.index + 1 } : undefined
  return life.unfinished?.parts === part.count
}
