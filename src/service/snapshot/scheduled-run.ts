/**
 * Entry point of the process that performs one run of `drover snapshot create` or `retain` with `--interval`.
 * Its parent, the scheduler, forks it for each run (forked-run.ts).
 */
import { exitOnBrokenPipe, exitWhenIdle, raiseSignal } from '#service/runtime/lifecycle/exit.ts'
import { reportFatal } from '#service/runtime/output/fatal.ts'
import { setProcessTitle } from '#service/runtime/lifecycle/process-title.ts'
import { assertRelease } from '#service/runtime/threads/worker-entry.ts'
import type { RunFailure, RunRequest } from './forked-run.ts'
import { Fault } from '#base/lib/fault.ts'
import { createAndPrune } from './create.ts'
import { retain } from './retain.ts'
import { runOnce } from './task.ts'

const JOBS = { create: createAndPrune, retain }
type Request = RunRequest<Parameters<typeof createAndPrune>[0] & Parameters<typeof retain>[0]>
/**
 * How long this process has to release its locks after its scheduler was killed. It then kills itself,
 * because a stuck run would renew the locks for ever.
 */
const ORPHAN_GRACE_MS = 10_000

const request = Promise.withResolvers<Request>()
const stop = new AbortController()
process.on('message', (message) => {
  if (message === 'stop') stop.abort()
  else request.resolve(message as Request)
})

// Do not outlive the scheduler, which may even have died before this file was loaded.
process.on('disconnect', () => setTimeout(() => raiseSignal('SIGKILL'), ORPHAN_GRACE_MS).unref())
if (!process.connected) raiseSignal('SIGKILL')

process.on('uncaughtException', (error) => {
  reportFatal(error)
  process.exit(1)
})
exitOnBrokenPipe()

try {
  const { release, job, values } = await request.promise
  assertRelease(release)
  setProcessTitle(['snapshot', job, 'run'])
  await runOnce(values, (task) => JOBS[job](values, task), stop.signal)
} catch (error) {
  if (!(error instanceof Fault)) throw error

  // Send the fault to the scheduler, which logs it.
  const failure: RunFailure = { code: error.code, message: error.message }
  await new Promise((sent) => process.send?.(failure, undefined, undefined, sent))
  process.exitCode = 1
}

exitWhenIdle()
