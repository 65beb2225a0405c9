/**
 * Learns the chain's block time from the arrival of heads. A client that catches up sends heads in a burst, which would
 * give a wrong time. So each measurement takes at least a second, and the blocks' own timestamps bound it if they are
 * far enough apart.
 */
import { isBlockTime } from '#chain/header/timestamps.ts'

export interface BlockTime {
  /** @param head its timestamp in seconds, if it is known */
  headArrived(nowMs: number, head: { readonly number: number; readonly timestamp?: number | undefined }): void
  /** Heads that come while `work` runs are not counted: the master gives the client its blocks. */
  without<T>(work: () => Promise<T>): Promise<T>
  /** Undefined until heads of a whole stretch were seen. */
  ms(): number | undefined
}

interface Seen {
  readonly atMs: number
  readonly number: number
  readonly timestamp?: number | undefined
}

/** Weight of the newest stretch: one missed slot changes little. */
const NEWEST = 0.2
const STRETCH_MS_MIN = 1_000

export function createBlockTime(): BlockTime {
  let start: Seen | undefined
  let mean: number | undefined
  let isPaused = false
  return {
    headArrived(nowMs, { number, timestamp }) {
      if (isPaused) return
      const head = { atMs: nowMs, number, timestamp }
      if (start !== undefined && number > start.number) {
        if (nowMs - start.atMs < STRETCH_MS_MIN) return
        const pace = paceOf(start, head)
        mean = mean === undefined ? pace : mean + NEWEST * (pace - mean)
      }
      start = head
    },
    async without(work) {
      isPaused = true
      try {
        return await work()
      } finally {
        isPaused = false
        start = undefined
      }
    },
    ms: () => mean,
  }
}

/** Milliseconds per block. */
function paceOf(from: Seen, to: Seen): number {
  const blocks = to.number - from.number
  const seen = (to.atMs - from.atMs) / blocks
  if (from.timestamp === undefined || to.timestamp === undefined) return seen
  const tookMs = (to.timestamp - from.timestamp) * 1_000
  if (!isBlockTime(tookMs / blocks)) return seen
  // Timestamps are whole seconds.
  return Math.min(Math.max(seen, (tookMs - 1_000) / blocks), (tookMs + 1_000) / blocks)
}
