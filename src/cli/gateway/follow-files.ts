/** Files that an operator changes while the gateway runs. A change that cannot be used is logged, and the old value stays. */
import { statSync } from 'node:fs'
import type { Runtime } from '#cli/shared/runtime.ts'
import { Fault, messageOf } from '#lib/fault.ts'

const LOOK_EVERY_MS = 1_000

/** Calls `load` now and after each change. @throws what the first call throws */
export function followFiles(
  paths: readonly string[],
  load: () => void,
  { clock, log, scope }: Runtime,
): void {
  let seen = stampOf(paths)
  load()
  scope.spawn(`follow ${paths.join()}`, async (signal) => {
    for (;;) {
      await clock.sleep(LOOK_EVERY_MS, signal)
      const stamp = stampOf(paths)
      if (stamp === seen) continue
      seen = stamp
      try {
        load()
        log.info('a changed file is in use', { paths })
      } catch (error) {
        if (!(error instanceof Fault)) throw error
        log.error('a changed file is not used', { code: error.code, error: error.message })
      }
    }
  })
}

function stampOf(paths: readonly string[]): string {
  try {
    return paths
      .map((path) => statSync(path))
      .map(({ ino, ctimeMs, size }) => `${ino} ${ctimeMs} ${size}`)
      .join()
  } catch (error) {
    return messageOf(error) // `load` hits the same error and explains it
  }
}
