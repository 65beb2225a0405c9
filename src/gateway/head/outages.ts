/**
 * Tracks since when each *stream*, which is one RPC thread of a replica, has lacked the served head. It also
 * tracks since when each *part* of the chain has had no replica at that head. The parts are the headers, the
 * state, and the index of transactions, receipts and logs.
 */
import { covers, type NeededPart } from '#ethereum/chain/part.ts'
import type { Entry } from './machine/streams.ts'

/**
 * How long a stream is remembered after it lost the served head. This is longer than any request waits for a
 * replica that is behind.
 */
const REMEMBERED_MS = 60_000

export class Outages {
  /** Until when each stream had the served head, by address. It is Infinity for those that have it now. */
  readonly #heldUntilMs = new Map<string, number>()
  /** When the outage of each part began, or Infinity if there is none. */
  readonly #sinceMs = { headers: Infinity, state: Infinity, index: Infinity }

  /** Records which streams can serve the served head. Call it whenever they change. */
  update(holders: readonly Entry[], nowMs: number): void {
    for (const [address, untilMs] of this.#heldUntilMs) {
      if (untilMs < nowMs - REMEMBERED_MS) this.#heldUntilMs.delete(address)
      else this.#heldUntilMs.set(address, Math.min(untilMs, nowMs))
    }
    for (const [address] of holders) this.#heldUntilMs.set(address, Infinity)

    for (const part of ['headers', 'state', 'index'] as const) {
      const isHeld = holders.some(([, { holds }]) => covers(holds, part))
      this.#sinceMs[part] = isHeld ? Infinity : Math.min(this.#sinceMs[part], nowMs)
    }
  }

  /** Returns when a stream ceased to hold the served head, or -Infinity if that is long ago. */
  lastHeldMs(address: string): number {
    return this.#heldUntilMs.get(address) ?? -Infinity
  }

  /**
   * Returns when the outage of a part began, or Infinity if there is none. `all` is available if one replica
   * has the state and another has the index.
   */
  sinceMs(part: NeededPart): number {
    return part === 'all' ? Math.min(this.#sinceMs.state, this.#sinceMs.index) : this.#sinceMs[part]
  }
}
