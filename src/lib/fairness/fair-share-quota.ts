/**
 * A fair-share quota: a limited number of slots or bytes that all callers share.
 *
 * A fixed share per caller would leave most of the capacity unused when all traffic comes through one proxy.
 * The share therefore depends on the free capacity: a caller gets more only while it holds at most four times
 * as much as remains free (Choudhury and Hahne, "Dynamic queue length thresholds for shared-memory packet
 * switches", 1998).
 *
 * A single caller can use four fifths. The last slot is always reserved for a caller that holds nothing.
 */
import type { CallerKey } from './caller-key.ts'

const HELD_PER_FREE_MAX = 4

/** Tracks how much of a shared capacity each caller holds, and decides who may acquire more. */
export class FairShareQuota {
  readonly #held = new Map<CallerKey, number>()
  #free: number

  constructor(size: number) {
    this.#free = size
  }

  /** Returns true if the caller may acquire `amount` more. */
  admits(caller: CallerKey, amount = 1): boolean {
    return (this.#held.get(caller) ?? 0) <= HELD_PER_FREE_MAX * (this.#free - amount)
  }

  /**
   * Charges `amount` to the caller. It never fails, because admitted work may grow or resume. New work must
   * check `admits` first.
   */
  acquire(caller: CallerKey, amount = 1): void {
    const held = (this.#held.get(caller) ?? 0) + amount
    this.#free -= amount
    if (held === 0) this.#held.delete(caller)
    else this.#held.set(caller, held)
  }

  release(caller: CallerKey, amount = 1): void {
    this.acquire(caller, -amount)
  }
}
