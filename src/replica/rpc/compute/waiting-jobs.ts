/** The order in which long calls get a thread: round-robin over callers, then over a caller's methods, then FIFO. */
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import { FairQueue } from '#base/lib/fairness/fair-queue.ts'

interface Waiting {
  readonly callerKey: CallerKey
  readonly call: { readonly method: string }
}

export class WaitingJobs<Job extends Waiting> {
  size = 0
  /** One FIFO queue for each caller and method. None of them is empty. */
  readonly #queues = new Map<string, MethodQueue<Job>>()
  /** The same queues, in the order in which they are served. */
  readonly #rotation = new FairQueue<MethodQueue<Job>>()

  add(job: Job): void {
    const key = queueKey(job)
    const queue = this.#queues.get(key) ?? { callerKey: job.callerKey, jobs: new Set<Job>() }
    if (queue.jobs.size === 0) this.#rotation.add(job.callerKey, queue)
    this.#queues.set(key, queue)

    queue.jobs.add(job)
    this.size++
  }

  /** Removes a job. Returns false if it was not waiting. */
  remove(job: Job): boolean {
    const key = queueKey(job)
    const queue = this.#queues.get(key)
    if (queue?.jobs.delete(job) !== true) return false

    this.size--
    if (queue.jobs.size > 0) return true

    this.#queues.delete(key)
    return this.#rotation.delete(job.callerKey, queue)
  }

  /** Returns true if a job of another caller or method is waiting. */
  hasOtherThan(job: Job): boolean {
    return this.#queues.size > (this.#queues.has(queueKey(job)) ? 1 : 0)
  }

  /**
   * Returns the jobs of the next caller and method, oldest first, and moves that caller and method to the back of the
   * rotation. The jobs stay queued until they are removed. Returns undefined if no job is waiting.
   */
  nextTurn(): ReadonlySet<Job> | undefined {
    const queue = this.#rotation.take()
    if (queue !== undefined) this.#rotation.add(queue.callerKey, queue)
    return queue?.jobs
  }
}

/** The waiting jobs of one caller for one method, oldest first. */
interface MethodQueue<Job> {
  readonly callerKey: CallerKey
  readonly jobs: Set<Job>
}

function queueKey({ callerKey, call }: Waiting): string {
  return `${callerKey} ${call.method}`
}
