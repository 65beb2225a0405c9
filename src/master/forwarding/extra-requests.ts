/**
 * The budget of the requests that a node gets because of a caller's call, but in addition to it (P12 in
 * docs/internals/promises.md). It is the master's, so it does not grow with the number of replicas and gateways.
 *
 * Each kind has a token bucket, which refills at a fixed rate and by a share of the callers' own calls. A request
 * waits for its token. Meanwhile, a replica merges further keys into its next proof, and calls share their checks.
 */
import type { Clock } from '#base/io/clock.ts'
import { TokenBucket } from '#base/lib/token-bucket.ts'

/** The shares add up to the 15 % of P12. docs/reference/forwarding.md lists these figures. */
export const EXTRA_REQUESTS = {
  /** State for later calls. The call that has missed it is forwarded. */
  prefetch: { share: 0.1, perSecond: 10, burst: 128, waitMsMax: 1_000 },
  /** State that a call waits for, because the node cannot serve it as a replica does. */
  fetch: { share: 0, perSecond: 100, burst: 1_024, waitMsMax: 2_000 },
  /** Reads of the node's chain and head around a forwarded call. Concurrent calls share them. */
  chain: { share: 0.05, perSecond: 200, burst: 1_024, waitMsMax: Number.POSITIVE_INFINITY },
  /** Other reads for one forwarded call, such as the diagnosis of an error. Its permit bounds how many wait. */
  check: { share: 0, perSecond: 200, burst: 1_024, waitMsMax: Number.POSITIVE_INFINITY },
} as const
export type ExtraKind = keyof typeof EXTRA_REQUESTS

/** Paces the extra requests to one node. */
export class ExtraRequests {
  readonly #clock: Clock
  readonly #buckets = {
    prefetch: new TokenBucket(EXTRA_REQUESTS.prefetch),
    fetch: new TokenBucket(EXTRA_REQUESTS.fetch),
    chain: new TokenBucket(EXTRA_REQUESTS.chain),
    check: new TokenBucket(EXTRA_REQUESTS.check),
  }

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Records a call that the node would also get without Drover. */
  countOwnCall(): void {
    for (const [kind, bucket] of Object.entries(this.#buckets))
      bucket.earn(EXTRA_REQUESTS[kind as ExtraKind].share)
  }

  /** Waits until a request may be sent. Resolves to false at once if that would take too long. */
  async admit(kind: ExtraKind): Promise<boolean> {
    const waitMs = this.#buckets[kind].reserve(1, this.#clock.nowMs(), EXTRA_REQUESTS[kind].waitMsMax)
    if (waitMs === undefined) return false

    if (waitMs > 0) await this.#clock.sleep(waitMs)
    return true
  }
}
