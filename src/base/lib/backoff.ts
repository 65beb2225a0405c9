/** Exponential backoff for retry loops. */

/** Computes the delay before a retry, which doubles with each consecutive failure up to a maximum. */
export class Backoff {
  readonly #minMs: number
  readonly #maxMs: number
  #delayMs: number

  constructor({ minMs, maxMs }: { readonly minMs: number; readonly maxMs: number }) {
    this.#minMs = Math.min(minMs, maxMs)
    this.#maxMs = maxMs
    this.#delayMs = this.#minMs
  }

  /** Records a failure, and returns how long to wait before the next attempt. */
  nextMs(): number {
    const delayMs = this.#delayMs
    this.#delayMs = Math.min(2 * delayMs, this.#maxMs)
    return delayMs
  }

  /** Records a success. */
  reset(): void {
    this.#delayMs = this.#minMs
  }
}
