/**
 * The recent heads that the node has announced, and their order.
 *
 * Subscribers receive a header for every block that joins the chain, unless the node is known to have passed
 * over it. A master knows that only between two consecutive announcements on one connection. It knows nothing about the
 * time before it connected, or about a node that it polls.
 */
import { LRUCache } from 'lru-cache'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'

/** Announcements that are kept for a busy master. The blocks before a forgotten one all count as heads. */
const ANNOUNCED_MAX = 256

export class AnnouncedHeads {
  readonly #unconsumed = new LRUCache<string, true>({ max: ANNOUNCED_MAX })
  readonly #previous = new LRUCache<string, BlockHash>({ max: ANNOUNCED_MAX })
  /** The current run of announcements, in which none was missed. */
  #run: { last?: BlockHash } = {}

  add(hash: string): void {
    const { last } = this.#run
    if (last === undefined) this.#previous.delete(hash)
    else if (last !== hash) this.#previous.set(hash, last)
    this.#unconsumed.set(hash, true)
    this.#run.last = hash as BlockHash
  }

  /** Notes that the head may have changed without an announcement. */
  interrupt(): void {
    this.#run = {}
  }

  /** Fetches the node's head. If nothing has been announced yet, the first announcement follows that head. */
  async observe<T extends { readonly hash: BlockHash } | undefined>(fetchHead: () => Promise<T>): Promise<T> {
    const run = this.#run
    const head = await fetchHead()
    if (head !== undefined) run.last ??= head.hash
    return head
  }

  /** Returns the head from which the node moved straight to `hash`, if that is known. */
  previous(hash: string): BlockHash | undefined {
    return this.#previous.get(hash)
  }

  /**
   * Returns whether `hash` was announced, so that a busy master publishes a head event for it on its way to the newest
   * head. An announcement counts once: a block that a reorg restores is not treated as a head again.
   */
  consume(hash: string): boolean {
    return this.#unconsumed.delete(hash)
  }
}
