/**
 * Wraps an executor client so that it retries requests while the disk is full. A failed write has no effect,
 * so repeating it is safe. Meanwhile the master keeps sending heartbeats and forwarding calls.
 */
import { faultCode, messageOf } from '#lib/fault.ts'
import type { Clock } from '#io/clock.ts'
import type { MasterConditions } from '#master/metrics.ts'
import type { ExecutorDoor } from './messages.ts'

const DISK_LOW_PAUSE_MS = 1_000

export function patientExecutor(
  door: ExecutorDoor,
  { clock, conditions }: { readonly clock: Clock; readonly conditions: MasterConditions },
): ExecutorDoor {
  /** Writes that are waiting for disk space. Read-only requests are still served. */
  let waiting = 0
  return {
    async ask(kind, ask) {
      let isWaiting = false
      try {
        for (;;) {
          try {
            return await door.ask(kind, ask)
          } catch (thrown) {
            if (faultCode(thrown) !== 'store/disk-low') throw thrown
            if (!isWaiting) waiting++
            isWaiting = true
            conditions.set('store/disk-low', true, { reason: messageOf(thrown) })
            await clock.sleep(DISK_LOW_PAUSE_MS)
          }
        }
      } finally {
        if (isWaiting) conditions.set('store/disk-low', --waiting > 0)
      }
    },
    close: () => door.close(),
  }
}
