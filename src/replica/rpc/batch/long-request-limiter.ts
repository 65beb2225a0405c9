/**
 * Concurrency limiter for requests that need more than one time slice. It bounds how many run and how many
 * queue, and rejects the rest.
 *
 * Without it, many long requests would each advance a little while holding their partial results, and none
 * would finish. A small request would wait for one time slice of each.
 */
import type { CallerKey } from '#lib/fairness/caller-key.ts'
import { FairShareQuota } from '#lib/fairness/fair-share-quota.ts'

export interface LongRequestLimiter {
  /**
   * Acquires a permit, which must then be returned with `release`. Yields false immediately if the queue is
   * full, or later if the signal is aborted.
   */
  acquire(signal: AbortSignal, client?: CallerKey): Promise<boolean> | boolean
  release(): void
  /** Counts a request as long-running until the returned function is called. */
  trackLong(): () => void
  /**
   * True if long requests use all permits, in which case a new batch gets no first time slice. Batches that
   * queue only for that reason do not count. Otherwise, after one pause of the thread, they would keep each
   * other queued for as long as new ones arrive.
   */
  isBusy(): boolean
  /** True if this caller's next request would be rejected instead of queued. */
  isFull(client: CallerKey): boolean
}

export function createLongRequestLimiter(limits: {
  readonly runningMax: number
  readonly waitingMax: number
}): LongRequestLimiter {
  const waiting = new Set<(entered: boolean) => void>()
  const quota = new FairShareQuota(limits.waitingMax)
  let running = 0
  let long = 0
  return {
    trackLong() {
      long++
      return () => void long--
    },
    isBusy: () => long >= limits.runningMax,
    isFull: (client) => !quota.admits(client),
    acquire(signal, client) {
      if (running < limits.runningMax) {
        running++
        return true
      }
      if (!quota.admits(client) || signal.aborted) return false
      const { promise, resolve } = Promise.withResolvers<boolean>()
      const onAbort = (): void => {
        waiting.delete(settle)
        settle(false)
      }
      const settle = (entered: boolean): void => {
        signal.removeEventListener('abort', onAbort)
        quota.release(client)
        resolve(entered)
      }
      quota.acquire(client)
      waiting.add(settle)
      signal.addEventListener('abort', onAbort, { once: true })
      return promise
    },
    release() {
      const [next] = waiting
      if (next === undefined) {
        running--
        return
      }
      waiting.delete(next) // the permit is handed over, so `running` is unchanged
      next(true)
    },
  }
}
