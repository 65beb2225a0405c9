/**
 * Shows the progress of a long command: one line that redraws itself on a terminal, a line every ten seconds
 * elsewhere.
 */
import { ERASE_LINE, isStyled } from './terminal.ts'

const TERMINAL_EVERY_MS = 250
const NON_TERMINAL_EVERY_MS = 10_000
const BAR_CELLS = 24

export interface Progress {
  /** Prints the line, unless the last one is too recent. */
  show(line: () => string): void
  /** Prints the final line unconditionally. */
  end(line: string): void
}

/** Creates a rate-limited progress display that writes to `out`. */
export function startProgress(out: NodeJS.WriteStream): Progress {
  const redraws = isStyled(out)
  const everyMs = redraws ? TERMINAL_EVERY_MS : NON_TERMINAL_EVERY_MS
  let shownMs = performance.now()
  const write = (line: string): void => void out.write(redraws ? `${ERASE_LINE}${line}` : `${line}\n`)

  return {
    show(line) {
      const nowMs = performance.now()
      if (nowMs - shownMs < everyMs) return
      shownMs = nowMs
      write(line())
    },
    end(line) {
      write(redraws ? `${line}\n` : line)
    },
  }
}

/** Renders a progress bar such as `[#####     ] 52 %`. */
export function progressBar(done: number, total: number): string {
  const fraction = total === 0 ? 1 : Math.min(done / total, 1)
  const cells = Math.round(fraction * BAR_CELLS)
  return `[${'#'.repeat(cells)}${' '.repeat(BAR_CELLS - cells)}] ${Math.floor(fraction * 100)} %`
}

/** Estimates the remaining time from the average rate so far, and formats it in seconds, minutes or hours. */
export function timeLeft(done: number, total: number, elapsedMs: number): string {
  if (done === 0) return 'unknown time'

  const seconds = Math.round((elapsedMs * (total - done)) / done / 1_000)
  if (seconds < 120) return `${seconds} s`
  if (seconds < 7_200) return `${Math.round(seconds / 60)} min`
  return `${(seconds / 3_600).toFixed(1)} h`
}
