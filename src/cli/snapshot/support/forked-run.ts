/**
 * Runs one round of a scheduled command in a child process. The scheduler lives for months and is idle for most of a
 * day, so it should neither keep the memory of its last run nor die with a run that crashes.
 */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { Fault, messageOf } from '#lib/fault.ts'

const MARKER = '_DROVER_FORKED_RUN'

type Failure = Pick<Fault, 'code' | 'message'>

/** Returns true in a process that `forkRun` has started. */
export function isForkedRun(): boolean {
  return process.env[MARKER] !== undefined && process.send !== undefined
}

/**
 * Starts this process's command line again, and waits for the child to exit.
 *
 * @param stop asks the child to stop gracefully
 * @throws the Fault with which the run failed, or Fault snapshot/run-exited
 */
export async function forkRun(stop: AbortSignal): Promise<void> {
  if (stop.aborted) return
  const [, program = '', ...args] = process.argv
  const child = fork(program, args, { env: { ...process.env, [MARKER]: '1' } })
  let failure: Failure | undefined
  child.on('message', (message) => void (failure = message as Failure))
  // Not a signal: the child may have had one from the terminal or systemd, and a second would end it at once.
  const askToStop = (): void => void child.send('stop', () => {})
  stop.addEventListener('abort', askToStop)
  const [code, signal] = await once(child, 'close').catch((error: unknown) => [null, messageOf(error)])
  stop.removeEventListener('abort', askToStop)
  if (failure !== undefined) throw new Fault(failure.code, failure.message)
  if (code !== 0)
    throw new Fault(
      'snapshot/run-exited',
      `the run's process ended with ${signal ?? `exit code ${code}`}: see its output above, or the kernel's log if it was killed`,
    )
}

/** The child's side of `forkRun`. Calls `run` with a signal that the scheduler can abort, and reports a Fault to it. */
export async function reportRun(run: (stop: AbortSignal) => Promise<void>): Promise<void> {
  const stop = new AbortController()
  process.once('message', () => stop.abort())
  try {
    await run(stop.signal)
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    const failure: Failure = { code: error.code, message: error.message }
    await new Promise((sent) => process.send?.(failure, undefined, undefined, sent))
  }
}
