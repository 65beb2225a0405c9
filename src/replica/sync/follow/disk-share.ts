/**
 * Fits the default block history to the disk. The history stops growing once it is as large as the space that is still free
 * above the floor, like a queue under the dynamic threshold of a switch's shared buffer (Choudhury and Hahne, 1998).
 *
 * N stores on a volume thus end with 1 / (N + 1) of its room each, without knowing of each other, and one such share stays free
 * for the state, the feed and the node. A history never shrinks because others fill the disk, as that would free no space.
 *
 * A history that has stopped deletes an old block for each new one, for good. So a shortage must last first, because a test
 * restore or the node's compaction can take the space for a while. Its duration is stored, so that a restart neither ends the
 * wait nor begins it again. Only the time in which the replica runs counts.
 */
import type { Clock } from '#base/io/clock.ts'
import type { Horizon } from '#base/lib/options.ts'
import { LOW_DISK_BYTES_MIN } from './history-limit.ts'

/** A history that has stopped grows again once the free space is this many times its size. */
const RESUME_FACTOR = 1.1
/** How long a history may be larger than the free space before it stops, as long as there is space at all. */
const SHORTAGE_MS = 6 * 3_600_000
/** How much a shortage grows before its duration is stored again. */
const RECORD_EVERY_MS = 300_000

/** The block history window at one moment. */
export type FittedWindow = Horizon & { readonly isLimitedByDisk?: boolean }

export interface DiskShareDeps {
  readonly clock: Pick<Clock, 'nowMs'>
  readonly blockBytes: () => number
  /** Returns the free space above `--min-free-disk`. */
  readonly spareBytes: () => number
  readonly shortage: Shortage
}

/** The stored time for which the history has been larger than the free space. */
export interface Shortage {
  /** That time when the replica started. */
  readonly lastedMs: number
  /** Stores that time. It never rejects. */
  record(lastedMs: number): Promise<void>
}

/** Returns a function that gives `window` with the size that the disk allows now. */
export function fitToDisk(
  window: Horizon,
  { clock, blockBytes, spareBytes, shortage }: DiskShareDeps,
): () => FittedWindow {
  if (window.kind === 'all') return () => window

  const measure = shortageTimer(shortage, clock)
  let stoppedAtBytes: number | undefined

  return () => {
    const allowed = Math.max(spareBytes(), LOW_DISK_BYTES_MIN)
    const bytes = blockBytes()
    if (stoppedAtBytes !== undefined && allowed > RESUME_FACTOR * stoppedAtBytes) stoppedAtBytes = undefined

    const isShort = bytes > allowed || stoppedAtBytes !== undefined
    const mayWait = measure(isShort) < SHORTAGE_MS && allowed > LOW_DISK_BYTES_MIN
    if (isShort && !mayWait) stoppedAtBytes ??= bytes

    // While it waits, the history has no limit in bytes.
    const limit = stoppedAtBytes ?? (bytes <= allowed ? allowed : undefined)
    return {
      ...window,
      ...(limit !== undefined && { bytes: limit }),
      isLimitedByDisk: stoppedAtBytes !== undefined,
    }
  }
}

/** Returns a function that takes whether space is short now, and gives for how long it has been, up to `SHORTAGE_MS`. */
function shortageTimer(shortage: Shortage, clock: DiskShareDeps['clock']): (isShort: boolean) => number {
  let recordedMs = shortage.lastedMs
  let sinceMs: number | undefined

  return (isShort) => {
    sinceMs = isShort ? (sinceMs ?? clock.nowMs() - recordedMs) : undefined
    const lastedMs = sinceMs === undefined ? 0 : Math.min(SHORTAGE_MS, clock.nowMs() - sinceMs)

    const roundedMs = lastedMs - (lastedMs % RECORD_EVERY_MS)
    if (roundedMs > recordedMs || (!isShort && recordedMs > 0)) {
      recordedMs = roundedMs
      void shortage.record(recordedMs)
    }
    return lastedMs
  }
}
