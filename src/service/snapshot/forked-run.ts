/**
 * Starts each run of a scheduled job, `drover snapshot create` or `retain` with `--interval`, in a child
 * process (scheduled-run.ts). The parent, which is the scheduler, lives for months and is idle for most of a
 * day. It should neither keep the memory of its last run nor die with a run that crashes.
 */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { ownRelease } from '#service/runtime/release.ts'
import { compileCacheDir } from '#base/io/node/disk/private-temp-dir.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { Job } from '#cluster/snapshot/repository/lock.ts'

const ENTRY = new URL('./scheduled-run.ts', import.meta.url)

/** The first message to the child. The only later message is `stop`. */
export interface RunRequest<Values> {
  readonly release: string
  readonly job: Job
  /**
   * The job's options as the scheduler parsed them. The child does not parse them again, because the cluster
   * file may have been edited since.
   */
  readonly values: Values
}

/** The fault with which a run failed. It is the only message that the child sends. */
export type RunFailure = Pick<Fault, 'code' | 'message'>

/**
 * Runs a job once in a child process, and waits for it to exit.
 *
 * @param stop asks the child to stop gracefully
 * @throws the Fault with which the run failed, or Fault snapshot/run-exited
 */
export async function forkRun(job: Job, values: object, stop: AbortSignal): Promise<void> {
  if (stop.aborted) return

  const request = { release: ownRelease(), job, values }
  const failure = await runChild(request, stop).catch((error: unknown) => exited(messageOf(error)))
  if (failure !== undefined) throw new Fault(failure.code, failure.message)
}

/** Forks the child and sends it the request. Returns its failure, or undefined if it succeeded. */
async function runChild(request: RunRequest<object>, stop: AbortSignal): Promise<RunFailure | undefined> {
  const cache = compileCacheDir()
  const child = fork(ENTRY, [], {
    serialization: 'advanced',
    env: { ...process.env, ...(cache !== undefined && { NODE_COMPILE_CACHE: cache }) },
  })
  await once(child, 'spawn')

  let failure: RunFailure | undefined
  child.on('message', (message) => {
    failure = message as RunFailure
  })
  child.send(request, () => {})

  // Ask the child to stop with a message, not a signal. It may already have received a signal from the terminal, and
  // a second one would end it at once.
  const askToStop = (): void => {
    child.send('stop', () => {})
  }
  stop.addEventListener('abort', askToStop)
  const [code, signal] = await once(child, 'close').finally(() =>
    stop.removeEventListener('abort', askToStop),
  )

  if (failure !== undefined) return failure
  return code === 0 ? undefined : exited(signal ?? `exit code ${code}`)
}

/** Creates the failure of a child that ended without reporting a fault. */
function exited(reason: string): RunFailure {
  return new Fault(
    'snapshot/run-exited',
    `the run's process ended with ${reason}: see its output above, or the kernel's log if it was killed`,
  )
}
