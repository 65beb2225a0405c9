/**
 * The budget for the requests that a master sends its node for portable calls, so that they never overload it
 * (P11 in docs/internals/promises.md). A call costs one unit, and one more for each million gas.
 *
 * The requests have three uses. A *probe* tests how the node executes calls at a block. A *sample* repeats a
 * call that a replica has served. A *confirmation* tests one detail that a caller's call depends on. Samples
 * and confirmations are both *checks*. Each use has its own token bucket, its *share*, so that callers can
 * starve neither the probes nor the samples.
 */
import { LRUCache } from 'lru-cache'
import type { Clock } from '#base/io/clock.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import { TokenBucket } from '#base/lib/token-bucket.ts'

/**
 * The limits of each use. `rechecks` is for the samples that examine a difference. `costly` is for probes of older blocks and for checks with much gas, which would
 * otherwise overdraw a bucket and block the cheap ones. The limit in flight lowers a use's rate when the node
 * is slow.
 */
const SHARES = {
  probes: { unitsPerSecond: 50, inFlightMax: 3 },
  samples: { unitsPerSecond: 20, inFlightMax: 3 },
  rechecks: { unitsPerSecond: 10, inFlightMax: 3 },
  confirmations: { unitsPerSecond: 20, inFlightMax: 8 },
  costly: { unitsPerSecond: 20, inFlightMax: 3 },
} as const
export type Share = keyof typeof SHARES

/** The part of a share that one caller may use. */
const CALLER_PART = 0.5
const CALLERS_MAX = 1_024
/** A bucket holds the units of this many seconds. */
const BURST_SECONDS = 2

interface Limits {
  readonly unitsPerSecond: number
  readonly inFlightMax: number
}

interface Bucket {
  readonly units: TokenBucket
  inFlight: number
}

/** Ends the work, and charges any further units. A negative number is a refund. */
export type Release = (furtherUnits?: number) => void

/** Decides which probes and checks a master may make now. */
export class Budget {
  readonly #clock: Clock
  readonly #shares = new Map<string, Bucket>()
  readonly #callers = new LRUCache<string, Bucket>({ max: CALLERS_MAX })

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /**
   * Takes units from a share, whose balance may become negative. Returns undefined if the share, or the
   * caller's part of it, is used up.
   */
  spend(share: Share, units: number, caller?: CallerKey): Release | undefined {
    const limits = SHARES[share]
    const buckets = [this.#open(this.#shares, share, limits)]
    if (caller !== undefined) {
      const part = {
        unitsPerSecond: limits.unitsPerSecond * CALLER_PART,
        inFlightMax: limits.inFlightMax * CALLER_PART,
      }
      buckets.push(this.#open(this.#callers, `${share} ${caller}`, part))
    }
    if (!buckets.every((bucket) => bucket !== undefined)) return undefined

    for (const bucket of buckets) {
      bucket.units.earn(-units)
      bucket.inFlight++
    }
    return (furtherUnits = 0) => {
      for (const bucket of buckets) {
        bucket.units.earn(-furtherUnits)
        bucket.inFlight--
      }
    }
  }

  /**
   * Returns true if a share has more than half of its burst left, and one more call would not reach its limit
   * in flight.
   */
  hasSpare(share: Share): boolean {
    const limits = SHARES[share]
    const bucket = this.#open(this.#shares, share, limits)
    if (bucket === undefined) return false

    const units = bucket.units.tokensAt(this.#clock.nowMs())
    return units > (BURST_SECONDS * limits.unitsPerSecond) / 2 && bucket.inFlight + 1 < limits.inFlightMax
  }

  /** Finds or creates a bucket. Returns undefined if it has no units left, or is at its limit in flight. */
  #open(
    buckets: { get(key: string): Bucket | undefined; set(key: string, bucket: Bucket): unknown },
    key: string,
    { unitsPerSecond, inFlightMax }: Limits,
  ): Bucket | undefined {
    const rate = { perSecond: unitsPerSecond, burst: BURST_SECONDS * unitsPerSecond }
    const bucket = buckets.get(key) ?? { units: new TokenBucket(rate), inFlight: 0 }
    buckets.set(key, bucket)

    const hasCapacity = bucket.units.tokensAt(this.#clock.nowMs()) > 0 && bucket.inFlight < inFlightMax
    return hasCapacity ? bucket : undefined
  }
}
