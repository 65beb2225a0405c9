/**
 * Shared context of one simulation run: the scheduler, the seeded random generator, the trace, and the first
 * violation.
 */
import { createPrng, type Prng } from '#base/lib/prng.ts'
import { Scheduler } from './scheduler.ts'
import { type Invariant, Violation } from './violation.ts'

/** Maximum number of lines retained. Later lines are dropped. */
const TRACE_LINES_MAX = 20_000

export interface World {
  readonly seed: number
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
    seed,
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

/**
 * Trace of a simulation run: one timestamped line per event. The same seed produces the same trace, byte for
 * byte.
 */
interface Trace {
  line(source: string, message: string): void
  lines(): readonly string[]
}

function createTrace(nowMs: () => number): Trace {
  const lines: string[] = []
  return {
    line(source, message) {
      if (lines.length < TRACE_LINES_MAX)
        lines.push(`${(nowMs() / 1_000).toFixed(4).padStart(9)} ${source.padEnd(10)} ${message}`)
    },
    lines: () => lines,
  }
}
