/**
 * Opens the LMDB stores of a data directory, and handles damage at the read that finds it. Each of these
 * stores can be refilled, from the feed, a snapshot, other replicas or a node.
 *
 * Any process that finds damage *marks* the store, by writing a marker file into its directory
 * (store/lmdb/set-aside.ts). The next writer that opens a marked store moves its data file aside, and starts
 * with an empty one.
 *
 * In a replica, the read that finds the damage also never returns: its thread blocks, and the process ends.
 * No `catch` block or cache can therefore turn damage into a result, and gateways and peers fail over as
 * after any crash.
 */
import { statSync } from 'node:fs'
import { getEnvironmentData, isMainThread, setEnvironmentData } from 'node:worker_threads'
import { Fault, faultCode } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import { raiseSignal } from '#service/runtime/lifecycle/exit.ts'
import { reportFatal } from '#service/runtime/output/fatal.ts'
import { dataFile } from '#store/lmdb/data-file.ts'
import { type LmdbKeyValue, type LmdbOptions, openLmdb } from '#store/lmdb/key-value.ts'
import { markDamaged, setAsideIfDamaged } from '#store/lmdb/set-aside.ts'

/**
 * The key, in the threads' environment data, of a shared cell that becomes 1 when a thread has found damage.
 * Threads inherit the cell from their parent.
 */
const SHARED_KEY = 'drover.damage'

/**
 * Opens a store like `openLmdb`, and marks it if it turns out to be damaged.
 *
 * @param isDeferred while it returns true, the caller handles the fault and the process does not end
 */
export function openWatched(options: LmdbOptions, isDeferred = (): boolean => false): LmdbKeyValue {
  const inodeNow = (): number | undefined => statSync(dataFile(options.path), { throwIfNoEntry: false })?.ino
  let inode: number | undefined

  const onDamage = ({ message }: Fault): void => {
    // Mark the store only if the damaged file is still in place. This process may be reading an old file that
    // a repair has already replaced.
    if (inode === undefined || inode === inodeNow()) markDamaged(options.path, message)
    if (!isDeferred()) exitIfRequested(message)
  }

  const kv = openLmdb({ ...options, onDamage })
  inode = inodeNow()
  return kv
}

/** Opens a store like `openWatched`. A writer gets an empty store in place of one that is marked or cannot be opened. */
export function openRefillable(options: LmdbOptions): LmdbKeyValue {
  if (options.mode === 'reader') return openWatched(options)

  // Damage that is found while opening does not end the process. It marks the store, so that a second attempt
  // sets the file aside.
  let isOpening = true
  const open = (): LmdbKeyValue => {
    setAsideIfDamaged(options.path)
    return openWatched(options, () => isOpening)
  }

  try {
    return open()
  } catch (error) {
    if (faultCode(error) !== 'store/damaged') throw error
    return open()
  } finally {
    isOpening = false
  }
}

/**
 * Makes this process end when any of its threads finds damage. Call it on the main thread, before starting
 * other threads.
 *
 * @returns a function that ends the process in the same way, for damage that another process has found
 */
export function exitOnDamage(): (reason: string) => void {
  const found = new Int32Array(new SharedArrayBuffer(4))
  setEnvironmentData(SHARED_KEY, found)
  void Promise.resolve(Atomics.waitAsync(found, 0, 0).value).then(exit)
  return exitIfRequested
}

/** Reports the damage and ends the process if `exitOnDamage` has been called. Otherwise it does nothing. */
function exitIfRequested(reason: string): void {
  const found = getEnvironmentData(SHARED_KEY) as Int32Array | undefined
  if (found === undefined) return

  reportFatal(
    new Fault('store/damaged', `${reason}. This replica exits, and repairs the store at its next start`),
  )
  if (isMainThread) exit()

  // Wake the main thread, which ends the process, and block this thread until then.
  Atomics.store(found, 0, 1)
  Atomics.notify(found, 0)
  for (;;) Atomics.wait(found, 0, 1)
}

/**
 * Notifies the supervisor, and kills this process. A graceful stop would wait for the blocked thread for
 * ever.
 */
function exit(): void {
  process.send?.(
    { kind: 'failed', code: 'store/damaged' satisfies FaultCode },
    undefined,
    undefined,
    () => {},
  )
  raiseSignal('SIGKILL')
}
