/** Accounts, and slots of each, that a block or call needs: plain values that can leave a thread. */
import type { Hex } from '#lib/bytes.ts'

export type StateKeys = ReadonlyMap<Hex, ReadonlySet<Hex>>

export class KeySet extends Map<Hex, Set<Hex>> {
  /** @param slots 32 bytes each */
  want(address: Hex, slots: Iterable<Hex> = []): void {
    const known = this.get(address) ?? new Set()
    for (const slot of slots) known.add(slot)
    this.set(address, known)
  }
}
