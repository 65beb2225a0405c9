/**
 * Ends a process without the deadlock of process.exit() (nodejs/node#54918). process.exit() waits for V8's
 * helper threads. A helper that compiles code for this thread may itself wait for this thread's garbage
 * collection, which never comes.
 */

/**
 * Once the output is read, an open socket or timer delays the end by at most this time. By then no
 * compilation is running, so process.exit() is safe.
 */
const LINGER_MS = 200

/** Ends this process with `process.exitCode`, as soon as its output is read and no handle is open. */
export function endSoon(): void {
  process.channel?.unref() // the channel to a supervisor must not keep the process alive
  // A pager may take any time. Logs go to stderr, so a stalled collector of logs does not keep a service alive.
  setInterval(() => process.stdout.writableLength > 0 || process.exit(), LINGER_MS).unref()
}

/** From now on this process ends quietly when its output has no reader, as in `drover feed inspect | head`. */
export function endWithReader(): void {
  process.stdout.on('error', (error: NodeJS.ErrnoException) => {
    if (error.code !== 'EPIPE') throw error
    process.on('SIGPIPE', () => {}) // Node ignores this signal until a handler for it is removed
    dieOf('SIGPIPE')
  })
}

/** Dies of the signal immediately, as if it had no handlers. */
export function dieOf(signal: NodeJS.Signals): void {
  process.removeAllListeners(signal)
  process.kill(process.pid, signal)
}
