/**
 * Progress reporting, throttling and cancellation for long snapshot operations, and helpers to print their
 * results.
 */
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'
import { progressBar, startProgress, timeLeft } from '#service/runtime/output/progress.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Logger } from '#base/io/logger.ts'
import type { ProgressCallback } from '#cluster/snapshot/repository/verify.ts'
import { pauseAfter } from '#store/progress/throttle.ts'
import { ERASE_LINE, isStyled } from '#service/runtime/output/terminal.ts'

const LOG_EVERY_MS = 10_000
/** The shortest stretch of work between two pauses of the duty cycle. */
const WORK_MS_MIN = 10
const DAY_MS = 86_400_000

/**
 * Creates the callback that a long operation calls between steps. It logs the progress, or draws a bar if
 * there is no logger, and sleeps to keep to the duty cycle. Once the signal aborts, it throws Fault
 * snapshot/stopped.
 *
 * @param loadPercent the duty cycle: the share of time that is spent working, in percent
 */
export function createProgressCallback(
  signal: AbortSignal,
  { log, loadPercent = 100 }: { readonly log?: Logger | undefined; readonly loadPercent?: number } = {},
): ProgressCallback {
  const progress = startProgress(process.stderr)
  let phase = { what: '', share: 0, atMs: 0 }
  let resumedMs = performance.now()
  let loggedMs = performance.now()

  return async (what, share) => {
    // Estimate the time left anew for each phase, which `what` names.
    const nowMs = performance.now()
    if (what !== phase.what) {
      phase = { what, share, atMs: nowMs }
      resumedMs = nowMs
    }
    const left = (): string => timeLeft(share - phase.share, 1 - phase.share, nowMs - phase.atMs)

    if (log === undefined) {
      // The carriage return lets the next output overwrite the bar.
      progress.show(
        () => `${progressBar(share, 1)}  ${what}, ${left()} left${isStyled(process.stderr) ? '\r' : ''}`,
      )
    } else if (nowMs - loggedMs >= LOG_EVERY_MS) {
      loggedMs = nowMs
      log.info('snapshot operation in progress', { what, percent: Math.floor(100 * share), left: left() })
    }

    // Sleep to keep to the duty cycle. If no sleep is due, still yield to the event loop, so that timers and signals run.
    if (nowMs - resumedMs >= WORK_MS_MIN) {
      const pauseMs = pauseAfter(nowMs - resumedMs, loadPercent)
      if (pauseMs > 0) await sleep(pauseMs, undefined, { signal }).catch(() => {})
      else await nextTurn()
      resumedMs = performance.now()
    }

    if (signal.aborted)
      throw new Fault('snapshot/stopped', `interrupted while ${what}: it is safe to run the command again`)
  }
}

/** Prints a line to stdout, after erasing the progress bar. */
export function printLine(line: string): void {
  if (isStyled(process.stderr)) process.stderr.write(ERASE_LINE)
  process.stdout.write(`${line}\n`)
}

/** Formats a size in decimal units, such as `1.5 GB`. */
export function formatSize(bytes: number): string {
  const power = Math.min(4, Math.floor(Math.log10(Math.max(1, bytes)) / 3))
  if (power === 0) return `${Math.round(bytes)} B`
  return `${(bytes / 1_000 ** power).toFixed(1)} ${'KMGT'[power - 1]}B`
}

/** Formats a duration in seconds, minutes, hours or days. */
export function formatDuration(ms: number): string {
  if (ms >= 2 * DAY_MS) return `${(ms / DAY_MS).toFixed(1)} d`

  // Reuse the format of `timeLeft`. With one of two steps done, the time left equals the time elapsed.
  return timeLeft(1, 2, Math.max(0, ms))
}
