/**
 * Estimates the remaining time of state sync, which downloads all accounts and slots (the *leaves* of the
 * state trie) in the order of their hashed keys.
 *
 * Hashes are evenly distributed, so the fraction of the key space that is done approximates the fraction of
 * the leaves. One contract can hold a large part of the state, however, so three kinds of contract are
 * counted separately: those whose size was *sampled* (asked of the source in advance), the one being synced,
 * and the largest other one so far.
 */
import { compareBytes, equalBytes, type Hex, toHex } from '#base/lib/bytes.ts'
import { isEnd, NO_SLOT, type Range, fractionBelow, splitKey } from '#store/base-state/entries.ts'

/**
 * The fraction of the key space that this process must sync before it extrapolates from its own measurements.
 * After a restart, the stored estimate is used until then.
 */
const OWN_SHARE_MIN = 0.01
/**
 * The time per leaf is a weighted mean, in which the nth range has the weight n ** RECENCY. The last third of
 * the ranges thus has 1 − (2/3)⁴ ≈ 80 % of the weight.
 */
const RECENCY = 3

export class EtaEstimator {
  /** Sampled slot counts, by address hash. */
  readonly #sizes = new Map<Hex, { readonly account: Uint8Array; readonly slots: number }>()
  /**
   * What this process has synced: the time taken, the fraction of the key space, all leaves, the slots of the sampled
   * contracts (`known`), and the slots of the largest other contract.
   */
  readonly #done = { ms: 0, share: 0, leaves: 0, known: 0, largest: 0 }
  /** Weighted sums of time and leaves, whose ratio is the recent time per leaf. */
  readonly #pace = { ranges: 0, ms: 0, leaves: 0 }
  /** The estimate of the previous process. */
  #storedSeconds: number | undefined
  /** The contract being synced: whether it was sampled, where in its slot space counting began, and the count. */
  #contract = { account: NO_SLOT, isKnown: false, fromShare: 0, slots: 0 }

  /** Records the estimate that the previous process has stored. Only the first call has an effect. */
  resume(storedSeconds: number): void {
    this.#storedSeconds ??= storedSeconds
  }

  /** Records the approximate slot count of a contract that is not synced yet. */
  setContractSize(account: Uint8Array, slots: number): void {
    this.#sizes.set(toHex(account), { account, slots })
  }

  /** Records a range that took `ms`. Returns the remaining seconds, or 0 if they are not known yet. */
  update({ from, to, entries }: Range, ms: number): number {
    const done = this.#done
    done.ms += ms
    done.share += fractionBelow(to) - fractionBelow(from)
    done.leaves += entries.length
    for (const { account, slot } of entries) if (slot.length > 0) this.#count(account, slot)

    const pace = this.#pace
    pace.ranges++
    const weight = pace.ranges ** RECENCY
    pace.ms += weight * ms
    pace.leaves += weight * entries.length

    if (isEnd(to)) return 0
    const stored = (this.#storedSeconds ?? 0) - done.ms / 1_000
    if (stored > 0 && done.share < OWN_SHARE_MIN) return Math.ceil(stored)
    if (done.share === 0 || done.leaves === 0) return 0

    // Extrapolate the evenly spread leaves to the rest of the key space, and add the contracts counted separately.
    const spread = ((done.leaves - done.known - done.largest) * (1 - fractionBelow(to))) / done.share
    const leavesLeft = spread + this.#slotsFrom(to)
    return Math.max(1, Math.round((leavesLeft * pace.ms) / pace.leaves / 1_000))
  }

  /**
   * Extrapolates the number of leaves in the whole state, or returns 0 while too little is synced. The result
   * sizes the check for free disk space. It leaves out the contracts that are counted separately, because an
   * estimate that is too high would stop a download for which the disk has room.
   */
  totalLeaves(): number {
    const { share, leaves, known, largest } = this.#done
    return share < OWN_SHARE_MIN ? 0 : (leaves - known - largest) / share
  }

  /** Counts a synced slot towards its contract. */
  #count(account: Uint8Array, slot: Uint8Array): void {
    if (account !== this.#contract.account && !equalBytes(account, this.#contract.account))
      this.#contract = {
        account,
        isKnown: this.#sizes.has(toHex(account)),
        fromShare: fractionBelow(slot),
        slots: 0,
      }

    this.#contract.slots++
    if (this.#contract.isKnown) this.#done.known++
    else this.#done.largest = Math.max(this.#done.largest, this.#contract.slots)
  }

  /** Estimates the slots from `key` on that belong to the sampled contracts or to the one being synced. */
  #slotsFrom(key: Uint8Array): number {
    let left = 0
    for (const { account, slots } of this.#sizes.values()) if (compareBytes(account, key) >= 0) left += slots

    // Extrapolate the rest of the current contract from the part of its slot space that has been counted.
    const { slot } = splitKey(key)
    const { fromShare, slots } = this.#contract
    const share = fractionBelow(slot)
    return share > fromShare ? left + ((1 - share) * slots) / (share - fromShare) : left
  }
}
