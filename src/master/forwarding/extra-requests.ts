/**
 * The budget for *extra requests*, which a node gets because of a caller's call, but in addition to it.
 * Drover promises that a node gets at most 15 % more requests than callers send, apart from fixed rates (P12
 * in docs/internals/promises.md). The master enforces the budget, so it does not grow with the number of
 * replicas and gateways.
 *
 * Each kind of request has a token bucket. It refills at a fixed rate, and also earns `share` of a token for
 * each call that the node would get without Drover. A request waits for its token, in a queue that is fair
 * between callers. Waiting also saves requests: meanwhile, a replica adds further missing keys to its next
 * `eth_getProof`, and concurrent calls share one read of the node's chain.
 */
import type { Clock } from '#base/io/clock.ts'
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import { Semaphore } from '#base/lib/semaphore.ts'
import { TokenBucket } from '#base/lib/token-bucket.ts'

/**
 * The limits of each kind. The shares, 0.1 and 0.05, add up to the promised 15 %.
 * docs/reference/forwarding.md lists these figures.
 */
export const EXTRA_REQUESTS = {
  /**
   * Reads of state that a replica has missed, so that it can serve later calls. The call that lacked this
   * state does not wait for it, but is forwarded.
   */
  prefetch: { share: 0.1, perSecond: 10, burst: 128, waitMsMax: 1_000 },
  /**
   * Reads of state that a call at a replica waits for, because the node cannot serve that call as a replica
   * does.
   */
  fetch: { share: 0, perSecond: 100, burst: 1_024, waitMsMax: 2_000 },
  /** Reads of the node's chain and head around a forwarded call. Concurrent calls share them. */
  chain: { share: 0.05, perSecond: 200, burst: 1_024, waitMsMax: Number.POSITIVE_INFINITY },
  /**
   * All other requests: a gateway's retries, hedges, lookups and rebroadcasts (gateway/routing/own-calls.ts),
   * and the master's own reads for one call, such as the diagnosis of an error. Their queue has no limit of
   * its own, because each link limits its requests in flight, and the master limits its concurrent calls.
   */
  check: { share: 0, perSecond: 200, burst: 1_024, waitMsMax: Number.POSITIVE_INFINITY },
} as const
export type ExtraKind = keyof typeof EXTRA_REQUESTS

/** The caller for whom a request waits, and the signal that ends the wait. */
export interface Waiter {
  readonly callerKey?: CallerKey
  readonly signal?: AbortSignal | undefined
}

interface Budget {
  readonly tokens: TokenBucket
  /** Held by the request that gets the next token, so that a request that leaves the queue has not taken one. */
  readonly lock: Semaphore
}

/** Paces the extra requests to one node. */
export class ExtraRequests {
  readonly #clock: Clock
  readonly #budgets: Readonly<Record<ExtraKind, Budget>> = {
    prefetch: createBudget('prefetch'),
    fetch: createBudget('fetch'),
    chain: createBudget('chain'),
    check: createBudget('check'),
  }

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Records a call that the node would also get without Drover. */
  countOwnCall(): void {
    for (const [kind, { tokens }] of Object.entries(this.#budgets))
      tokens.earn(EXTRA_REQUESTS[kind as ExtraKind].share)
  }

  /** Takes a token and returns true if a request may be sent now, without overtaking one that is waiting. */
  tryAdmit(kind: ExtraKind): boolean {
    const { tokens, lock } = this.#budgets[kind]
    return lock.held === 0 && tokens.reserve(1, this.#clock.nowMs()) !== undefined
  }

  /** Waits until a request may be sent. Resolves to false if that takes too long, or if the signal ends the wait. */
  async admit(kind: ExtraKind, { callerKey: caller, signal }: Waiter = {}): Promise<boolean> {
    if (this.tryAdmit(kind)) return true

    const clock = this.#clock
    const { tokens, lock } = this.#budgets[kind]
    const { waitMsMax } = EXTRA_REQUESTS[kind]
    const deadline = Number.isFinite(waitMsMax) ? { clock, untilMs: clock.nowMs() + waitMsMax } : undefined
    if ((await lock.acquire({ caller, signal, deadline })) !== 'acquired') return false

    const waitMs = tokens.reserve(1, clock.nowMs(), Number.POSITIVE_INFINITY) ?? 0
    if (waitMs > 0) await clock.sleep(waitMs)
    lock.release(caller)
    return true
  }
}

function createBudget(kind: ExtraKind): Budget {
  return { tokens: new TokenBucket(EXTRA_REQUESTS[kind]), lock: new Semaphore(1) }
}
