/**
 * Decides which of the node's safe blocks a master publishes (docs/internals/fork-choice.md).
 *
 * A restarted node has forgotten its safe block, and reports an older one until its consensus client sets it
 * again. Publishing that block could move the cluster's safe block back. So if the node's first safe block on
 * a new connection is below the feed's, the master withholds it until the node reports a different one.
 *
 * A node that has also lost blocks passes through older safe blocks while it imports them again. Until its
 * head has passed the one that the feed had at the reconnect, every safe block below the feed's is withheld.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'

type Heads = Readonly<Record<'head' | 'safe', BlockRef>>

export class SafeReports {
  readonly #ofFeed: () => Heads | undefined
  /** The connection of the last report. Undefined before the first report, and after a failed poll. */
  #last: { readonly connection: number | undefined } | undefined
  /** The safe block that is being withheld, if any. */
  #withheld: BlockRef | undefined
  /** The feed's head when this connection began, if the node was behind it and has not passed it since. */
  #replaysTo: number | undefined

  constructor(ofFeed: () => Heads | undefined) {
    this.#ofFeed = ofFeed
  }

  /**
   * Takes the node's safe block from a poll, and returns the block to publish, or undefined to keep the
   * previous one. `head` is the number of the node's head.
   */
  filter(safe: BlockRef | undefined, connection: number | undefined, head = Infinity): BlockRef | undefined {
    const feed = this.#ofFeed()
    const isFirst = this.#last === undefined || this.#last.connection !== connection

    // Track whether the node is importing blocks that it has lost.
    if (isFirst && feed !== undefined && head < feed.head.number) this.#replaysTo = feed.head.number
    if (head > (this.#replaysTo ?? Infinity)) this.#replaysTo = undefined

    // Withhold an old safe block after a restart, until the node reports another one.
    if (isFirst || this.#replaysTo !== undefined) {
      const isBelowFeed = safe !== undefined && safe.number < (feed?.safe.number ?? 0)
      this.#withheld = isBelowFeed ? safe : undefined
    } else if (safe?.hash !== this.#withheld?.hash) {
      this.#withheld = undefined
    }

    this.#last = { connection }
    return this.#withheld === undefined ? safe : undefined
  }

  /**
   * Records a failed poll, after which the next report counts as the first on its connection. Over HTTP,
   * calls may reach a restarted node before there is a new connection.
   */
  interrupt(): void {
    this.#last = undefined
  }
}
