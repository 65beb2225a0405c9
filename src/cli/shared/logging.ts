/** The log options of every command, and the logger that they configure. */
import { isatty } from 'node:tty'
import type { Logger } from '#io/logger.ts'
import type { OptionTable } from '#lib/options.ts'
import { createLogger, type LogFormat, type LogLevel } from '#telemetry/node/logger.ts'

export const logOptions = {
  logLevel: {
    flag: 'log-level',
    type: 'choice',
    choices: ['debug', 'info', 'warn', 'error'],
    default: 'info',
    value: 'level',
    group: 'Logging',
    help: 'Log level: debug, info, warn or error',
  },
  logFormat: {
    flag: 'log-format',
    type: 'choice',
    choices: ['auto', 'text', 'json'],
    default: 'auto',
    value: 'format',
    group: 'Logging',
    help: 'Log format: text, json, or auto for text on a terminal and JSON elsewhere',
  },
} as const satisfies OptionTable

const STANDARD_ERROR = 2

export interface LogSettings {
  readonly logLevel: string
  readonly logFormat: string
}

export function loggerFor(process_: string, settings: LogSettings): Logger {
  const format: LogFormat =
    settings.logFormat === 'auto'
      ? isatty(STANDARD_ERROR) // process.stderr.isTTY is undefined in worker threads
        ? 'text'
        : 'json'
      : (settings.logFormat as LogFormat)
  return createLogger({ level: settings.logLevel as LogLevel, format, fields: { process: process_ } })
}
