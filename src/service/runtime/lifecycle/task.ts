/**
 * Lifecycle of a command that runs one long task and exits. Ctrl-C, SIGTERM, SIGHUP or the exit of its
 * supervisor stops it gracefully, and a second signal terminates it immediately. Completed work is kept, so
 * running the command again resumes it.
 */
import { openScope, type Scope } from '#base/lib/scope.ts'
import { raiseSignal } from './exit.ts'

/**
 * Runs `task` in a new scope, with a signal that aborts when the process is asked to stop.
 *
 * @throws the error that made the task or its scope fail
 */
export async function runTask(
  name: string,
  task: (scope: Scope, stop: AbortSignal) => Promise<void>,
): Promise<void> {
  const stop = new AbortController()
  const onSignal = (signal: NodeJS.Signals): void => {
    if (stop.signal.aborted) raiseSignal(signal)
    stop.abort()
  }

  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.on(signal, onSignal)
  if (process.send !== undefined) {
    process.on('disconnect', () => onSignal('SIGTERM'))
    if (!process.connected) stop.abort() // the supervisor exited during startup
  }

  const scope = openScope(name)
  // This promise never resolves, so that only the task's end or a failure settles the race below.
  const failed = new Promise<never>((_resolve, reject) => void scope.failed.catch(reject))
  try {
    await Promise.race([task(scope, stop.signal), failed])
  } finally {
    await scope.close()
  }
}
