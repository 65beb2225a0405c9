/**
 * The Logger implementation on standard error: readable text for a terminal, or one JSON object per line.
 * Writes are synchronous, so that a crash loses no line.
 */
import { fstatSync, writeSync } from 'node:fs'
import type { Fields, Logger } from '#base/io/logger.ts'

const LEVELS = ['debug', 'info', 'warn', 'error'] as const
export type LogLevel = (typeof LEVELS)[number]
export type LogFormat = 'text' | 'json'

const COLOURS: Record<LogLevel, string> = {
  debug: '\u001b[2m',
  info: '\u001b[32m',
  warn: '\u001b[33m',
  error: '\u001b[31m',
}
/** The priorities of syslog. */
const PRIORITIES: Record<LogLevel, number> = { debug: 7, info: 6, warn: 4, error: 3 }
/**
 * Finds the level in a JSON or text line. A text line may start with the name of a child process, which its
 * supervisor has added.
 */
const LEVEL_IN_LINE = /^(?:\{"time":"[^"]*","level":"|(?:\S+ +\| )?[\d:.]{12} )(debug|info|warn|error)/
/** Matches the line with which a command reports a fatal error. It has no level. */
const FATAL_LINE = /^(\S+ +\| )?drover: /
const PLAIN = '\u001b[0m'
/**
 * The escape code that clears the rest of a line. Log lines overwrite the status line of `drover dev`, which
 * may be longer.
 */
const CLEAR_REST = '\u001b[K'

/**
 * Creates a logger that writes lines of `level` and above in the given format.
 *
 * @param options.write replaces standard error as the destination
 */
export function createLogger(options: {
  readonly level: LogLevel
  readonly format: LogFormat
  /** Whether the text format may use terminal escape codes. */
  readonly styled?: boolean
  readonly fields?: Fields
  readonly write?: (line: string) => void
  readonly recordJob?: Logger['recordJob']
}): Logger {
  const write = options.write ?? writeToStandardError
  const own = options.fields ?? {}
  const lowest = LEVELS.indexOf(options.level)

  const log =
    (level: LogLevel) =>
    (message: string, fields: Fields = {}) => {
      if (LEVELS.indexOf(level) < lowest) return
      const all = { ...own, ...fields }
      if (options.format === 'json') write(jsonLine(level, message, all))
      else write(textLine(level, message, { fields: all, styled: options.styled === true }))
    }

  return {
    debug: log('debug'),
    info: log('info'),
    warn: log('warn'),
    error: log('error'),
    recordJob: options.recordJob,
    with: (fields) => createLogger({ ...options, fields: { ...own, ...fields } }),
  }
}

function jsonLine(level: LogLevel, message: string, fields: Fields): string {
  const plain = Object.fromEntries(
    Object.entries(fields).map(([key, value]) => [key, typeof value === 'bigint' ? value.toString() : value]),
  )
  return `${JSON.stringify({ time: new Date().toISOString(), level, message, ...plain })}\n`
}

function textLine(
  level: LogLevel,
  message: string,
  { fields, styled }: { readonly fields: Fields; readonly styled: boolean },
): string {
  const time = new Date().toISOString().slice(11, 23)
  const pairs = Object.entries(fields)
    .filter(([, value]) => value !== undefined)
    .map(([key, value]) => `${key}=${quoted(Array.isArray(value) ? value.join(',') : String(value))}`)
  const text = escapeControls(pairs.length === 0 ? message : `${message}  ${pairs.join(' ')}`)

  const label = level.padEnd(5)
  if (!styled) return `${time} ${label} ${text}\n`
  return `${time} ${COLOURS[level]}${label}${PLAIN} ${text}${CLEAR_REST}\n`
}

/** Quotes a value as logfmt does, if it could otherwise be confused with the next field. */
function quoted(value: string): string {
  return /^$|[\s"=\p{Cc}]/u.test(value) ? JSON.stringify(value) : value
}

/** Replaces control characters with `\uXXXX`, so that text from outside cannot break a line or control a terminal. */
export function escapeControls(text: string): string {
  return text.replaceAll(/\p{Cc}/gu, (control) => `\\u${control.charCodeAt(0).toString(16).padStart(4, '0')}`)
}

/** Writes synchronously, and drops the line if it cannot be written. */
export function writeToStandardError(line: string): void {
  try {
    writeSync(2, isJournal() ? withPriority(line) : line)
  } catch (error) {
    // Ignore a failed write, as to a closed terminal or a full disk, because a lost log line must not end the
    // process.
    if ((error as NodeJS.ErrnoException).syscall !== 'write') throw error
  }
}

/**
 * Returns true if standard error leads to systemd's journal. It compares the device and inode with
 * `JOURNAL_STREAM`, because a child that writes to a pipe inherits that variable too.
 */
function isJournal(): boolean {
  const stream = process.env['JOURNAL_STREAM']
  if (stream === undefined) return false
  const { dev, ino } = fstatSync(2)
  return stream === `${dev}:${ino}`
}

/** Begins each line with its priority, which the journal removes (sd-daemon(3)). */
function withPriority(text: string): string {
  const level = LEVEL_IN_LINE.exec(text)?.[1] ?? (FATAL_LINE.test(text) ? 'error' : 'info')
  return text.replaceAll(/[^\n]+/g, `<${PRIORITIES[level as LogLevel]}>$&`)
}
