/**
 * Gives back what one giant call has left in a thread. V8 collects only when a thread allocates again, and the memory
 * of a WebAssembly instance never shrinks. An idle thread would keep hundreds of megabytes for hours.
 */
import { getHeapStatistics } from 'node:v8'
import type { Clock } from '#io/clock.ts'

const LOOK_EVERY_MS = 250
/** A thread that worked for a smaller part of the time between two looks is idle. */
const IDLE_SHARE = 0.1
/** Well above what an EVM's full cache of code takes. */
const GROWN_BYTES_MIN = 128 * 1024 * 1024

export interface ThreadUse {
  /** Of the heap, with buffers and WebAssembly memories. */
  readonly bytes: number
  /** Since the thread began. */
  readonly busyMs: number
}

export function threadUse(): ThreadUse {
  const { used_heap_size, external_memory } = getHeapStatistics()
  return { bytes: used_heap_size + external_memory, busyMs: performance.eventLoopUtilization().active }
}

/** Runs until the signal is aborted. @param release drops caches and collects garbage */
export async function releaseWhenIdle(
  {
    use,
    release,
    clock,
  }: { readonly use: () => ThreadUse; readonly release: () => void; readonly clock: Pick<Clock, 'sleep'> },
  signal: AbortSignal,
): Promise<void> {
  let { bytes: leastBytes, busyMs } = use()
  for (;;) {
    await clock.sleep(LOOK_EVERY_MS, signal)
    const now = use()
    const isIdle = now.busyMs - busyMs < IDLE_SHARE * LOOK_EVERY_MS
    busyMs = now.busyMs
    leastBytes = Math.min(leastBytes, now.bytes)
    if (!isIdle || now.bytes < leastBytes + GROWN_BYTES_MIN) continue
    release()
    leastBytes = use().bytes
  }
}
