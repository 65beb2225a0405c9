/** A semaphore that limits the concurrency of asynchronous work. */
/** A counting semaphore: a fixed number of permits, and a queue of the tasks that wait for one. */
export class Semaphore {
  readonly #waiting: (() => void)[] = []
  #free: number

  constructor(count: number) {
    this.#free = count
  }

  /** The number of callers that are waiting for a permit. */
  get waiting(): number {
    return this.#waiting.length
  }

  /** Takes a permit, waiting until one is free. */
  async acquire(): Promise<void> {
    if (this.#free > 0) this.#free--
    else await new Promise<void>((start) => this.#waiting.push(start))
  }

  /** Returns a permit, which goes to the longest waiter if there is one. */
  release(): void {
    const next = this.#waiting.shift()
    if (next === undefined) this.#free++
    else next()
  }
}
