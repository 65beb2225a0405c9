/** Runs `drover` and reports a failure in one line. Exit codes: 0 success, 1 failure, 2 invalid options, 75 retry later. */
import { Fault, messageOf } from '#lib/fault.ts'
import { registry } from './commands.ts'
import { runProgram } from './program.ts'
import { dieOf, endSoon, endWithReader } from './shared/end.ts'
import { Logged } from './shared/service.ts'

function exitCodeOf({ code }: Fault): number {
  return code.startsWith('options/') ? 2 : code === 'maintain/rejected' ? 75 : 1
}

/** Ends this process if its parent (bin/drover.mjs) is killed. Services have their own graceful shutdown. */
function endWithParent(): void {
  if (process.listenerCount('disconnect') === 0) dieOf('SIGTERM')
}

endWithReader()
if (process.connected) process.once('disconnect', endWithParent)
try {
  await runProgram(process.argv.slice(2), registry)
} catch (error) {
  const failure = error instanceof Logged ? error.cause : error
  const known = failure instanceof Fault
  if (failure === error)
    process.stderr.write(
      known
        ? `drover: ${failure.message} [${failure.code}]\n`
        : `drover: ${(failure as Error).stack ?? messageOf(failure)}\n`,
    )
  process.exitCode = known ? exitCodeOf(failure) : 1
} finally {
  endSoon()
}
