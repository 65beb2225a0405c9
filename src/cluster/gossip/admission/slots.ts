/**
 * Limits how many peers are served at once. Each needs one of a fixed number of *slots*, which it leases for
 * a limited time, so a peer that disappears cannot hold one forever.
 */

export interface SlotOptions {
  /** The number of slots. */
  readonly count: number
  /** The duration of a lease. */
  readonly holdMs: number
}

/** Leases up to `count` slots, one per peer. A lease expires `holdMs` after it was last renewed. */
export class Slots<P> {
  readonly #options: SlotOptions
  /** The expiry time of each lease, earliest first. */
  readonly #untilMs = new Map<P, number>()

  constructor(options: SlotOptions) {
    this.#options = options
  }

  /** Acquires or renews the peer's slot. Returns false if other peers hold all slots. */
  acquire(peer: P, nowMs: number): boolean {
    // Remove the peer's current lease, so that a renewal moves to the end of the map, and all expired leases.
    this.#untilMs.delete(peer)
    for (const [other, untilMs] of this.#untilMs) {
      if (untilMs > nowMs) break
      this.#untilMs.delete(other)
    }

    if (this.#untilMs.size >= this.#options.count) return false
    this.#untilMs.set(peer, nowMs + this.#options.holdMs)
    return true
  }

  /** Returns true if the peer has a lease that has not expired. */
  has(peer: P, nowMs: number): boolean {
    return (this.#untilMs.get(peer) ?? nowMs) > nowMs
  }

  release(peer: P): void {
    this.#untilMs.delete(peer)
  }
}
