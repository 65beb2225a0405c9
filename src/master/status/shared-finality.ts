/**
 * Tracks the newest block that is finalized both on the feed and at the node. A forwarded call about
 * the blocks up to it needs no check of the node's head, and its result can be cached.
 *
 * Each poll of the node's finalized block confirms that the feed's finalized block is on the node's chain. An
 * *epoch* is a period in which the node's finalized blocks have stayed the same chain, so that its responses
 * about them remain valid. A new epoch begins if that confirmation fails, if the node's finalized block has
 * moved back, or if the node has reconnected.
 */
import { type BlockRef, sameBlock } from '#ethereum/chain/block/block-ref.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { fetchRef } from '#master/client/fetch.ts'

export interface Finality {
  readonly number: number
  readonly epoch: number
}

export interface FinalityPoll {
  readonly head: BlockRef | undefined
  readonly finalized: BlockRef | undefined
  /** The id of the connection before the poll. */
  readonly connection: number | undefined
}

export class SharedFinality {
  /** True if the node has another block at the height of the feed's finalized block. */
  hasConflict = false

  readonly #client: ExecutionClient
  readonly #ofFeed: () => BlockRef | undefined
  readonly #feedStart: () => number

  #polled: FinalityPoll | undefined
  /** The newest finalized block of the feed that was on the node's chain at the last poll. */
  #confirmed: BlockRef | undefined
  #epoch = 0

  /** @param feedStart returns the number of the block before the feed's first */
  constructor(client: ExecutionClient, ofFeed: () => BlockRef | undefined, feedStart = () => 0) {
    this.#feedStart = feedStart
    this.#client = client
    this.#ofFeed = ofFeed
  }

  /**
   * Returns the newest block that is finalized on the feed and at the node, or undefined if none is known.
   */
  now(): Finality | undefined {
    const { head, finalized, connection } = this.#polled ?? {}
    if (finalized === undefined || connection !== this.#client.connection?.().id) return undefined

    // Take the block on which the feed and the node agree: their common finalized block, or else the last
    // confirmed one.
    const ofFeed = this.#ofFeed()
    const shared = isSame(ofFeed, finalized) ? finalized : this.#confirmed

    // A node that is catching up cannot be compared with the feed. Assume that it has the same blocks up to
    // the feed's start, because it is unlikely to have forked before that.
    const isBehind = head !== undefined && head.number < (ofFeed?.number ?? 0)
    const assumedNumber = shared === undefined && isBehind ? this.#feedStart() : 0

    // Go no higher than the node's finalized block. Ignore block 0, which is the finalized block of a feed
    // without finality.
    const number = Math.min(shared?.number ?? assumedNumber, finalized.number)
    return number > 0 ? { number, epoch: this.#epoch } : undefined
  }

  /**
   * Records a poll. It costs one more call if the node and the feed differ in their finalized block.
   *
   * @throws the errors of ExecutionClient.request
   */
  async observe(poll: FinalityPoll): Promise<void> {
    const { head, finalized, connection } = poll
    const before = this.#polled
    const hasMovedBack = (finalized?.number ?? 0) < (before?.finalized?.number ?? 0)
    if (connection !== before?.connection || hasMovedBack) this.#reset()

    // Check the feed's finalized block. If the node has not reached it yet, check the last confirmed one again.
    const ofFeed = this.#ofFeed()
    const wanted = ofFeed !== undefined && ofFeed.number <= (head?.number ?? 0) ? ofFeed : this.#confirmed
    let atNode: BlockRef | undefined
    if (finalized !== undefined && wanted !== undefined && wanted.number > 0)
      atNode = sameBlock(wanted, finalized) ? wanted : await fetchRef(this.#client, wanted.number)

    this.hasConflict = atNode !== undefined && !isSame(wanted, atNode)
    if (atNode !== undefined && !this.hasConflict) this.#confirmed = wanted
    else if (wanted !== undefined) this.#reset()
    this.#polled = poll
  }

  /** Begins a new epoch, in which nothing is confirmed yet. */
  #reset(): void {
    this.#polled = undefined
    this.#confirmed = undefined
    this.#epoch++
  }
}

function isSame(block: BlockRef | undefined, other: BlockRef): boolean {
  return block !== undefined && sameBlock(block, other)
}
