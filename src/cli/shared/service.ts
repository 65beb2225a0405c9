/**
 * Runs a long-running command. It starts in its scope and reports when it is ready. ctrl-C, SIGTERM, SIGHUP or
 * a closed channel to its supervisor stops it in order. A second signal ends it at once.
 */
import { Fault, messageOf } from '#lib/fault.ts'
import type { Logger } from '#io/logger.ts'
import { collectAfterLoading } from '#io/node/memory/memory.ts'
import type { Scope } from '#lib/scope.ts'
import { dieOf } from './end.ts'

/** Time for a service to stop in order. After that the process exits anyway. */
const STOP_MS = 8_000
/** The stop timeout for a service that first stops other services, one after another. */
export const STOP_ALL_MS = 60_000

/** A failure that has already been logged. Its cause is not printed again. */
export class Logged extends Error {
  constructor(cause: unknown) {
    super(messageOf(cause), { cause })
  }
}

/** A terminal, systemd and bin/drover.mjs all tell a process to stop, some of them twice at once. Such signals count as one. */
const SAME_WORD_MS = 1_000

/**
 * Runs until told to stop, and closes the scope.
 * @param onHangup runs at SIGHUP, which then ends nothing
 * @param stopMs after this time the process exits, whatever has not stopped
 * @throws Logged with what made the service fail
 */
export async function runService(
  { log, scope }: { readonly log: Logger; readonly scope: Scope },
  start: () => Promise<Readonly<Record<string, unknown>>>,
  {
    onHangup,
    stopMs = STOP_MS,
  }: { readonly onHangup?: (() => void) | undefined; readonly stopMs?: number } = {},
): Promise<void> {
  const stop = Promise.withResolvers<string>()
  let toldMs: number | undefined
  const onSignal = (signal: NodeJS.Signals): void => {
    if (toldMs !== undefined && performance.now() - toldMs > SAME_WORD_MS) dieOf(signal)
    toldMs ??= performance.now()
    stop.resolve(signal)
  }
  process.on('SIGINT', onSignal)
  process.on('SIGTERM', onSignal)
  process.on('SIGHUP', onHangup ?? onSignal) // else the terminal was closed
  if (process.send !== undefined) {
    process.on('disconnect', () => stop.resolve('supervisor gone'))
    if (!process.connected) stop.resolve('supervisor gone') // the supervisor ended while this process was loading
  }

  let failure: unknown
  try {
    // A start that still waits for other processes can be stopped too.
    const early = stop.promise.then(() => undefined)
    const facts = await Promise.race([start(), scope.failed.then(() => undefined), early])
    collectAfterLoading()
    // Errors are ignored here: `disconnect` reports a supervisor that has ended.
    if (facts !== undefined) process.send?.({ kind: 'ready', ...facts }, undefined, undefined, () => {})
    const reason = await Promise.race([stop.promise, scope.failed.then(() => 'closed')])
    log.info('stopping', { reason })
  } catch (error) {
    failure = told(error, log, scope.failedTask())
  } finally {
    setTimeout(() => {
      log.error(
        'did not stop in time; exiting anyway',
        failure === undefined ? {} : { reason: messageOf(failure) },
      )
      dieOf('SIGKILL')
    }, stopMs).unref()
    // Closing a failed scope rethrows its failure.
    await scope.close().catch((error: unknown) => (failure ??= told(error, log)))
  }
  if (failure !== undefined) throw failure
}

/** On a terminal the process exits with one plain error line. Otherwise that line goes to the log. */
function told(failure: unknown, log: Logger, task?: string): unknown {
  if (process.stderr.isTTY) return failure
  log.error('failed', {
    error: messageOf(failure),
    ...(task === undefined ? {} : { task }),
    ...(failure instanceof Fault ? { code: failure.code } : { stack: (failure as Error).stack }),
  })
  return new Logged(failure)
}
