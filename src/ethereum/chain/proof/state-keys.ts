/**
 * Sets of accounts and storage slots that a block or call needs. They are plain values, so they can be sent
 * between threads.
 */
import type { Hex } from '#base/lib/bytes.ts'

export type StateKeys = ReadonlyMap<Hex, ReadonlySet<Hex>>

/** Collects accounts and their storage slots, keyed by address. */
export class KeySet extends Map<Hex, Set<Hex>> {
  /** Adds an account and, optionally, some of its 32-byte slots. */
  add(address: Hex, slots: Iterable<Hex> = []): void {
    const known = this.get(address) ?? new Set()
    for (const slot of slots) known.add(slot)
    this.set(address, known)
  }
}
