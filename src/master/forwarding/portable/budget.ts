/**
 * The budget that a master spends on its node for portable calls (P11). It is a token bucket for each use, so that callers
 * can starve neither the probes nor the samples. A call costs one unit, and one more for each million gas.
 */
import { LRUCache } from 'lru-cache'
import type { Clock } from '#base/io/clock.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import { TokenBucket } from '#base/lib/token-bucket.ts'

/**
 * `costly` is for probes of older blocks and for checks with much gas, whose debt would otherwise keep the cheap ones
 * waiting. The limit in flight makes each use slow down with the node.
 */
const SHARES = {
  probes: { unitsPerSecond: 50, inFlightMax: 3 },
  samples: { unitsPerSecond: 20, inFlightMax: 3 },
  confirmations: { unitsPerSecond: 20, inFlightMax: 8 },
  costly: { unitsPerSecond: 20, inFlightMax: 3 },
} as const
export type Share = keyof typeof SHARES

/** The part of a share that one caller may use. */
const CALLER_PART = 0.5
const CALLERS_MAX = 1_024
const BURST_SECONDS = 2

interface Limits {
  readonly unitsPerSecond: number
  readonly inFlightMax: number
}

interface Bucket {
  readonly units: TokenBucket
  inFlight: number
}

/** Ends the work, and takes any further units. A negative number returns some. */
export type Release = (furtherUnits?: number) => void

/** Decides which probes and checks a master may make now. */
export class Budget {
  readonly #clock: Clock
  readonly #shares = new Map<string, Bucket>()
  readonly #callers = new LRUCache<string, Bucket>({ max: CALLERS_MAX })

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Takes units from a share, which may go into debt. Returns undefined if it, or the caller's part of it, is used up. */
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

  /** Returns true if a share has half of its burst left, and would still have room for more work in flight. */
  hasSpare(share: Share): boolean {
    const limits = SHARES[share]
    const bucket = this.#open(this.#shares, share, limits)
    if (bucket === undefined) return false

    const units = bucket.units.tokensAt(this.#clock.nowMs())
    return units > (BURST_SECONDS * limits.unitsPerSecond) / 2 && bucket.inFlight + 1 < limits.inFlightMax
  }

  /** Returns a bucket if it has room. */
  #open(
    buckets: { get(key: string): Bucket | undefined; set(key: string, bucket: Bucket): unknown },
    key: string,
    { unitsPerSecond, inFlightMax }: Limits,
  ): Bucket | undefined {
    const rate = { perSecond: unitsPerSecond, burst: BURST_SECONDS * unitsPerSecond }
    const bucket = buckets.get(key) ?? { units: new TokenBucket(rate), inFlight: 0 }
    buckets.set(key, bucket)

    return bucket.units.tokensAt(this.#clock.nowMs()) > 0 && bucket.inFlight < inFlightMax
      ? bucket
      : undefined
  }
}
