/**
 * Entry point of a worker process, which serves requests for a gateway with `--processes`. Its parent is the
 * gateway's main process, the *primary* (../processes/primary.ts).
 */
import { Channel } from '#base/io/channel.ts'
import { type PrimaryChannel, runWorker } from '#service/gateway/processes/worker.ts'
import { exitWhenIdle, raiseSignal } from '#service/runtime/lifecycle/exit.ts'
import { reportFatal } from '#service/runtime/output/fatal.ts'
import { setProcessTitle } from '#service/runtime/lifecycle/process-title.ts'
import { assertRelease } from '#service/runtime/threads/worker-entry.ts'
import { Fault } from '#base/lib/fault.ts'
import { createProcessMailbox } from '#base/io/node/process/mailbox.ts'

// Exit at once if the primary is gone. An orphaned worker would keep serving its connections, without sharing
// a head with the gateway that is started in its place.
process.on('disconnect', () => raiseSignal('SIGKILL'))
if (!process.connected) raiseSignal('SIGKILL')

process.on('uncaughtException', (error) => {
  reportFatal(error)
  process.exit(1)
})

const signalled = Promise.withResolvers<void>()
for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => signalled.resolve())
process.on('SIGHUP', () => {}) // only the primary acts on SIGHUP

const primary: PrimaryChannel = new Channel(createProcessMailbox(process))
try {
  const setup = await primary.request('setup', undefined)
  assertRelease(setup.release)
  setProcessTitle(['gateway', 'worker', setup.values.id])
  await runWorker(setup, primary, signalled.promise)
} catch (error) {
  // If closing the scope has failed too, `await using` wraps the original error in a SuppressedError.
  const cause: unknown = error instanceof SuppressedError ? error.suppressed : error
  if (!(cause instanceof Fault)) throw cause

  await primary.request('failed', { code: cause.code, message: cause.message })
  process.exitCode = 1
}

exitWhenIdle()
