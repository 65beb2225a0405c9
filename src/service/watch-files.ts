/**
 * Reloads files that an operator changes while a process runs, such as API keys and certificates. If a
 * changed file is invalid, the error is logged and the previous contents stay in effect.
 */
import { statSync } from 'node:fs'
import type { Runtime } from '#service/runtime/runtime.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import type { BackgroundJob } from '#base/io/logger.ts'
import { waitForTick } from '#base/io/ticks.ts'

const POLL_INTERVAL_MS = 1_000

/**
 * Calls `load` immediately, and again whenever one of the files changes. Polls once per second.
 *
 * @throws whatever the first call of `load` throws
 */
export function watchFiles(
  { paths, job }: { readonly paths: readonly string[]; readonly job: BackgroundJob },
  load: () => void,
  runtime: Runtime,
): void {
  const attempt = (): void => {
    // Record a failure first, so that it remains if `load` throws.
    runtime.log.recordJob?.(job, 'failed')
    load()
    runtime.log.recordJob?.(job, 'succeeded')
  }

  watchChanges(paths, attempt, runtime)
  attempt()
}

/** Calls `load` whenever one of the files changes. */
export function watchChanges(
  paths: readonly string[],
  load: () => unknown,
  { clock, log, scope }: Pick<Runtime, 'clock' | 'log' | 'scope'>,
): void {
  let seen = fingerprintOf(paths)

  scope.spawn(`watch ${paths.join()}`, async (signal) => {
    for (;;) {
      await waitForTick(clock, POLL_INTERVAL_MS, signal)
      const fingerprint = fingerprintOf(paths)
      if (fingerprint === seen) continue

      seen = fingerprint
      if (await reload(load, log)) log.info('reloaded changed file', { paths })
    }
  })
}

/** Calls `load`, and returns whether it succeeded. A fault is logged instead of thrown. */
export async function reload(load: () => unknown, log: Runtime['log']): Promise<boolean> {
  try {
    await load()
    return true
  } catch (error) {
    if (!(error instanceof Fault)) throw error
    log.error('cannot reload changed file; keeping the previous version', {
      code: error.code,
      error: error.message,
    })
    return false
  }
}

/** Returns a text that changes whenever one of the files is modified or replaced. */
function fingerprintOf(paths: readonly string[]): string {
  try {
    return paths
      .map((path) => statSync(path))
      .map(({ ino, ctimeMs, size }) => `${ino} ${ctimeMs} ${size}`)
      .join()
  } catch (error) {
    // Use the error as the fingerprint. That counts as a change, so `load` runs into the error and reports it.
    return messageOf(error)
  }
}
