/**
 * Runs a command that does one long task and ends. ctrl-C, SIGTERM, SIGHUP or the end of its supervisor stops
 * it in order; a second signal ends it at once. Finished work is kept, and the same command continues from
 * there.
 */
import { openScope, type Scope } from '#lib/scope.ts'
import { dieOf } from './end.ts'

/** @throws the error that made the task or its scope fail */
export async function runTask(
  name: string,
  task: (scope: Scope, stop: AbortSignal) => Promise<void>,
): Promise<void> {
  const stop = new AbortController()
  const onSignal = (signal: NodeJS.Signals): void => {
    if (stop.signal.aborted) dieOf(signal)
    stop.abort()
  }
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.on(signal, onSignal)
  if (process.send !== undefined) process.on('disconnect', () => onSignal('SIGTERM'))
  if (process.send !== undefined && !process.connected) stop.abort() // the supervisor exited during the start
  const scope = openScope(name)
  const failed = new Promise<never>((_resolve, reject) => void scope.failed.catch(reject))
  try {
    await Promise.race([task(scope, stop.signal), failed])
  } finally {
    await scope.close()
  }
}
