/**
 * An incarnation is one run of a simulated process, from start to exit. It gives the program its clock,
 * logger, randomness and timers. Once the process is killed, no code of that incarnation runs again.
 */
import type { Prng } from '#base/lib/prng.ts'
import type { Clock } from '#base/io/clock.ts'
import type { Logger } from '#base/io/logger.ts'
import type { Owner, Scheduled } from './scheduler.ts'

export interface Incarnation extends Owner {
  /** Name of the process. */
  readonly name: string
  /** Sequence number of this incarnation, starting at 1. */
  readonly number: number
  readonly random: Prng
  readonly clock: Clock
  readonly log: Logger
  /** Aborted when the process is asked to stop. */
  readonly signal: AbortSignal
  isAlive(): boolean
  /** Runs `callback` after `delayMs` of simulated time. */
  after(delayMs: number, callback: () => void): Scheduled
  /** Runs `cleanup` when this incarnation ends, for any reason. */
  onEnd(cleanup: () => void): void
  killAndRestart(reason: string): void
  /** Returns the rate of the process's clock and the offset of its wall clock. */
  clockSkew(): ClockSkew
  /** Returns the most recent pause, or undefined if the process was never paused. */
  lastPause(): { readonly fromMs: number; readonly untilMs: number } | undefined
  /** Returns the number of armed timers. */
  timers(): number
  timerArmed(change: 1 | -1): void
}

export interface ClockSkew {
  readonly rate: number
  readonly wallOffsetMs: number
}

export type Program = (incarnation: Incarnation) => Promise<void>

/** Thrown to unwind the stack of a process that is killed during a call. No code handles it. */
export class Killed extends Error {
  override name = 'Killed'
}
