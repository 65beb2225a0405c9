/** Retries a master's restore from a snapshot while the disk is full or the snapshots cannot be read. */
import { messageOf } from '#base/lib/fault.ts'
import type { ConditionCode } from '#base/telemetry/condition-table.ts'
import type { Clock } from '#base/io/clock.ts'
import { isDiskShortage } from '#base/io/storage/disk-floor.ts'
import { isSnapshotUnreadable } from '#base/io/storage/object-store.ts'
import type { MasterConditions } from './metrics.ts'

/** The pause between attempts. It is long, because each attempt lists the snapshot storage. */
const RESTORE_PAUSE_MS = 10_000

type RestoreCondition = Extract<ConditionCode, 'store/disk-low' | 'snapshot/unreadable'>

/** Runs a restore at startup, and repeats it for as long as it fails for lack of disk space or of a readable snapshot. */
export async function retryRestore<T>(
  restore: () => Promise<T>,
  { clock, conditions }: { readonly clock: Clock; readonly conditions: MasterConditions },
  signal: AbortSignal,
): Promise<T> {
  let condition: RestoreCondition | undefined
  try {
    for (;;) {
      try {
        return await restore()
      } catch (error) {
        if (!isDiskShortage(error) && !isSnapshotUnreadable(error)) throw error

        // Report the current cause, in place of an earlier one.
        const next: RestoreCondition = isDiskShortage(error) ? 'store/disk-low' : 'snapshot/unreadable'
        if (condition && condition !== next) conditions.set(condition, false)
        condition = next
        conditions.set(condition, true, { reason: messageOf(error) })
      }

      await clock.sleep(RESTORE_PAUSE_MS, signal)
    }
  } finally {
    if (condition) conditions.set(condition, false)
  }
}
