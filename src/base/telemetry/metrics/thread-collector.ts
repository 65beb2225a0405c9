/**
 * Collects the metrics of worker threads in the main thread. It keeps each thread's latest *snapshot*, a copy
 * of all its metric values.
 *
 * A collection requests a fresh snapshot from every thread and waits for a short time only. A thread that is still
 * busy contributes its previous snapshot, and is not asked again until it has responded. When a thread exits, its
 * counters and histograms are kept, so totals never decrease; its gauges are dropped.
 */
import type { Clock } from '#base/io/clock.ts'
import { createMeterRegistry, type MetricsSnapshot } from './meter-registry.ts'
import { Utilization } from './utilization.ts'

export const SNAPSHOT_TIMEOUT_MS = 250
/** The counter in which a thread reports its busy time, with its kind as the label `thread`. */
export const THREAD_BUSY_SECONDS = 'drover_thread_busy_seconds_total'

/** The collector's handle for one thread. */
export interface CollectedThread {
  /** Stores the thread's response to the oldest open request, or its final snapshot. */
  receive(snapshot: MetricsSnapshot): void
  /** Removes the thread after it has exited. */
  remove(): void
}

interface Thread {
  readonly requestSnapshot: () => void
  latest: MetricsSnapshot
  readonly utilization: Utilization
  /** Open requests, oldest first. */
  readonly pending: { readonly sentMs: number; readonly resolve: () => void }[]
}

/** Requests and keeps the metrics snapshots of a changing set of threads. */
export class ThreadCollector {
  readonly #clock: Clock
  readonly #threads = new Set<Thread>()
  readonly #exited = createMeterRegistry()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Adds a thread. `requestSnapshot` must make it send one snapshot. */
  add(requestSnapshot: () => void): CollectedThread {
    const thread: Thread = { requestSnapshot, latest: [], utilization: new Utilization(), pending: [] }
    this.#threads.add(thread)

    return {
      receive: (snapshot) => {
        thread.latest = snapshot
        thread.utilization.record(this.#clock.nowMs(), 1_000 * (busyTimeIn(snapshot)?.value ?? 0))
        thread.pending.shift()?.resolve()
      },
      remove: () => {
        if (!this.#threads.delete(thread)) return
        this.#exited.absorb(thread.latest)
        for (const { resolve } of thread.pending) resolve()
      },
    }
  }

  /** Requests a snapshot from every responsive thread. Resolves when all have arrived, or after the timeout. */
  async refresh(): Promise<void> {
    const nowMs = this.#clock.nowMs()
    const responses = [...this.#threads]
      .filter((thread) => unresponsiveMs(thread, nowMs) < SNAPSHOT_TIMEOUT_MS)
      .map(({ pending, requestSnapshot }) => {
        const { promise, resolve } = Promise.withResolvers<void>()
        pending.push({ sentMs: nowMs, resolve })
        requestSnapshot()
        return promise
      })
    if (responses.length === 0) return

    const done = Promise.withResolvers<void>()
    const timer = this.#clock.after(SNAPSHOT_TIMEOUT_MS, done.resolve)
    void Promise.all(responses).then(() => done.resolve())
    await done.promise
    timer.cancel()
  }

  /** Returns the latest snapshot of each running thread, and one with the totals of those that have exited. */
  snapshots(): readonly MetricsSnapshot[] {
    return [...[...this.#threads].map(({ latest }) => latest), this.#exited.snapshot()]
  }

  /**
   * Returns how many threads of one kind, such as `compute`, were recently busy on average, by summing their
   * utilization. A thread counts as busy while it has not responded to a snapshot request.
   */
  busyThreads(kind: string): number {
    const nowMs = this.#clock.nowMs()
    return [...this.#threads]
      .filter(({ latest }) => busyTimeIn(latest)?.labels['thread'] === kind)
      .reduce((sum, thread) => sum + thread.utilization.ratio(unresponsiveMs(thread, nowMs)), 0)
  }
}

/** Returns the age of a thread's oldest open request, or 0 if it has none. */
function unresponsiveMs({ pending }: Thread, nowMs: number): number {
  return nowMs - (pending[0]?.sentMs ?? nowMs)
}

/** Returns the series in which a thread reports its busy seconds, or undefined if the snapshot has none. */
function busyTimeIn(snapshot: MetricsSnapshot) {
  return snapshot.find(({ name }) => name === THREAD_BUSY_SECONDS)?.series[0]
}
