/** Exponential backoff that is counted in blocks, for a way of proving them that keeps failing. */

export class BlockBackoff {
  readonly #blocksMax: number

  /** The number of blocks that the next failure skips. */
  #skipped = 0
  /** The number of the block that failed last. */
  #failedAt = Number.POSITIVE_INFINITY
  /** The number of the next block to try. */
  #dueAt = 0

  /** @param blocksMax the most blocks that are skipped between two attempts */
  constructor(blocksMax: number) {
    this.#blocksMax = blocksMax
  }

  /**
   * Returns whether to try the block with this number. The block that failed last is always tried, and so is
   * any lower one after a reorg.
   */
  isDue(number: number): boolean {
    return number <= this.#failedAt || number >= this.#dueAt
  }

  /** Records a failure. The first skips no block, and each later one about twice as many as the one before. */
  failed(number: number): void {
    if (number === this.#failedAt || !this.isDue(number)) return

    this.#failedAt = number
    this.#dueAt = number + 1 + this.#skipped
    this.#skipped = Math.min(2 * this.#skipped + 1, this.#blocksMax)
  }

  succeeded(): void {
    this.#skipped = 0
    this.#dueAt = 0
  }
}
