/**
 * Simulated thread. It shares its process's name, clock readings and fate, and can also stall or exit by itself. Its
 * timers and connections then wait or end, while the rest of the process runs on.
 */
import { createSimClock } from './clock.ts'
import type { Incarnation } from './incarnation.ts'
import type { SchedulerEvent } from './scheduler.ts'
import type { World } from './world.ts'

export interface SimThread extends Incarnation {
  /** Runs none of the thread's events for this long. */
  stall(forMs: number): void
  exit(): void
}

/** Starts a thread of a process. `label` seeds its randomness. */
export function startThread(process: Incarnation, label: string, world: World): SimThread {
  const { scheduler, trace } = world
  const cleanups: (() => void)[] = []
  const held: SchedulerEvent[] = []
  let stalls = 0
  let hasExited = false

  const thread: SimThread = {
    ...process,
    random: process.random.child(label),
    isAlive: () => !hasExited && process.isAlive(),
    disposition() {
      if (!thread.isAlive()) return 'drop'
      return stalls > 0 ? 'hold' : process.disposition()
    },
    hold: (event) => (stalls > 0 ? void held.push(event) : process.hold(event)),
    after: (delayMs, callback) => scheduler.after(delayMs, thread, callback),
    onEnd: (cleanup) => void cleanups.push(cleanup),
    stall(forMs) {
      trace.line(process.name, `${label} stalls for ${Math.round(forMs)} ms`)
      stalls++
      scheduler.after(forMs, undefined, () => {
        if (--stalls === 0) for (const event of held.splice(0)) scheduler.reschedule(event)
      })
    },
    exit() {
      hasExited = true
      for (const cleanup of cleanups.splice(0)) cleanup()
    },
  }

  process.onEnd(() => thread.exit())
  return Object.assign(thread, { clock: { ...createSimClock(thread, world), nowMs: process.clock.nowMs } })
}

/** The longest time that a message takes from one running thread to another. */
const MESSAGE_MS_MAX = 0.1

/** Returns a function that runs callbacks in a thread, in order and after a short delay, as messages would. */
export function createInbox(thread: Incarnation): (receive: () => void) => void {
  const random = thread.random.child('inbox')
  const queue: (() => void)[] = []
  return (receive) => {
    queue.push(receive)
    thread.after(MESSAGE_MS_MAX * random.unit(), () => queue.shift()?.())
  }
}
