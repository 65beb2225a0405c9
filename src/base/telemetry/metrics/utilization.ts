/** The recent utilization of one thread's event loop, computed from the busy times that the thread reports. */

/**
 * The window over which utilization is averaged. It is long enough to smooth the bursts that follow each
 * block, and shorter than the period of an autoscaler.
 */
const WINDOW_MS = 10_000
/**
 * The minimum interval between retained reports. It bounds their number, because every scrape causes a
 * report.
 */
const SPACING_MS = 500

interface Report {
  readonly atMs: number
  readonly busyMs: number
}

/** Keeps a thread's reports of the last window. */
export class Utilization {
  readonly #reports: Report[] = []

  /** Records how long the thread has been busy since it started. */
  record(atMs: number, busyMs: number): void {
    const reports = this.#reports

    // Replace the newest report if it followed its predecessor too closely.
    const spacingMs = (reports.at(-1)?.atMs ?? 0) - (reports.at(-2)?.atMs ?? -Infinity)
    if (spacingMs < SPACING_MS) reports.pop()
    reports.push({ atMs, busyMs })

    // Drop old reports, but keep the last one at or before the start of the window.
    while ((reports[1]?.atMs ?? atMs) <= atMs - WINDOW_MS) reports.shift()
  }

  /**
   * Returns the busy share of the window, from 0 to 1. The last `blockedMs` count as fully busy, and the rest
   * of the window is as busy as the reports show. The time before the first report counts as idle.
   *
   * @param blockedMs how long the thread has been too busy to report
   */
  ratio(blockedMs = 0): number {
    const blocked = Math.min(1, blockedMs / WINDOW_MS)
    const first = this.#reports[0]
    const last = this.#reports.at(-1)
    if (first === undefined || last === undefined) return blocked

    const reported = (last.busyMs - first.busyMs) / Math.max(WINDOW_MS, last.atMs - first.atMs)
    return blocked + (1 - blocked) * Math.min(1, reported)
  }
}
