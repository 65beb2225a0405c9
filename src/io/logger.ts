/** A constant message and fields. error: someone must act; warn: degraded but healing; info: rare lifecycle; debug: per message. */
export interface Logger {
  error(message: string, fields?: Fields): void
  warn(message: string, fields?: Fields): void
  info(message: string, fields?: Fields): void
  debug(message: string, fields?: Fields): void
  /** A logger whose lines all carry these fields. */
  with(fields: Fields): Logger
}

export type Fields = Readonly<
  Record<string, string | number | boolean | bigint | undefined | readonly string[]>
>

/** A problem that recurs until it is resolved. */
export interface Trouble {
  met(fields: Fields): void
  over(): void
}

/**
 * Logs a warning when the problem first occurs, and a line when it ends. Repeats are logged at debug level.
 */
export function logTrouble(log: Logger, lines: { readonly says: string; readonly over: string }): Trouble {
  let isMet = false
  return {
    met(fields) {
      log[isMet ? 'debug' : 'warn'](lines.says, fields)
      isMet = true
    },
    over() {
      if (isMet) log.info(lines.over)
      isMet = false
    },
  }
}

/** For tests: nothing is written. */
export const silent: Logger = {
  error: () => {},
  warn: () => {},
  info: () => {},
  debug: () => {},
  with: () => silent,
}
