/** Runs `drover` and reports a failure in one line. Exit codes: 0 success, 1 failure, 2 invalid options, 75 retry later. */
import { Fault } from '#base/lib/fault.ts'
import { registry } from './commands.ts'
import { runProgram } from './program.ts'
import {
  raiseSignal,
  exitWhenIdle,
  exitOnBrokenPipe,
  exitOnSignalAsInit,
} from '#service/runtime/lifecycle/exit.ts'
import { reportFatal } from '#service/runtime/output/fatal.ts'

/**
 * How long a process waits after its parent has exited, so that a service (a long-running role, such as a
 * replica) which is still starting can install its own `disconnect` handler.
 */
const PARENT_GRACE_MS = 1_500

/** Returns the exit code for a Fault. `maintain/rejected` means that a node cannot go into maintenance right now. */
function exitCodeOf({ code }: Fault): number {
  if (code.startsWith('options/')) return 2
  if (code === 'maintain/rejected') return 75 // EX_TEMPFAIL in sysexits.h
  return 1
}

/**
 * Terminates this process after its parent (bin/drover.mjs) has been killed, unless it is a service. A
 * service listens for `disconnect` itself, and shuts down gracefully.
 */
function exitWithParent(): void {
  setTimeout(() => {
    if (process.listenerCount('disconnect') === 0) raiseSignal('SIGTERM')
  }, PARENT_GRACE_MS).unref()
}

// Unhandled rejections arrive here too.
process.on('uncaughtException', (error) => {
  reportFatal(error)
  process.exit(1)
})
exitOnBrokenPipe()
exitOnSignalAsInit()

if (process.connected) process.once('disconnect', exitWithParent)
else if (process.send !== undefined) exitWithParent() // the parent was killed while this process was loading

try {
  await runProgram(process.argv.slice(2), registry)
} catch (error) {
  reportFatal(error)
  process.exitCode = error instanceof Fault ? exitCodeOf(error) : 1
} finally {
  exitWhenIdle()
}
