/**
 * Keeps one thread running. A failed thread is replaced after an increasing delay. If too many threads fail
 * in a short time, the process ends with the last reason. Some failures would hit a new thread too, such as a
 * taken port or a damaged store. They have their own fault codes, and they end the process at once.
 */
import { Fault, faultCode, messageOf } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { Scope } from '#lib/scope.ts'
import { replicaRpcLimits } from '#replica/rpc/limits.ts'
import type { Thread } from '#cli/shared/worker.ts'

/** Code of a thread that ended by itself: a bug, a trap or a lack of memory. */
const LOST = 'thread/failed'
const RESTARTS_MAX = replicaRpcLimits.threadRestartsMax.value
const RESTARTS_WITHIN_MS = 60_000
const PAUSE_MS_FIRST = 50

export interface ThreadSlot {
  thread(): Thread
  /** Puts a new thread into the slot. The caller ends the old one. */
  put(thread: Thread): void
  /** Stops replacing the thread when it ends. */
  leave(): void
}

export interface ThreadSlotDeps {
  readonly clock: Clock
  readonly log: Logger
  readonly restarts: Restarts
}

/** Resolves when the first thread has started. @throws the reason if it does not start */
export async function openThreadSlot(
  name: string,
  begin: () => Promise<Thread>,
  { clock, log, restarts }: ThreadSlotDeps,
  scope: Scope,
): Promise<ThreadSlot> {
  let current = await begin()
  let left = false

  const replaceFailed = async (cause: unknown): Promise<void> => {
    for (let reason = cause; ; ) {
      if ((faultCode(reason) ?? LOST) !== LOST) throw reason
      const pauseMs = restarts.next(reason)
      log.error('a thread failed and is replaced', { thread: name, reason: messageOf(reason), pauseMs })
      await clock.sleep(pauseMs, scope.signal)
      try {
        current = await begin()
        return
      } catch (error) {
        reason = error
      }
    }
  }
  scope.spawn(name, async (signal) => {
    while (!left && !signal.aborted) {
      const thread = current
      try {
        await thread.ended
      } catch (error) {
        await thread.gone
        // If `put` has already replaced this thread, it needs no successor.
        if (!left && !signal.aborted && current === thread) await replaceFailed(error)
      }
      if (current === thread) return // it was told to end and has no successor
    }
  })
  return {
    thread: () => current,
    put: (thread) => void (current = thread),
    leave: () => void (left = true),
  }
}

export interface Restarts {
  /** Counts a failure and returns the delay before the next start. @throws Fault thread/failed */
  next(cause: unknown): number
}

/**
 * One counter for threads that fail for the same reasons.
 * @param max failures within a minute that are not too many
 */
export function countRestarts(clock: Clock, max: number = RESTARTS_MAX): Restarts {
  const times: number[] = []
  return {
    next(cause) {
      const nowMs = clock.nowMs()
      while (times.length > 0 && nowMs - (times[0] as number) > RESTARTS_WITHIN_MS) times.shift()
      times.push(nowMs)
      if (times.length <= max) return PAUSE_MS_FIRST * 2 ** Math.min(times.length - 1, RESTARTS_MAX)
      throw new Fault(
        'thread/failed',
        `${times.length} threads failed within a minute. The last reason: ${messageOf(cause)}`,
        {},
        { cause },
      )
    },
  }
}
