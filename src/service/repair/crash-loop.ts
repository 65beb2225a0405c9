/**
 * Finds a store that ends its process, as an unreadable sector does with SIGBUS.
 *
 * A process cannot tell how its predecessor ended, so a file counts the runs in a row that ended early and without a
 * shutdown. From the third on, a child process reads each store before the start. A store is marked as damaged only
 * if that crashes twice too, so kills and power cuts cost some time, but never a healthy store.
 */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Runtime } from '#runtime/runtime.ts'
import { dataFile } from '#store/lmdb/data-file.ts'
import { markDamaged } from '#store/lmdb/set-aside.ts'
import { ifPossible } from '#io/node/disk/if-possible.ts'
import { freeDiskBytes } from '#io/node/disk/free-space.ts'

const ENTRY = new URL('./workers/probe.ts', import.meta.url)
const CRASH_SIGNALS: readonly unknown[] = ['SIGBUS', 'SIGSEGV', 'SIGABRT']
const CRASHES_MIN = 3
/** On a full disk, a write to the map of a healthy store raises SIGBUS too. */
const FREE_BYTES_MIN = 1 << 20
/** A run that lasts this long is not part of a loop. */
const STABLE_MS = 3_600_000
/** How long a start may be delayed. The next probe of a large store continues where this one ended. */
const PROBE = { msPerCrash: 2_000, maxMs: 30_000 }

/** Counts this run until the scope closes, and probes the stores if the runs before it have crashed. */
export async function probeAfterCrashes(
  { dataPath, stores }: { readonly dataPath: string; readonly stores: readonly string[] },
  { log, clock, scope }: Pick<Runtime, 'log' | 'clock' | 'scope'>,
): Promise<void> {
  const file = join(dataPath, 'unfinished-runs')
  const save = (runs: number): void => ifPossible(() => writeFileSync(file, String(runs)))
  const crashes = Number(/^\d+$/.exec(ifPossible(() => readFileSync(file, 'utf8')) ?? ''))
  save(crashes + 1)
  const stable = clock.after(STABLE_MS, () => save(1))
  scope.defer(() => {
    stable.cancel()
    ifPossible(() => rmSync(file))
  })
  if (crashes < CRASHES_MIN || freeDiskBytes(dataPath) < FREE_BYTES_MIN) return
  log.info('checking the stores, because the last runs ended without a shutdown', { runs: crashes })
  const probe = async (path: string): Promise<string | undefined> => {
    const timeout = Math.min(PROBE.maxMs, crashes * PROBE.msPerCrash)
    const child = fork(ENTRY, [path], { timeout, killSignal: 'SIGKILL' })
    // Node itself aborts at its start if it lacks memory or threads.
    let hasStarted = false
    child.on('message', () => (hasStarted = true))
    const [, signal] = await once(child, 'close')
    return hasStarted && CRASH_SIGNALS.includes(signal) ? signal : undefined
  }
  const check = async (path: string): Promise<void> => {
    // One crash may have another cause, such as a failed allocation.
    const signal = (await probe(path)) && (await probe(path))
    if (signal) markDamaged(path, `reading the store in ${path} ends the process with ${signal}`)
  }
  await Promise.all(stores.filter((path) => existsSync(dataFile(path))).map(check))
}
