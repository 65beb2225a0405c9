/**
 * The recent heads that the node has announced, and their order.
 *
 * A gateway's `newHeads` subscribers receive a header for every block that joins the chain, unless the node
 * is known to have skipped that block as a head. A master knows that a block was skipped only if it lies
 * between two consecutive announcements on one connection. It cannot know this for the time before it
 * connected, or for a node that it polls.
 */
import { blocksLasting } from '#ethereum/chain/block/window.ts'
import { LRUCache } from 'lru-cache'
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import type { AnnouncedHeader } from './client/client.ts'

/**
 * How many announcements are kept while the master is busy. Once an announcement is evicted, the master no
 * longer knows which blocks the node skipped on its way to that head, and treats all of them as heads.
 */
const ANNOUNCED_MAX = blocksLasting(5 * 60_000)

const HASH = /^0x[\da-f]{64}$/

/** What the chain walker needs of a block to plan a branch. */
export interface Link {
  readonly parentHash: BlockHash
  readonly gasUsed: number
}

export class AnnouncedHeads {
  readonly #links = new LRUCache<string, Link>({ max: ANNOUNCED_MAX })
  readonly #timestamps = new LRUCache<string, number>({ max: ANNOUNCED_MAX })
  /** The announced heads for which `consume` has not been called yet. */
  readonly #unconsumed = new LRUCache<string, true>({ max: ANNOUNCED_MAX })
  /** For each announced head, the head that was announced just before it. */
  readonly #previous = new LRUCache<string, BlockHash>({ max: ANNOUNCED_MAX })
  /**
   * The current run, which is a series of announcements with none missed. `last` is the newest head in it.
   */
  #run: { last?: BlockHash } = {}

  /** Records an announcement. */
  add({ hash, parentHash, gasUsed, timestamp }: AnnouncedHeader): void {
    if (typeof parentHash === 'string' && HASH.test(parentHash))
      this.#links.set(hash, { parentHash: parentHash as BlockHash, gasUsed: Number(gasUsed) || 0 })
    if (typeof timestamp === 'string') this.#timestamps.set(hash, Number(timestamp))

    const { last } = this.#run
    if (last === undefined) this.#previous.delete(hash)
    else if (last !== hash) this.#previous.set(hash, last)

    this.#unconsumed.set(hash, true)
    this.#run.last = hash as BlockHash
  }

  /** Starts a new run, because the node's head may have changed without an announcement. */
  interrupt(): void {
    this.#run = {}
  }

  /** Fetches the node's head. If the current run has no announcement yet, that head becomes its beginning. */
  async observe<T extends { readonly hash: BlockHash } | undefined>(fetchHead: () => Promise<T>): Promise<T> {
    const run = this.#run
    const head = await fetchHead()
    if (head !== undefined) run.last ??= head.hash
    return head
  }

  /** Returns the parent and the gas of a block, if the node has announced them. */
  linkOf(hash: BlockHash): Link | undefined {
    return this.#links.get(hash)
  }

  /** Returns the timestamp of a block, if the node has announced it. */
  timestampOf(hash: BlockHash): number | undefined {
    return this.#timestamps.get(hash)
  }

  /** Returns the head from which the node moved straight to `hash`, if that is known. */
  previous(hash: string): BlockHash | undefined {
    return this.#previous.get(hash)
  }

  /**
   * Returns whether `hash` was announced, and forgets that announcement. A master that has fallen behind
   * calls this for each block on its way to the node's newest head, and publishes the announced ones as heads
   * too. An announcement counts once: a block that a reorg restores is not treated as a head again.
   */
  consume(hash: string): boolean {
    return this.#unconsumed.delete(hash)
  }
}
