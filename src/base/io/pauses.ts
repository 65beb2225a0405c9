/**
 * Timeouts that allow for a pause of this process: CPU throttling, a signal, a migrating virtual machine. After a
 * pause, overdue timers fire before any socket is read, and the peers may have been paused too.
 */
import type { Clock, Timer } from './clock.ts'

/** A timer that fires this late shows that the process was not running. */
const PAUSE_MS_MIN = 50
/**
 * The grace period after a pause: long enough for a peer that resumes at the same moment to send a heartbeat.
 */
const GRACE_MS = 150

/**
 * Runs `callback` after `delayMs`. If the timer fires late because the process was paused, waits for one more
 * grace period first, so that messages from peers can arrive.
 */
export function afterGrace(clock: Clock, delayMs: number, callback: () => void): Timer {
  const dueMs = clock.nowMs() + delayMs
  let timer = clock.after(delayMs, () => {
    if (clock.nowMs() - dueMs < PAUSE_MS_MIN) callback()
    else timer = clock.after(GRACE_MS, callback)
  })
  return { cancel: () => timer.cancel() }
}

/**
 * The longest plausible time between two clock readings of running work. A longer gap means that the thread
 * was paused.
 */
const STEP_MS_MAX = 1_000

/**
 * Creates a clock for the deadline of one piece of work that reads it often. The clock leaves out the longest
 * gap between two readings if that gap was a pause. Only one gap is left out, so work with slow steps still
 * reaches its deadline.
 */
export function createRunningClock(clock: Pick<Clock, 'nowMs'>): () => number {
  let lastMs = clock.nowMs()
  let pausedMs = 0
  return () => {
    const nowMs = clock.nowMs()
    if (nowMs - lastMs > STEP_MS_MAX) pausedMs = Math.max(pausedMs, nowMs - lastMs)
    lastMs = nowMs
    return nowMs - pausedMs
  }
}
