/**
 * Finds the canonical frames that the feed still has, but that the master's index of frame positions lacks. A
 * master saves only the newest positions on disk, so it loses the older ones when it restarts.
 *
 * The search reads the feed backwards from its end, in windows, and follows the parent hashes from the head.
 * It keeps the positions that it has passed, so catching up a node with one block after another takes only
 * one search.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { readRange } from '#base/io/record-log/read-range.ts'
import type { RecordLog } from '#base/io/record-log/record-log.ts'
import { decodeRecord } from '#cluster/feed/codec/record.ts'
import type { ReadBack } from './read-back.ts'

const LIMITS = {
  /**
   * The records per window. The log can only be read forwards, so the headers of a whole window are in memory
   * at once.
   */
  windowRecords: 65_536,
  /** The most positions that are kept, at eight bytes each. Later blocks need another search. */
  positionsMax: 1_048_576,
}
/**
 * How many blocks the frames on the feed may be out of order. Masters publish concurrently, so a frame may
 * begin after those of its descendants.
 */
const DISORDER_BLOCKS_MAX = 1_024

type Feed = Pick<RecordLog, 'read' | 'bounds'>
type View = Pick<ReadBack, 'base' | 'heads' | 'index'>

/** Searches the feed for the frames of blocks below the index, and caches the result of the last search. */
export class OlderFrames {
  readonly #feed: Feed
  readonly #readBack: View
  readonly #limits: typeof LIMITS

  /**
   * The result of the last search. Entry `i` of `positions` belongs to block `first + i`. `isOldest` is set
   * if the feed has no earlier block.
   */
  #found = { first: 0, positions: [] as number[], isOldest: false }

  constructor(feed: Feed, readBack: View, limits = LIMITS) {
    this.#feed = feed
    this.#readBack = readBack
    this.#limits = limits
  }

  /**
   * Returns the position of the frame of a block below the index, or undefined if the feed does not reach
   * back that far. The feed may have dropped that position since an earlier search.
   *
   * @throws the errors of the record log
   */
  async positionOf(number: number, signal: AbortSignal): Promise<number | undefined> {
    // The feed has no frames up to its base, the block at which it starts.
    if (number <= this.#readBack.base().base.number) return undefined

    const { first, positions, isOldest } = this.#found
    const needsSearch = number < first ? !isOldest : number >= first + positions.length
    if (needsSearch) await this.#search(number, signal)
    return this.#found.positions[number - this.#found.first]
  }

  /** Walks the canonical chain down to block `lowest`, or as far as the feed reaches, and updates `#found`. */
  async #search(lowest: number, signal: AbortSignal): Promise<void> {
    const { windowRecords, positionsMax } = this.#limits
    const head = this.#readBack.heads()?.head
    const indexed = this.#readBack.index.oldest()
    if (head === undefined) return

    const { first, next } = await this.#feed.bounds()
    /** The complete frames that have been seen, and that the walk may still reach. */
    const frames = new Map<BlockHash, { number: number; parent: BlockHash; position: number }>()
    /**
     * For each master, the digest of the frame whose last part (record) has been seen, but not yet its first
     * part.
     */
    const ended = new Map<string, string>()
    /** The newest canonical block whose frame has not been found yet. */
    let wanted = head
    let positions: number[] = []

    for (let end = next; end > first && wanted.number >= lowest; end -= windowRecords) {
      // Collect the frames that begin in this window, newest first. Skip those without a last part.
      const parts = await this.#partsIn(Math.max(first, end - windowRecords), end, signal)
      for (const { producer, position, block, parent, frameDigest, index, count } of parts.reverse()) {
        if (index === count - 1) ended.set(producer, frameDigest)
        if (index > 0 || ended.get(producer) !== frameDigest) continue
        ended.delete(producer)
        frames.set(block.hash, { number: block.number, parent, position })
      }

      // Follow the parent hashes as far as the collected frames allow.
      const passed: number[] = []
      while (wanted.number >= lowest) {
        const frame = frames.get(wanted.hash)
        if (frame === undefined) break
        passed.push(frame.position)
        wanted = { number: wanted.number - 1, hash: frame.parent }
      }
      positions = passed.reverse().concat(positions).slice(0, positionsMax)

      // Bound the memory: drop the frames that the walk has passed, and those that are far below it.
      for (const [hash, { number }] of frames)
        if (number > wanted.number || number < wanted.number - DISORDER_BLOCKS_MAX) frames.delete(hash)
    }

    // Keep only the blocks below the index, which starts at block `indexed`, because newer ones may still be
    // reorged. The walk has stopped at `wanted`, so `positions` starts at the block after it.
    const older = positions.slice(0, Math.max(0, indexed - wanted.number - 1))
    this.#found = { first: wanted.number + 1, positions: older, isOldest: wanted.number >= lowest }
  }

  /** Returns the frame parts from position `from` up to `end`, without their bytes. */
  async #partsIn(from: number, end: number, signal: AbortSignal) {
    const parts = []
    for await (const records of readRange(this.#feed, from, end, signal))
      for (const { position, bytes } of records) {
        const { producer, body } = decodeRecord(bytes)
        if (body.kind === 'framePart') parts.push({ ...body, bytes: undefined, producer, position })
      }

    signal.throwIfAborted()
    return parts
  }
}
