/**
 * Fair concurrency limiter for one class of forwarded calls: reads or transactions. One class never holds all
 * the permits for forwarded calls, so slow reads cannot starve a transaction. Each caller gets a share of the
 * permits, and queued callers are served round-robin.
 */
import { RoundRobinQueue } from '#lib/fairness/round-robin-queue.ts'
import type { CallerKey } from '#lib/fairness/caller-key.ts'
import { FairShareQuota } from '#lib/fairness/fair-share-quota.ts'
import { masterLimits } from '#master/limits.ts'

/** Forwarded reads, or transactions, in flight. Below FORWARDED_IN_FLIGHT_MAX, so neither starves the other. */
const FORWARDS_IN_FLIGHT_MAX = 20

export class CallLimiter {
  readonly #admitted = new FairShareQuota(masterLimits.forwardRequestsMax.value)
  readonly #running = new FairShareQuota(FORWARDS_IN_FLIGHT_MAX)
  readonly #queue = new RoundRobinQueue<() => void>()

  admits(caller: CallerKey): boolean {
    return this.#admitted.admits(caller)
  }

  async acquire(caller: CallerKey): Promise<void> {
    this.#admitted.acquire(caller)
    if (this.#running.admits(caller)) return this.#running.acquire(caller)
    const { promise, resolve } = Promise.withResolvers<void>()
    this.#queue.add(caller, () => {
      this.#running.acquire(caller)
      resolve()
    })
    await promise
  }

  release(caller: CallerKey): void {
    this.#admitted.release(caller)
    this.#running.release(caller)
    const hasShare = (next: CallerKey): boolean => this.#running.admits(next)
    for (let start = this.#queue.take(hasShare); start; start = this.#queue.take(hasShare)) start()
  }
}
