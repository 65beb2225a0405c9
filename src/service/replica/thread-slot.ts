/**
 * Supervises one worker thread, and restarts it with exponential backoff when it fails.
 *
 * If too many threads fail within a minute, the process exits with the last error. Failures that a restart
 * would only repeat, such as a port in use or a corrupt store, have their own fault codes and stop the
 * process immediately.
 */
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { Scope } from '#lib/scope.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import type { Thread } from '#runtime/worker.ts'

/** Fault code of a thread that crashed: a bug, a WebAssembly trap, or out of memory. */
const CRASH_CODE = 'thread/failed'
const RESTARTS_MAX = replicaRpcLimits.threadRestartsMax.value
const RESTART_WINDOW_MS = 60_000
const FIRST_BACKOFF_MS = 50

export interface ThreadSlot {
  thread(): Thread
  /** Stops supervising, so that the thread is not restarted when it exits. */
  detach(): void
}

export interface ThreadSlotDeps {
  readonly clock: Clock
  readonly log: Logger
  readonly restarts: RestartCounter
}

/**
 * Starts a supervised thread, and resolves once it is running.
 *
 * @throws the startup error of the first thread, which is not retried
 */
export async function openThreadSlot(
  name: string,
  start: () => Promise<Thread>,
  { clock, log, restarts }: ThreadSlotDeps,
  scope: Scope,
): Promise<ThreadSlot> {
  let current = await start()
  let isDetached = false

  const replaceFailed = async (cause: unknown): Promise<void> => {
    for (let reason = cause; ; ) {
      if ((faultCode(reason) ?? CRASH_CODE) !== CRASH_CODE) throw reason
      const pauseMs = restarts.next(reason)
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
    while (!isDetached && !signal.aborted) {
      const thread = current
      try {
        await thread.stopped
      } catch (error) {
        await thread.exited
        if (!isDetached && !signal.aborted) await replaceFailed(error)
      }
      if (current === thread) return // it was stopped on purpose and has no successor
    }
  })
  return {
    thread: () => current,
    detach: () => void (isDetached = true),
  }
}

export interface RestartCounter {
  /** Counts a failure and returns the delay before the next start. @throws Fault thread/failed */
  next(cause: unknown): number
}

/**
 * Creates a restart counter, to be shared by threads that fail for the same reasons.
 *
 * @param max the number of failures tolerated within a minute
 */
export function createRestartCounter(clock: Clock, max: number = RESTARTS_MAX): RestartCounter {
  const times: number[] = []
  return {
    next(cause) {
      const nowMs = clock.nowMs()
      while (times.length > 0 && nowMs - (times[0] as number) > RESTART_WINDOW_MS) times.shift()
      times.push(nowMs)
      if (times.length <= max) return FIRST_BACKOFF_MS * 2 ** Math.min(times.length - 1, RESTARTS_MAX)
      throw new Fault(
        'thread/failed',
        `${times.length} threads failed within a minute; last error: ${messageOf(cause)}`,
        {},
        { cause },
      )
    },
  }
}
