/**
 * Releases the memory that a very large call leaves behind in a thread. V8 collects only when a thread
 * allocates again, and an EVM instance keeps the memory of its largest run, so an idle thread would keep
 * hundreds of megabytes for hours.
 */
import { getHeapStatistics } from 'node:v8'
import type { Clock } from '#base/io/clock.ts'
import { waitForTick } from '#base/io/ticks.ts'

const CHECK_EVERY_MS = { busy: 250, idle: 1_000 }
/** A thread is idle if it was busy for less than this share of the time between two checks. */
const IDLE_SHARE = 0.1
/** The growth that triggers a release. It is well above the size of an EVM's full code cache. */
const GROWN_BYTES_MIN = 128 * 1024 * 1024

export interface ThreadUsage {
  /** Heap size, including buffers and EVM instances. */
  readonly bytes: number
  /** Event loop busy time since the thread started. */
  readonly busyMs: number
}

/** Measures the memory use and busy time of the current thread. @param nativeBytes what V8 does not count */
export function threadUsage(nativeBytes: number): ThreadUsage {
  const { used_heap_size, external_memory } = getHeapStatistics()
  return {
    bytes: used_heap_size + external_memory + nativeBytes,
    busyMs: performance.eventLoopUtilization().active,
  }
}

/**
 * Calls `release` whenever the thread is idle, and uses at least 128 MiB more than its lowest use since the
 * last release. Runs until the signal is aborted.
 *
 * @param release drops caches and collects garbage
 */
export async function releaseWhenIdle(
  {
    use,
    release,
    clock,
  }: { readonly use: () => ThreadUsage; readonly release: () => void; readonly clock: Clock },
  signal: AbortSignal,
): Promise<void> {
  let { bytes: leastBytes, busyMs } = use()

  let isIdle = false
  for (;;) {
    const sinceMs = clock.nowMs()
    await waitForTick(clock, CHECK_EVERY_MS[isIdle ? 'idle' : 'busy'], signal)

    const now = use()
    isIdle = now.busyMs - busyMs < IDLE_SHARE * (clock.nowMs() - sinceMs)
    busyMs = now.busyMs
    leastBytes = Math.min(leastBytes, now.bytes)
    if (!isIdle || now.bytes < leastBytes + GROWN_BYTES_MIN) continue

    release()
    leastBytes = use().bytes
  }
}
