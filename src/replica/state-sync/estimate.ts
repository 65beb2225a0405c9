/**
 * Estimates the time that a copy still needs. Hashes are spread evenly, so the share of the key space stands
 * for the share of the leaves. But one contract can hold a large part of a state. So three kinds of contracts
 * are counted separately: those whose size was asked ahead, the one that is being copied, and the largest
 * other one so far.
 */
import { compareBytes, equalBytes, type Hex, toHex } from '#lib/bytes.ts'
import { isEnd, NO_SLOT, type Range, shareBelow, splitKey } from '#store/base-state/entries.ts'

/** After a restart, the stored estimate is the better one until this much more is copied. */
const OWN_SHARE_MIN = 0.01
/** Later ranges weigh more in the time of a leaf: the last third of them weighs four fifths. */
const RECENCY = 3

export class Estimate {
  /** Slots by the hash of an address. */
  readonly #sizes = new Map<Hex, { readonly account: Uint8Array; readonly slots: number }>()
  readonly #done = { ms: 0, share: 0, leaves: 0, known: 0, largest: 0 }
  readonly #pace = { ranges: 0, ms: 0, leaves: 0 }
  /** The estimate of the previous process. */
  #storedSeconds: number | undefined
  #contract = { account: NO_SLOT, isKnown: false, fromShare: 0, slots: 0 }

  resume(storedSeconds: number): void {
    this.#storedSeconds ??= storedSeconds
  }

  /** A contract that is still to come has about so many slots. */
  expect(account: Uint8Array, slots: number): void {
    this.#sizes.set(toHex(account), { account, slots })
  }

  /** Seconds that are left after a range that took `ms`; 0 if that is not known yet. */
  after({ from, to, entries }: Range, ms: number): number {
    const done = this.#done
    done.ms += ms
    done.share += shareBelow(to) - shareBelow(from)
    done.leaves += entries.length
    for (const { account, slot } of entries) if (slot.length > 0) this.#count(account, slot)
    const pace = this.#pace
    const weight = (++pace.ranges) ** RECENCY
    pace.ms += weight * ms
    pace.leaves += weight * entries.length
    if (isEnd(to)) return 0
    const stored = (this.#storedSeconds ?? 0) - done.ms / 1_000
    if (stored > 0 && done.share < OWN_SHARE_MIN) return Math.ceil(stored)
    if (done.share === 0 || done.leaves === 0) return 0
    const spread = ((done.leaves - done.known - done.largest) * (1 - shareBelow(to))) / done.share
    return Math.max(1, Math.round(((spread + this.#slotsFrom(to)) * pace.ms) / pace.leaves / 1_000))
  }

  #count(account: Uint8Array, slot: Uint8Array): void {
    if (account !== this.#contract.account && !equalBytes(account, this.#contract.account))
      this.#contract = {
        account,
        isKnown: this.#sizes.has(toHex(account)),
        fromShare: shareBelow(slot),
        slots: 0,
      }
    this.#contract.slots++
    if (this.#contract.isKnown) this.#done.known++
    else this.#done.largest = Math.max(this.#done.largest, this.#contract.slots)
  }

  #slotsFrom(key: Uint8Array): number {
    let left = 0
    for (const { account, slots } of this.#sizes.values()) if (compareBytes(account, key) >= 0) left += slots
    const { slot } = splitKey(key)
    const { fromShare, slots } = this.#contract
    const share = shareBelow(slot)
    return share > fromShare ? left + ((1 - share) * slots) / (share - fromShare) : left
  }
}
