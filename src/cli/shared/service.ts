/**
 * Runs a long-running command. It starts in its scope and reports when it is ready. ctrl-C, SIGTERM, SIGHUP or
 * a closed channel to its supervisor stops it in order. A second signal ends it at once.
 */
import { Fault } from '#lib/fault.ts'
import type { Logger } from '#io/logger.ts'
import { collectAfterLoading } from '#io/node/memory/memory.ts'
import type { Scope } from '#lib/scope.ts'
import { dieOf } from './end.ts'
import { reportFatal } from './fatal.ts'

/** Time for a service to stop in order. After that the process exits anyway. */
const STOP_MS = 8_000
/** The stop timeout for a service that first stops other services, one after another. */
export const STOP_ALL_MS = 60_000

/** A terminal, systemd and bin/drover.mjs all tell a process to stop, some of them twice at once. Such signals count as one. */
const SAME_WORD_MS = 1_000

/**
 * Runs until told to stop, and closes the scope.
 * @param onHangup runs at SIGHUP, which then ends nothing
 * @param stopMs after this time the process exits, whatever has not stopped
 * @param report when a failure is printed. `atOnce` suits a stop that may hang. `afterStop` suits a service that owns
 *   the screen, or whose child processes write to the same output
 * @throws the error that made the service fail
 */
export async function runService(
  { log, scope }: { readonly log: Logger; readonly scope: Scope },
  start: () => Promise<Readonly<Record<string, unknown>>>,
  {
    onHangup,
    stopMs = STOP_MS,
    report = 'atOnce',
  }: {
    readonly onHangup?: (() => void) | undefined
    readonly stopMs?: number
    readonly report?: 'atOnce' | 'afterStop'
  } = {},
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
    failure = error
    if (report === 'atOnce') reportFatal(error)
  } finally {
    setTimeout(() => {
      const message = `did not stop in time (${stopMs} ms) and was killed; check for a stalled disk or an overloaded machine`
      reportFatal(failure ?? new Fault('process/stop-timeout', message))
      dieOf('SIGKILL')
    }, stopMs).unref()
    // Closing a failed scope rethrows its failure.
    await scope.close().catch((error: unknown) => (failure ??= error))
  }
  if (failure !== undefined) throw failure
}
