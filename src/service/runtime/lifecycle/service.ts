/**
 * Lifecycle of a long-running command: starts it in a scope and reports readiness or failure to its supervisor. Ctrl-C,
 * SIGTERM, SIGHUP or a closed IPC channel to the supervisor triggers a graceful shutdown. A second signal
 * terminates the process immediately.
 */
import { Fault, faultCode } from '#base/lib/fault.ts'
import type { Logger } from '#base/io/logger.ts'
import { collectAfterLoading } from '#base/io/node/memory/memory.ts'
import type { Scope } from '#base/lib/scope.ts'
import { raiseSignal } from './exit.ts'
import { reportFatal } from '#service/runtime/output/fatal.ts'
import { ownBuild } from '#service/runtime/release.ts'

/** Timeout for a graceful shutdown, after which the process is killed. */
const STOP_MS = 8_000
/** The stop timeout for a service that first stops other services, one after another. */
export const STOP_ALL_MS = 60_000

/**
 * Signals within this window count as one. A terminal, systemd and bin/drover.mjs may all signal the process
 * at once, some of them twice.
 */
const SIGNAL_DEBOUNCE_MS = 1_000

/**
 * Starts a service, runs it until it is signalled or fails, and then closes its scope.
 *
 * @param onHangup handles SIGHUP, which then no longer stops the service
 * @param drain runs before the scope closes, with the signal or another reason. It must bound its own time.
 * @param stopMs the shutdown timeout, after which the process is killed
 * @param report when to print a failure. `atOnce` suits a shutdown that may hang. `afterStop` suits a service
 *   that owns the screen, or whose child processes write to the same output.
 * @throws the error that made the service fail
 */
export async function runService(
  { log, scope }: { readonly log: Logger; readonly scope: Scope },
  start: () => Promise<Readonly<Record<string, unknown>>>,
  {
    onHangup,
    drain,
    stopMs = STOP_MS,
    report = 'atOnce',
  }: {
    readonly onHangup?: (() => void) | undefined
    readonly drain?: (reason: string) => Promise<void>
    readonly stopMs?: number
    readonly report?: 'atOnce' | 'afterStop'
  } = {},
): Promise<void> {
  log.info('starting Drover', { release: ownBuild() })
  const stopRequested = watchForStop(onHangup)

  let failure: unknown
  try {
    // A startup that is still waiting for other processes can be interrupted too.
    const interrupted = stopRequested.then(() => undefined)
    const info = await Promise.race([start(), scope.failed.then(() => undefined), interrupted])

    // Free the garbage from loading the program, unless the machine has ample memory.
    collectAfterLoading()
    if (info !== undefined) notifySupervisor({ kind: 'ready', ...info })

    const reason = await Promise.race([stopRequested, scope.failed.then(() => 'closed')])
    log.info('stopping', { reason })
    if (drain !== undefined) await Promise.race([drain(reason), scope.failed])
  } catch (error) {
    failure = error
    notifySupervisor({ kind: 'failed', code: faultCode(error) })
    if (report === 'atOnce') reportFatal(error)
  } finally {
    setTimeout(() => {
      const message = `did not stop in time (${stopMs} ms) and was killed; check for a stalled disk or an overloaded machine`
      reportFatal(failure ?? new Fault('process/stop-timeout', message))
      raiseSignal('SIGKILL')
    }, stopMs).unref()

    // Closing a failed scope rethrows its failure, so keep the first error.
    await scope.close().catch((error: unknown) => {
      failure ??= error
    })
  }

  if (failure !== undefined) throw failure
}

/** Installs the signal handlers, and resolves with the reason once a signal or the supervisor's exit requests a stop. */
function watchForStop(onHangup: (() => void) | undefined): Promise<string> {
  const stop = Promise.withResolvers<string>()
  let firstSignalMs: number | undefined
  const onSignal = (signal: NodeJS.Signals): void => {
    const isSecond = firstSignalMs !== undefined && performance.now() - firstSignalMs > SIGNAL_DEBOUNCE_MS
    if (isSecond) raiseSignal(signal)
    firstSignalMs ??= performance.now()
    stop.resolve(signal)
  }

  process.on('SIGINT', onSignal)
  process.on('SIGTERM', onSignal)
  process.on('SIGHUP', onHangup ?? onSignal) // by default, SIGHUP means that the terminal was closed

  if (process.send !== undefined) {
    process.on('disconnect', () => stop.resolve('supervisor exited'))
    if (!process.connected) stop.resolve('supervisor exited') // it exited while this process was loading
  }
  return stop.promise
}

/** Changes fields of the "ready" message that the supervisor has of this process. */
export function updateSupervisor(fields: Readonly<Record<string, unknown>>): void {
  notifySupervisor({ kind: 'update', fields })
}

/** Sends a message to the supervisor, if there is one. Errors are ignored, because `disconnect` reports its exit. */
function notifySupervisor(message: object): void {
  process.send?.(message, undefined, undefined, () => {})
}
