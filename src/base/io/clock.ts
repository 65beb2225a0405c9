/**
 * The source of time and timers: the system clock in production, and a virtual clock in tests that simulate a
 * cluster.
 */
export interface Clock {
  /** Wall-clock time in milliseconds since the Unix epoch. It may jump. */
  wallMs(): number
  /** Monotonic time in fractional milliseconds from an arbitrary origin, which the threads of a process share. */
  nowMs(): number
  /** Runs `callback` once after `delayMs`. */
  after(delayMs: number, callback: () => void): Timer
  /** Resolves after `delayMs`; rejects with the signal's reason when it is aborted first. */
  sleep(delayMs: number, signal?: AbortSignal): Promise<void>
}

export interface Timer {
  cancel(): void
}
