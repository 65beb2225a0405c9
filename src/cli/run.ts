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

/** Time for a service that is still checking its addresses to install its own handler. */
const PARENT_GRACE_MS = 1_500

function exitCodeOf({ code }: Fault): number {
  return code.startsWith('options/') ? 2 : code === 'maintain/rejected' ? 75 : 1
}

/**
 * Terminates this process if its parent (bin/drover.mjs) is killed. Services have their own graceful
 * shutdown.
 */
function exitWithParent(): void {
  setTimeout(() => process.listenerCount('disconnect') > 0 || raiseSignal('SIGTERM'), PARENT_GRACE_MS).unref()
}

// Unhandled rejections arrive here too.
process.on('uncaughtException', (error) => {
  reportFatal(error)
  process.exit(1)
})
exitOnBrokenPipe()
exitOnSignalAsInit()
if (process.connected) process.once('disconnect', exitWithParent)
else if (process.send !== undefined) exitWithParent() // it was killed while this process was loading
try {
  await runProgram(process.argv.slice(2), registry)
} catch (error) {
  reportFatal(error)
  process.exitCode = error instanceof Fault ? exitCodeOf(error) : 1
} finally {
  exitWhenIdle()
}
