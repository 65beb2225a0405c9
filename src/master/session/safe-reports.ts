/**
 * Decides which of the node's safe blocks a master publishes (docs/decisions/0006).
 *
 * A restarted node has forgotten its safe block, and reports an older one until its consensus client sets it again.
 * So the first report on a connection is withheld if it is below the feed's safe block, for as long as it is repeated.
 */
import type { BlockRef } from '#chain/block/block-ref.ts'

export class SafeReports {
  readonly #ofFeed: () => BlockRef | undefined
  #last: { readonly connection: number | undefined } | undefined
  #withheld: BlockRef | undefined

  constructor(ofFeed: () => BlockRef | undefined) {
    this.#ofFeed = ofFeed
  }

  /** Returns the block to publish, or undefined to keep the previous one. */
  filter(safe: BlockRef | undefined, connection: number | undefined): BlockRef | undefined {
    if (this.#last === undefined || this.#last.connection !== connection)
      this.#withheld = safe && safe.number < (this.#ofFeed()?.number ?? 0) ? safe : undefined
    else if (safe?.hash !== this.#withheld?.hash) this.#withheld = undefined
    this.#last = { connection }
    return this.#withheld === undefined ? safe : undefined
  }

  /** Records a failed poll. Over HTTP, calls may reach a restarted node before there is a new connection. */
  interrupt(): void {
    this.#last = undefined
  }
}
