/** A fixed number of places that peers hold for a time. A peer that vanishes frees its place when the time is over. */
export interface SlotOptions {
  readonly count: number
  readonly holdMs: number
}

export class Slots<P> {
  readonly #options: SlotOptions
  /** The place that ends first stands first. */
  readonly #untilMs = new Map<P, number>()

  constructor(options: SlotOptions) {
    this.#options = options
  }

  /** Takes a place or renews it. False if all are held by others. */
  take(peer: P, nowMs: number): boolean {
    this.#untilMs.delete(peer)
    for (const [holder, untilMs] of this.#untilMs) {
      if (untilMs > nowMs) break
      this.#untilMs.delete(holder)
    }
    if (this.#untilMs.size >= this.#options.count) return false
    this.#untilMs.set(peer, nowMs + this.#options.holdMs)
    return true
  }

  has(peer: P, nowMs: number): boolean {
    return (this.#untilMs.get(peer) ?? nowMs) > nowMs
  }

  release(peer: P): void {
    this.#untilMs.delete(peer)
  }
}
