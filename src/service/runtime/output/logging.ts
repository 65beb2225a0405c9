/** The log options of every command, and the logger that they configure. */
import { isatty } from 'node:tty'
import type { Logger } from '#base/io/logger.ts'
import { logFallbacksTo } from '#base/io/node/process/native-modules.ts'
import type { OptionTable } from '#base/lib/options.ts'
import { createLogger, type LogFormat, type LogLevel } from '#base/telemetry/node/logger.ts'
import { reportFatalAsJson, writeLogLine } from './fatal.ts'
import { isStyled } from './terminal.ts'
import { recordJob } from '#service/runtime/telemetry/failing-jobs.ts'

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

/** Creates the logger of a process or thread. It writes to standard error until a fatal error is reported. */
export function loggerFor(name: string, { logLevel, logFormat }: LogSettings): Logger {
  const isTTY = isatty(STANDARD_ERROR) // process.stderr.isTTY is undefined in worker threads
  const autoFormat = isTTY ? 'text' : 'json'
  if (logFormat === 'json') reportFatalAsJson(name)

  const log = createLogger({
    level: logLevel as LogLevel,
    format: logFormat === 'auto' ? autoFormat : (logFormat as LogFormat),
    styled: isStyled({ isTTY }),
    fields: { process: name },
    write: writeLogLine,
    recordJob,
  })
  logFallbacksTo(log)
  return log
}
