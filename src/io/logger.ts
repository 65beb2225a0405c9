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
}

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
  lines: { readonly message: string; readonly resolved: string },
): ProblemLog {
  let isActive = false
  return {
    report(fields) {
      log[isActive ? 'debug' : 'warn'](lines.message, fields)
      isActive = true
    },
    resolved() {
      if (isActive) log.info(lines.resolved)
      isActive = false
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
