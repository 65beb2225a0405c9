/**
 * Retries a master's executor requests and restores while the disk is full. A failed write has no effect,
 * so repeating it is safe. Meanwhile the master keeps sending heartbeats and forwarding calls.
 */
import { faultCode, messageOf } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import { isDiskShortage } from '#io/storage/disk-floor.ts'
import type { MasterConditions } from '#master/metrics.ts'
import type { ExecutorClient } from './messages.ts'

const DISK_LOW_PAUSE_MS = 1_000
/** Longer, because each attempt lists the snapshot storage. */
const RESTORE_PAUSE_MS = 10_000

export function retryOnDiskFull(
  inner: ExecutorClient,
  { clock, conditions }: { readonly clock: Clock; readonly conditions: MasterConditions },
): ExecutorClient {
  /** Writes that are waiting for disk space. Read-only requests are still served. */
  let waiting = 0
  return {
    async request(kind, request) {
      let isWaiting = false
      try {
        for (;;) {
          try {
            return await inner.request(kind, request)
          } catch (error) {
            if (faultCode(error) !== 'store/disk-low') throw error
            if (!isWaiting) waiting++
            isWaiting = true
            conditions.set('store/disk-low', true, { reason: messageOf(error) })
            await clock.sleep(DISK_LOW_PAUSE_MS)
          }
        }
      } finally {
        if (isWaiting) conditions.set('store/disk-low', --waiting > 0)
      }
    },
    close: () => inner.close(),
  }
}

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
