/** The order in which long calls get a thread: round-robin over callers, then over a caller's methods, then FIFO. */
import type { CallerKey } from '#base/lib/fairness/caller-key.ts'
import { FairQueue } from '#base/lib/fairness/fair-queue.ts'

interface Waiting {
  readonly callerKey: CallerKey
  readonly call: { readonly method: string }
}

export class WaitingJobs<Job extends Waiting> {
  size = 0
  /** One line for each caller and method. No line is empty. */
  readonly #lines = new Map<string, Line<Job>>()
  readonly #turns = new FairQueue<Line<Job>>()

  add(job: Job): void {
    const key = lineKey(job)
    const line = this.#lines.get(key) ?? { callerKey: job.callerKey, jobs: new Set<Job>() }
    if (line.jobs.size === 0) this.#turns.add(job.callerKey, line)
    this.#lines.set(key, line)
    line.jobs.add(job)
    this.size++
  }

  /** Returns false if the job is not waiting. */
  remove(job: Job): boolean {
    const key = lineKey(job)
    const line = this.#lines.get(key)
    if (line?.jobs.delete(job) !== true) return false
    this.size--
    if (line.jobs.size > 0) return true
    this.#lines.delete(key)
    return this.#turns.delete(job.callerKey, line)
  }

  /** Returns true if a job of another caller or method is waiting. */
  hasOtherThan(job: Job): boolean {
    return this.#lines.size > (this.#lines.has(lineKey(job)) ? 1 : 0)
  }

  /** Returns the jobs of the line whose turn it is, oldest first, and moves its caller and method to the back. */
  nextTurn(): ReadonlySet<Job> | undefined {
    const line = this.#turns.take()
    if (line !== undefined) this.#turns.add(line.callerKey, line)
    return line?.jobs
  }
}

interface Line<Job> {
  readonly callerKey: CallerKey
  readonly jobs: Set<Job>
}

function lineKey({ callerKey, call }: Waiting): string {
  return `${callerKey} ${call.method}`
}
