/**
 * Structured logging. Each line is a constant message plus fields.
 *
 * Levels: `error` needs an operator, `warn` is degraded but self-healing, `info` is for rare lifecycle
 * events, and `debug` is for per-message detail.
 */
export interface Logger {
  error(message: string, fields?: Fields): void
  warn(message: string, fields?: Fields): void
  info(message: string, fields?: Fields): void
  debug(message: string, fields?: Fields): void
  /** Returns a child logger that adds these fields to every line. */
  with(fields: Fields): Logger
  /** Records an attempt of a background job, so that `drover status` reports one that keeps failing. */
  readonly recordJob?: ((job: BackgroundJob, outcome: JobOutcome) => void) | undefined
}

/**
 * The background jobs whose repeated failures `drover status` reports. No caller would notice such a failure
 * at once, and no health condition covers it.
 */
export const BACKGROUND_JOBS = [
  'snapshot',
  'retain',
  'rebase',
  'feed-checkpoint',
  'api-keys',
  'https-certificate',
  'audit-log',
  'self-check',
  'scrub',
  'root-check',
  'served-head',
  'group-state',
  'control-join',
  'control-cache',
  'gossip-cache',
  'trace-export',
] as const
export type BackgroundJob = (typeof BACKGROUND_JOBS)[number]
export type JobOutcome = 'succeeded' | 'failed'

export type Fields = Readonly<
  Record<string, string | number | boolean | bigint | undefined | readonly string[]>
>

/** Logs a recurring problem without flooding the log. */
export interface ProblemLog {
  /** Reports one occurrence of the problem. */
  report(fields: Fields): void
  /** Reports that the problem is over. Does nothing if none was reported. */
  resolved(): void
}

/**
 * Creates a log for a recurring problem. The first occurrence is logged as a warning, repeats at debug level,
 * and the recovery at info level.
 */
export function createProblemLog(
  log: Logger,
  lines: { readonly message: string; readonly resolved: string; readonly job?: BackgroundJob },
): ProblemLog {
  let isActive = false
  return {
    report(fields) {
      log[isActive ? 'debug' : 'warn'](lines.message, fields)
      isActive = true
      if (lines.job) log.recordJob?.(lines.job, 'failed')
    },

    resolved() {
      if (isActive) log.info(lines.resolved)
      isActive = false
      if (lines.job) log.recordJob?.(lines.job, 'succeeded')
    },
  }
}

/** A logger that discards everything, for tests. */
export const silent: Logger = {
  error: () => {},
  warn: () => {},
  info: () => {},
  debug: () => {},
  with: () => silent,
}

/** Returns a logger that writes every line at debug level, for a component whose twin already logs the same events. */
export function demoted(log: Logger): Logger {
  const debug: Logger['debug'] = (message, fields) => log.debug(message, fields)
  return { error: debug, warn: debug, info: debug, debug, with: (fields) => demoted(log.with(fields)) }
}
