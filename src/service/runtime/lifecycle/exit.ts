/**
 * Exits a process without risking the deadlock in process.exit() (nodejs/node#54918). process.exit() waits
 * for V8's helper threads, while a helper that is compiling code for this thread may be waiting for this
 * thread's next garbage collection, which never comes.
 */
import { constants } from 'node:os'

/**
 * Once stdout is flushed, an open socket or timer delays the exit by at most this long. By then no
 * compilation is running, so process.exit() is safe.
 */
const LINGER_MS = 200

/**
 * Exits with `process.exitCode` once stdout is flushed and no handle is open, or `LINGER_MS` later if one is.
 */
export function exitWhenIdle(): void {
  process.channel?.unref() // the channel to a supervisor must not keep the process alive

  // Wait for stdout indefinitely, since it may be a pager. Logs go to stderr, so a stalled log collector does
  // not keep a service alive.
  setInterval(() => {
    if (process.stdout.writableLength === 0) process.exit()
  }, LINGER_MS).unref()
}

/**
 * Makes the process exit quietly when the reader of stdout closes the pipe, as in `drover feed inspect |
 * head`.
 */
export function exitOnBrokenPipe(): void {
  process.stdout.on('error', (error: NodeJS.ErrnoException) => {
    if (error.code !== 'EPIPE') throw error

    // Node ignores SIGPIPE, and restores the default action only when a handler is removed. Add one for `raiseSignal`
    // to remove.
    process.on('SIGPIPE', () => {})
    raiseSignal('SIGPIPE')
  })
}

/** Terminates the process with the signal immediately, bypassing its handlers. */
export function raiseSignal(signal: NodeJS.Signals): void {
  // The first process of a container cannot be killed by its own signal (see `exitOnSignalAsInit`), so it
  // replaces itself with a program that exits with the signal's usual code. That ends all threads, whereas
  // `process.exit` would wait for a blocked one.
  if (process.pid === 1)
    process.execve?.(
      process.execPath,
      ['node', '--eval', `process.exit(${128 + constants.signals[signal]})`],
      {},
    )

  process.removeAllListeners(signal)
  process.kill(process.pid, signal)
}

/**
 * Makes SIGINT and SIGTERM terminate the first process of a container while nothing else handles them, such as during
 * the wait for the control store. Linux discards a signal to process 1 that has no handler.
 */
export function exitOnSignalAsInit(): void {
  if (process.pid !== 1) return

  for (const signal of ['SIGINT', 'SIGTERM'] as const)
    process.on(signal, () => {
      const hasOtherHandler = process.listenerCount(signal) > 1
      if (!hasOtherHandler) raiseSignal(signal)
    })
}
