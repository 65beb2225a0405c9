/**
 * Shared context of one simulation run: the scheduler, the seeded random generator, the trace, and the first
 * violation.
 */
import { createPrng, type Prng } from '#lib/prng.ts'
import { Scheduler } from './scheduler.ts'
import { createTrace, type Trace } from './trace.ts'
import { type Invariant, Violation } from './violation.ts'

export interface World {
  readonly random: Prng
  readonly scheduler: Scheduler
  readonly trace: Trace
  readonly isVerbose: boolean
  /** Records a violation. The first one ends the run after the current turn, and later ones are ignored. */
  violate(invariant: Invariant, message: string): void
  violation(): Violation | undefined
}

export function createWorld(seed: number, verbosity: 'short' | 'full'): World {
  const scheduler = new Scheduler()
  const trace = createTrace(() => scheduler.nowMs())
  let violation: Violation | undefined
  return {
    random: createPrng(seed),
    scheduler,
    trace,
    isVerbose: verbosity === 'full',
    violate(invariant, message) {
      if (violation !== undefined) return
      violation = new Violation(invariant, message)
      trace.line('VIOLATION', violation.message)
    },
    violation: () => violation,
  }
}
