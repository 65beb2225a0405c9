/**
 * A bounded set of the block hashes that the execution client announced as heads. A busy master skips
 * straight to the newest head, but still publishes a head event for each announced block on the way, because
 * subscribers receive headers and receipts only for heads.
 */

/** Announced heads queued for a busy master. The oldest get no head event of their own. */
const ANNOUNCED_MAX = 256

export class AnnouncedHeads {
  readonly #hashes = new Set<string>()

  add(hash: string): void {
    this.#hashes.add(hash)
    if (this.#hashes.size > ANNOUNCED_MAX) this.#hashes.delete(this.#hashes.values().next().value as string)
  }

  /**
   * Removes `hash` and returns whether it was announced. An announcement counts once, so a block that a reorg
   * restores is not treated as a head again.
   */
  consume(hash: string): boolean {
    return this.#hashes.delete(hash)
  }
}
