/**
 * Reports the error that ends the process, and ensures that no thread logs after it.
 *
 * The form is `drover: MESSAGE [CODE]`, on a terminal or not. Only an explicit `--log-format json` turns it into a log
 * record with the same message and code.
 */
import { isatty } from 'node:tty'
import { getEnvironmentData, setEnvironmentData } from 'node:worker_threads'
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import { createLogger, escapeControls, writeToStandardError } from '#base/telemetry/node/logger.ts'
import { ERASE_LINE, isStyled } from './terminal.ts'

const SHARED_KEY = 'drover.logState'
/** The index in `state` of the flag that is 1 once a fatal error has closed the log. */
const CLOSED = 0
/** The index in `state` of the number of threads that are writing a line. */
const WRITERS = 1
/** The longest wait for those threads. One that was terminated in the middle of a write never decrements the count. */
const WRITERS_WAIT_MS = 100

/**
 * The state of the log. All threads share it, because a worker inherits the environment data of the thread
 * that starts it.
 */
const state = (getEnvironmentData(SHARED_KEY) ?? new Int32Array(new SharedArrayBuffer(8))) as Int32Array
setEnvironmentData(SHARED_KEY, state)

/** The name of the process in its log. It is set only if the options select JSON. */
let jsonProcess: string | undefined

/** Makes a later fatal error a JSON log record of the named process. */
export function reportFatalAsJson(name: string): void {
  jsonProcess = name
}

/** Writes a log line to standard error, unless a fatal error has been reported. */
export function writeLogLine(line: string): void {
  Atomics.add(state, WRITERS, 1)
  try {
    if (Atomics.load(state, CLOSED) === 0) writeToStandardError(line)
  } finally {
    Atomics.sub(state, WRITERS, 1)
  }
}

/** Prints a fatal error and closes the log. Only the first call has an effect. */
export function reportFatal(error: unknown): void {
  if (Atomics.exchange(state, CLOSED, 1) === 1) return

  // Let the other threads finish their lines, so that the error comes last. Each wait sleeps for 1 ms.
  const deadlineMs = performance.now() + WRITERS_WAIT_MS
  while (Atomics.load(state, WRITERS) > 0 && performance.now() < deadlineMs) Atomics.wait(state, CLOSED, 1, 1)

  const { message, code, stack } = describe(error)
  if (jsonProcess !== undefined || isJsonRequested()) {
    createLogger({ level: 'error', format: 'json' }).error(message, { process: jsonProcess, code, stack })
    return
  }

  // Indent the continuation lines, so that a value with a line break cannot pose as a log line.
  const summary = `drover: ${message} [${code}]`
  const lines = (stack === undefined ? summary : `${summary}\n${stack}`).split('\n')
  const eraseProgressBar = isStyled({ isTTY: isatty(2) }) ? ERASE_LINE : ''
  writeToStandardError(`${eraseProgressBar}${lines.map(escapeControls).join('\n  ')}\n`)
}

/** Returns the message and code to print. Only an unexpected error, which is a bug, has its stack trace printed. */
function describe(error: unknown): { message: string; code: FaultCode; stack?: string | undefined } {
  if (error instanceof Fault) return { message: error.message, code: error.code }

  const { code, path } = (error ?? {}) as NodeJS.ErrnoException
  if (path !== undefined && (code === 'EACCES' || code === 'ENOTDIR'))
    return {
      message: `${messageOf(error)}; check the path, and run this command as its owner`,
      code: 'disk/inaccessible',
    }

  const stack = error instanceof Error ? error.stack : undefined
  const message = `unexpected error: ${messageOf(error)}; please report it with this stack trace`
  return { message, code: 'process/bug', stack }
}

/** Looks for `--log-format json` without the option parser, whose own errors are reported here too. */
function isJsonRequested(): boolean {
  const [ownArguments = ''] = process.argv.join(' ').split(' -- ')
  const flag = / --log-format[ =](\w+)/.exec(ownArguments)?.[1]
  return (flag ?? process.env['DROVER_LOG_FORMAT']) === 'json'
}
