/**
 * Fits the default block history to the disk. The history stops growing once it is as large as the space that is still free
 * above the floor, like a queue under the dynamic threshold of a switch's shared buffer (Choudhury and Hahne, 1998).
 *
 * N stores on a volume thus end with 1 / (N + 1) of its room each, without knowing of each other, and one such share stays free
 * for the state, the feed and the node. A history never shrinks because others fill the disk, as that would free no space.
 *
 * A history that has stopped deletes an old block for each new one, for good. So a shortage must last first, because a test
 * restore or the node's compaction can take the space for a while.
 */
import type { Clock } from '#base/io/clock.ts'
import type { Horizon } from '#base/lib/options.ts'
import { LOW_DISK_BYTES_MIN } from './history-limit.ts'

/** A history that has stopped grows again once the free space is this many times its size. */
const RESUME_FACTOR = 1.1
/** How long a history may be larger than the free space before it stops, as long as there is space at all. */
const SHORTAGE_MS = 6 * 3_600_000

/** The block history window at one moment. */
export type FittedWindow = Horizon & { readonly isLimitedByDisk?: boolean }

export interface DiskShareDeps {
  readonly clock: Pick<Clock, 'nowMs'>
  readonly blockBytes: () => number
  /** Returns the free space above `--min-free-disk`. */
  readonly spareBytes: () => number
}

/** Returns a function that gives `window` with the size that the disk allows now. */
export function fitToDisk(
  window: Horizon,
  { clock, blockBytes, spareBytes }: DiskShareDeps,
): () => FittedWindow {
  if (window.kind === 'all') return () => window

  // Count a shortage at the start as lasting, or each restart would take more of the disk.
  let hadRoomAtMs = Number.NEGATIVE_INFINITY
  let stoppedAtBytes: number | undefined

  return () => {
    const allowed = Math.max(spareBytes(), LOW_DISK_BYTES_MIN)
    const bytes = blockBytes()
    if (stoppedAtBytes !== undefined && allowed > RESUME_FACTOR * stoppedAtBytes) stoppedAtBytes = undefined

    const mayWait = allowed > LOW_DISK_BYTES_MIN && clock.nowMs() < hadRoomAtMs + SHORTAGE_MS
    if (bytes <= allowed) hadRoomAtMs = clock.nowMs()
    else if (!mayWait) stoppedAtBytes ??= bytes

    // While it waits, the history has no limit in bytes.
    const limit = stoppedAtBytes ?? (bytes <= allowed ? allowed : undefined)
    return {
      ...window,
      ...(limit !== undefined && { bytes: limit }),
      isLimitedByDisk: stoppedAtBytes !== undefined,
    }
  }
}
