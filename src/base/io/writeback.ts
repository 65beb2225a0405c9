/**
 * Writes a store's dirty pages to disk before they cause a memory shortage. They count as used memory, and
 * the kernel may keep them for 30 s. A process that is low on memory delays all new requests, and would do so
 * for all that time.
 */
import type { Clock } from './clock.ts'
import { waitForTick } from './ticks.ts'
import type { Memory } from './memory.ts'
import { freeBytes, sampleIntervalMs } from './memory-guard.ts'

/**
 * Flushing starts this many bytes before the process would count as low on memory. That leaves space for the
 * pages that a few large blocks change meanwhile.
 */
const HEADROOM_BYTES = 64 * 1024 * 1024
const INTERVAL_MS_MIN = 200

/**
 * Calls `flush`, one call at a time, whenever a cgroup is within `HEADROOM_BYTES` of being low on memory.
 * Runs until the signal aborts.
 */
export async function flushUnderPressure(
  flush: () => Promise<void>,
  { memory, clock }: { readonly memory: Pick<Memory, 'read'>; readonly clock: Clock },
  signal: AbortSignal,
): Promise<void> {
  for (let intervalMs = INTERVAL_MS_MIN; ;) {
    await waitForTick(clock, intervalMs, signal)

    // Check only the cgroup limits, because no other limit counts the pages of files.
    const cgroups = memory.read().filter(({ source }) => source.startsWith('cgroup'))
    intervalMs = Math.max(INTERVAL_MS_MIN, sampleIntervalMs(cgroups))
    if (freeBytes(cgroups) < HEADROOM_BYTES) await flush()
  }
}
