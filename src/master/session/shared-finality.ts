/**
 * Tracks the newest block that is finalized both on the feed and at the node. A forwarded call about
 * the blocks up to it needs no check of the node's head, and its result can be cached.
 *
 * Each poll of the node's finalized block confirms that the feed's finalized block is on the node's chain. A new
 * epoch begins if it is not, if the node's finality has moved back, or if the connection is a new one. What the
 * node has said in an earlier epoch may no longer hold.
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

  /** Returns undefined while no block is known to be finalized at both. */
  now(): Finality | undefined {
    const { head, finalized, connection } = this.#polled ?? {}
    if (finalized === undefined || connection !== this.#client.connection?.().id) return undefined
    const ofFeed = this.#ofFeed()
    const shared = isSame(ofFeed, finalized) ? finalized : this.#confirmed
    // A node that is catching up cannot be compared with the feed, but a fork would hardly predate the feed's start.
    const isBehind = head !== undefined && head.number < (ofFeed?.number ?? 0)
    // Block 0 stands for a feed without finality.
    const number = Math.min(shared?.number ?? (isBehind ? this.#feedStart() : 0), finalized.number)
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
    if (connection !== before?.connection || (finalized?.number ?? 0) < (before?.finalized?.number ?? 0))
      this.#reset()
    const ofFeed = this.#ofFeed()
    // A node that lags behind the feed can still have the blocks that it had.
    const wanted = ofFeed !== undefined && ofFeed.number <= (head?.number ?? 0) ? ofFeed : this.#confirmed
    const isChecked = finalized !== undefined && wanted !== undefined && wanted.number > 0
    const own =
      isChecked && (sameBlock(wanted, finalized) ? wanted : await fetchRef(this.#client, wanted.number))
    this.hasConflict = typeof own === 'object' && !isSame(wanted, own)
    if (own && !this.hasConflict) this.#confirmed = wanted
    else if (wanted !== undefined) this.#reset()
    this.#polled = poll
  }

  #reset(): void {
    this.#polled = this.#confirmed = undefined
    this.#epoch++
  }
}

function isSame(block: BlockRef | undefined, other: BlockRef): boolean {
  return block !== undefined && sameBlock(block, other)
}
