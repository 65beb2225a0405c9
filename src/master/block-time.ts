/**
 * Estimates the chain's block time from the arrival of heads, as the median of recent samples, which a pause of
 * the chain does not move. A node that is catching up delivers heads in bursts, which would skew the estimate. Each
 * sample therefore spans at least one second, and is clamped by the blocks' timestamps if they are far enough apart.
 */
import { isPlausibleBlockTime, medianMs } from '#ethereum/chain/header/timestamps.ts'

export interface BlockTime {
  /** Records the arrival of a head. Its `timestamp` is in seconds, if known. */
  recordHead(nowMs: number, head: { readonly number: number; readonly timestamp?: number | undefined }): void
  /**
   * Runs `work` and ignores the heads that arrive meanwhile. Used while the master itself sends blocks to the
   * node.
   */
  pauseDuring<T>(work: () => Promise<T>): Promise<T>
  /** Returns the estimate in milliseconds, or undefined until the first sample is complete. */
  ms(): number | undefined
}

interface HeadArrival {
  readonly atMs: number
  readonly number: number
  readonly timestamp?: number | undefined
}

/** The shortest time that a sample spans. */
const SAMPLE_MS_MIN = 1_000
/** How many samples the median is taken from. */
const RECENT_SAMPLES = 9

export function createBlockTime(): BlockTime {
  /** The head at which the current sample began. */
  let start: HeadArrival | undefined
  let isPaused = false
  const recent: number[] = []

  return {
    recordHead(nowMs, { number, timestamp }) {
      if (isPaused) return

      const head = { atMs: nowMs, number, timestamp }
      if (start !== undefined && number > start.number) {
        if (nowMs - start.atMs < SAMPLE_MS_MIN) return

        recent.push(msPerBlock(start, head))
        if (recent.length > RECENT_SAMPLES) recent.shift()
      }
      start = head
    },
    async pauseDuring(work) {
      isPaused = true
      try {
        return await work()
      } finally {
        isPaused = false
        start = undefined
      }
    },
    ms: () => medianMs(recent) ?? undefined,
  }
}

/**
 * Returns the interval of a task that should run twice per block, clamped to the bounds. If they conflict,
 * `maxMs` takes precedence.
 */
export function intervalMs(
  blockTime: BlockTime,
  { minMs, maxMs }: Record<'minMs' | 'maxMs', number>,
): number {
  const halfBlockMs = (blockTime.ms() ?? Number.POSITIVE_INFINITY) / 2
  return Math.min(maxMs, Math.max(halfBlockMs, minMs))
}

/** Returns the milliseconds per block between two heads. */
function msPerBlock(from: HeadArrival, to: HeadArrival): number {
  const blocks = to.number - from.number
  const seen = (to.atMs - from.atMs) / blocks
  if (from.timestamp === undefined || to.timestamp === undefined) return seen

  const tookMs = (to.timestamp - from.timestamp) * 1_000
  if (!isPlausibleBlockTime(tookMs / blocks)) return seen

  // Clamp the observed time to what the timestamps allow, which are rounded to whole seconds.
  return Math.min(Math.max(seen, (tookMs - 1_000) / blocks), (tookMs + 1_000) / blocks)
}
