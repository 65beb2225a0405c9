/**
 * Trace of a simulation run: one timestamped line per event. The same seed produces the same trace, byte for
 * byte.
 */
export interface Trace {
  line(source: string, message: string): void
  lines(): readonly string[]
}

/** Maximum number of lines retained. Later lines are dropped. */
const LINES_MAX = 20_000

export function createTrace(nowMs: () => number): Trace {
  const lines: string[] = []
  return {
    line(source, message) {
      if (lines.length < LINES_MAX)
        lines.push(`${(nowMs() / 1_000).toFixed(4).padStart(9)} ${source.padEnd(10)} ${message}`)
    },
    lines: () => lines,
  }
}
