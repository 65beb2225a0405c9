/** Retries a master's restore from a snapshot while the disk is full. */
import { messageOf } from '#base/lib/fault.ts'
import type { Clock } from '#base/io/clock.ts'
import { isDiskShortage } from '#base/io/storage/disk-floor.ts'
import type { MasterConditions } from './metrics.ts'

/** Long, because each attempt lists the snapshot storage. */
const RESTORE_PAUSE_MS = 10_000

/** Runs a restore at startup, and repeats it for as long as it fails for lack of disk space. */
export async function retryRestore<T>(
  restore: () => Promise<T>,
  { clock, conditions }: { readonly clock: Clock; readonly conditions: MasterConditions },
  signal: AbortSignal,
): Promise<T> {
  let isWaiting = false
  try {
    for (; ; await clock.sleep(RESTORE_PAUSE_MS, signal))
      try {
        return await restore()
      } catch (error) {
        if (!isDiskShortage(error)) throw error
        isWaiting = true
        conditions.set('store/disk-low', true, { reason: messageOf(error) })
      }
  } finally {
    if (isWaiting) conditions.set('store/disk-low', false)
  }
}
