/**
 * Tracks the background jobs that keep failing, for `drover status` and an alert. Any thread records outcomes
 * through its logger.
 *
 * A scheduled snapshot job is a separate process, which has no internal port on which to report its status.
 * It sends its state to its supervisor, `drover run`, which passes the outcome to the replica on the same
 * machine.
 */
import { getEnvironmentData, setEnvironmentData } from 'node:worker_threads'
import { BACKGROUND_JOBS, type BackgroundJob, type JobOutcome } from '#base/io/logger.ts'

const SHARED_KEY = 'drover.failingJobs'
/** How long a job must have been failing before it is reported. */
const GRACE_MS = 15_000

/**
 * For each job, the Unix time in milliseconds at which it began to fail, or 0 if it is not failing. All
 * threads share this array, because a worker inherits it from the thread that starts it.
 */
let failingSince = getEnvironmentData(SHARED_KEY) as BigInt64Array
if (failingSince === undefined) separateJobs()

/** Gives this thread, and those that it starts from now on, a record of their own, because they form another member. */
export function separateJobs(): void {
  failingSince = new BigInt64Array(new SharedArrayBuffer(8 * BACKGROUND_JOBS.length))
  setEnvironmentData(SHARED_KEY, failingSince)
}

/** The state that a scheduled job reports to its supervisor. */
export interface JobState {
  readonly isRunning: boolean
  /**
   * The Unix time in milliseconds from which the job counts as failing. After a failure it is 0, which means
   * at once. Otherwise it is the time at which the next run will be overdue.
   */
  readonly failingFromMs: number
}

/** What a scheduled job sends to its supervisor. */
export interface JobSupervisorMethods {
  setState(state: JobState): void
}

/** What the supervisor sends to the replica. */
export interface JobReporterMethods {
  recordJob(result: [BackgroundJob, JobOutcome]): void
}

/** Records the outcome of one attempt. */
export function recordJob(job: BackgroundJob, outcome: JobOutcome): void {
  const index = BACKGROUND_JOBS.indexOf(job)
  if (outcome === 'failed') Atomics.compareExchange(failingSince, index, 0n, BigInt(Date.now()))
  else Atomics.store(failingSince, index, 0n)
}

/** Returns true if the job began to fail at least `GRACE_MS` before `wallMs`, and has not succeeded since. */
export function keepsFailing(job: BackgroundJob, wallMs: number): boolean {
  const sinceMs = Number(Atomics.load(failingSince, BACKGROUND_JOBS.indexOf(job)))
  return sinceMs > 0 && wallMs - sinceMs >= GRACE_MS
}
