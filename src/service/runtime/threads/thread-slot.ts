/**
 * Supervises one worker thread, and restarts it with exponential backoff when it fails.
 *
 * If too many threads fail in a row, the process exits with the last error. Failures that a restart
 * would only repeat, such as a port in use or a corrupt store, have their own fault codes and stop the
 * process immediately.
 */
import { Fault, faultCode, messageOf } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { Thread } from './worker.ts'
import type { RestartPolicy } from '#base/lib/restart-policy.ts'

/** Fault code of a thread that crashed: a bug, a WebAssembly trap, or out of memory. */
const CRASH_CODE: FaultCode = 'thread/failed'
/** The backoff between restarts of a thread, and how long a thread must run before its earlier failures are forgotten. */
export const THREAD_RESTART = { minMs: 50, maxMs: 1_600, stableMs: 30_000 }

/** A supervised thread, which is replaced if it crashes. */
export interface ThreadSlot {
  /** Returns the current thread. */
  thread(): Thread
}

export interface ThreadSlotDeps {
  readonly clock: Clock
  readonly log: Logger
  /**
   * The backoff and the count of failures. Threads that tend to fail for the same reasons share one policy.
   */
  readonly restarts: RestartPolicy
  /** The most consecutive failures after which a thread is still restarted. */
  readonly restartsMax: number
}

/**
 * Starts a supervised thread, and resolves once it is running.
 *
 * @throws the startup error of the first thread, which is not retried
 */
export async function openThreadSlot(
  name: string,
  start: () => Promise<Thread>,
  { clock, log, restarts, restartsMax }: ThreadSlotDeps,
  scope: Scope,
): Promise<ThreadSlot> {
  let current = await start()

  /** Starts a successor of the failed thread, and retries until one runs. Throws if a restart cannot help. */
  const replaceFailed = async (cause: unknown): Promise<void> => {
    let reason = cause
    for (;;) {
      const isCrash = (faultCode(reason) ?? CRASH_CODE) === CRASH_CODE
      if (!isCrash) throw reason

      const { failures, pauseMs } = restarts.failed(clock.nowMs())
      if (failures > restartsMax) {
        const message = `${failures} threads failed in a row; last error: ${messageOf(reason)}`
        throw new Fault('thread/failed', message, {}, { cause: reason })
      }

      log.error('thread failed: restarting it', { thread: name, reason: messageOf(reason), pauseMs })
      await clock.sleep(pauseMs, scope.signal)
      try {
        current = await start()
        return
      } catch (error) {
        reason = error
      }
    }
  }

  scope.spawn(name, async (signal) => {
    while (!signal.aborted) {
      const thread = current
      restarts.started(clock.nowMs())
      try {
        await thread.stopped
      } catch (error) {
        await thread.exited
        if (!signal.aborted) await replaceFailed(error)
      }

      // A thread without a successor was stopped on purpose, which ends the supervision.
      if (current === thread) return
    }
  })

  return { thread: () => current }
}
