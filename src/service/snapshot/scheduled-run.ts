/** Entry point of the process that performs one run of a scheduled job (forked-run.ts). */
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
/** Time to release the locks after the scheduler was killed. A stuck run would otherwise renew them for ever. */
const ORPHAN_GRACE_MS = 10_000

const request = Promise.withResolvers<Request>()
const stop = new AbortController()
process.on('message', (message) => (message === 'stop' ? stop.abort() : request.resolve(message as Request)))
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
  const failure: RunFailure = { code: error.code, message: error.message }
  await new Promise((sent) => process.send?.(failure, undefined, undefined, sent))
  process.exitCode = 1
}
exitWhenIdle()
