/**
 * Timer coalescing for periodic work. Waking a thread costs more than most periodic tasks do. So each task
 * runs at a *tick*, a multiple of its interval in wall-clock time, and the tasks that are due together share
 * one timer. The heartbeats of different peers then arrive together too.
 *
 * Invariant: whatever the wall clock does, a tick is due after at least half of its interval, and at most all
 * of it, give or take `SLACK_MS`. Timeouts and rate limits need `Clock.after`, which is never that early.
 */
import type { Clock, Timer } from './clock.ts'

/**
 * The tolerance of a tick. Timers and the wall clock count whole milliseconds, so a tick may come just before
 * its multiple.
 */
const SLACK_MS = 2

/** One timer, and the tasks that share it. */
interface Tick {
  readonly dueMs: number
  readonly timer: Timer
  readonly tasks: Set<{ readonly callback: () => void }>
}

/** The pending ticks of each clock: about one for each distinct interval. */
const pending = new WeakMap<Clock, Set<Tick>>()

/** Runs `callback` once, at the next multiple of `intervalMs`. */
export function onTick(clock: Clock, intervalMs: number, callback: () => void): Timer {
  const ticks = pending.get(clock) ?? new Set()
  pending.set(clock, ticks)
  const tick = findOrAdd(ticks, clock, untilTickMs(clock.wallMs(), intervalMs))
  const task = { callback }
  tick.tasks.add(task)

  return {
    cancel() {
      tick.tasks.delete(task)
      if (tick.tasks.size === 0 && ticks.delete(tick)) tick.timer.cancel()
    },
  }
}

/**
 * Returns the time until the next multiple of `intervalMs`, but at least half an interval. A multiple that is
 * within the slack counts as passed.
 */
export function untilTickMs(wallMs: number, intervalMs: number): number {
  return Math.max(intervalMs + SLACK_MS - ((wallMs + SLACK_MS) % intervalMs), intervalMs / 2)
}

/** Waits for the next multiple of `intervalMs`. Rejects with the signal's reason if it is aborted first. */
export function waitForTick(clock: Clock, intervalMs: number, signal: AbortSignal): Promise<void> {
  return new Ticker(clock).wait(intervalMs, signal)
}

/** Paces a loop that runs on slow ticks while it is idle, and that an event can wake earlier. */
export class Ticker {
  readonly #clock: Clock
  #wake: (() => void) | undefined

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Waits like `waitForTick`, or until `wake` is called. */
  wait(intervalMs: number, signal: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
      signal.throwIfAborted()

      const wake = (): void => {
        this.#wake = undefined
        timer.cancel()
        signal.removeEventListener('abort', wake)
        if (signal.aborted) reject(signal.reason)
        else resolve()
      }

      this.#wake = wake
      const timer = onTick(this.#clock, intervalMs, wake)
      signal.addEventListener('abort', wake)
    })
  }

  /** Ends the current wait, if there is one. */
  wake(): void {
    this.#wake?.()
  }
}

/** Returns the pending tick that is due in `delayMs`, give or take the slack, or starts a new one. */
function findOrAdd(ticks: Set<Tick>, clock: Clock, delayMs: number): Tick {
  const dueMs = clock.nowMs() + delayMs
  for (const tick of ticks) if (Math.abs(tick.dueMs - dueMs) < SLACK_MS) return tick

  const timer = clock.after(delayMs, () => {
    ticks.delete(tick)
    for (const { callback } of tick.tasks) callback()
  })
  const tick: Tick = { dueMs, timer, tasks: new Set() }
  ticks.add(tick)
  return tick
}
