/**
 * Lets several machines share a scheduled job, such as taking snapshots, so that it survives the loss of any
 * of them. The first machine that finds the job due takes the job's lock in the snapshots' storage, and runs
 * it. A run that is done twice only wastes work.
 */
import type { Clock } from '#base/io/clock.ts'
import type { Random } from '#base/io/random.ts'
import type { ObjectStore } from '#base/io/storage/object-store.ts'
import { faultCode } from '#base/lib/fault.ts'
import { type Job, type Lock, lockRepository } from './lock.ts'

/** Longest wait before a machine checks again whether another one has finished. */
const RECHECK_MS_MAX = 60_000

export interface Schedule {
  readonly job: Job
  readonly everyMs: number
  /** Returns the time since the job last succeeded on any machine, or undefined if it never has. */
  ageMs(): Promise<number | undefined>
}

/**
 * Claims the next run of a job if it is due and no other machine is running it.
 *
 * @returns the lock to hold during the run, or how long to wait before the next attempt
 * @throws Fault snapshot/storage
 */
export async function claimRun(
  objects: ObjectStore,
  { job, everyMs, ageMs }: Schedule,
  deps: { readonly clock: Clock; readonly random: Random },
): Promise<Lock | { readonly waitMs: number }> {
  // Add jitter to every wait, because two machines that try at the same moment both back off, and must not
  // collide again.
  const jitterMs = Math.min(everyMs, RECHECK_MS_MAX) * deps.random.unit()
  const dueInMs = async (): Promise<number> => {
    const age = await ageMs()
    // Ignore a run from far in the future, because it was timed by a wrong clock and must not suspend the
    // job.
    return age === undefined || age < -everyMs ? 0 : everyMs - age
  }

  const waitMs = await dueInMs()
  if (waitMs > 0) return { waitMs: Math.min(waitMs, everyMs) + jitterMs }

  let lock: Lock | undefined
  try {
    // Check again under the lock, because another machine may just have finished.
    lock = await lockRepository(objects, job, deps)
    if ((await dueInMs()) > 0) return { waitMs: jitterMs }

    // Hand the lock to the caller, so that it is not released below.
    const held = lock
    lock = undefined
    return held
  } catch (error) {
    if (faultCode(error) !== 'snapshot/busy') throw error
    return { waitMs: jitterMs }
  } finally {
    await lock?.[Symbol.asyncDispose]()
  }
}
