/**
 * Fits the default block history to the disk. The history stops growing once it is as large as the space that is still free
 * above the floor, like a queue under the dynamic threshold of a switch's shared buffer (Choudhury and Hahne, 1998).
 *
 * N stores on a volume thus end with 1 / (N + 1) of its room each, without knowing of each other, and one such share stays free
 * for the state, the feed and the node. A history never shrinks because others fill the disk, as that would free no space.
 *
 * A history that has stopped deletes an old block for each new one, for good. So a shortage must last first, because a test
 * restore or the node's compaction can take the space for a while. Its start is stored, so that a restart neither ends the
 * wait nor begins it again.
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
  readonly clock: Pick<Clock, 'wallMs'>
  readonly blockBytes: () => number
  /** Returns the free space above `--min-free-disk`. */
  readonly spareBytes: () => number
  readonly shortage: Shortage
}

/** The stored time since which the history has been larger than the free space. */
export interface Shortage {
  /** Returns that time in Unix milliseconds, or undefined while there is room. */
  sinceMs(): number | undefined
  /** Takes effect at once, and resolves when the write has ended. It never rejects. */
  set(sinceMs: number | undefined): Promise<void>
}

/** Returns a function that gives `window` with the size that the disk allows now. */
export function fitToDisk(
  window: Horizon,
  { clock, blockBytes, spareBytes, shortage }: DiskShareDeps,
): () => FittedWindow {
  if (window.kind === 'all') return () => window

  let stoppedAtBytes: number | undefined

  return () => {
    const allowed = Math.max(spareBytes(), LOW_DISK_BYTES_MIN)
    const bytes = blockBytes()
    if (stoppedAtBytes !== undefined && allowed > RESUME_FACTOR * stoppedAtBytes) stoppedAtBytes = undefined

    const nowMs = clock.wallMs()
    const isShort = bytes > allowed || stoppedAtBytes !== undefined
    const sinceMs = isShort ? (shortage.sinceMs() ?? nowMs) : undefined
    if (sinceMs !== shortage.sinceMs()) void shortage.set(sinceMs)

    const hasSpace = allowed > LOW_DISK_BYTES_MIN
    if (sinceMs !== undefined && (!hasSpace || nowMs >= sinceMs + SHORTAGE_MS)) stoppedAtBytes ??= bytes

    // While it waits, the history has no limit in bytes.
    const limit = stoppedAtBytes ?? (bytes <= allowed ? allowed : undefined)
    return {
      ...window,
      ...(limit !== undefined && { bytes: limit }),
      isLimitedByDisk: stoppedAtBytes !== undefined,
    }
  }
}
