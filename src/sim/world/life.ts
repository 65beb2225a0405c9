/**
 * One run of a program, from start to end, as the program and its ports see it. After its process is killed,
 * no code of this life is called again.
 */
import type { Prng } from '#lib/prng.ts'
import type { Clock } from '#io/clock.ts'
import type { Logger } from '#io/logger.ts'
import type { Owner, Scheduled } from './scheduler.ts'

export interface Life extends Owner {
  /** Name of the process. */
  readonly name: string
  /** 1 for the first life of the process. */
  readonly number: number
  readonly random: Prng
  readonly clock: Clock
  readonly log: Logger
  /** Aborted when the process is asked to stop. */
  readonly signal: AbortSignal
  isAlive(): boolean
  /** Runs `fire` after `delayMs` of simulated time. */
  after(delayMs: number, fire: () => void): Scheduled
  /** Runs `cleanup` when this life ends, for any reason. */
  onEnd(cleanup: () => void): void
  killAndRestart(why: string): void
  /** The rate of its clock and the error of its wall clock. */
  clockFacts(): ClockFacts
  /** Undefined if the process was never paused. */
  lastPause(): { readonly fromMs: number; readonly untilMs: number } | undefined
  /** Number of armed timers. */
  timers(): number
  timerArmed(change: 1 | -1): void
}

export interface ClockFacts {
  readonly rate: number
  readonly wallOffsetMs: number
}

export type Program = (life: Life) => Promise<void>

/** Thrown into the code of a process that is killed inside a call. No code acts on it. */
export class Killed extends Error {
  override name = 'Killed'
}
