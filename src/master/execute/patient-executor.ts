/**
 * An executor that waits while its disk is full. A write that failed had no effect, so it is repeated until there is room. Meanwhile the master
 * still beats and forwards calls.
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
  /** Writes that wait for room. Requests that only read are answered meanwhile. */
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
