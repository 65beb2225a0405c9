/**
 * Computes how fast a member's data directory has grown in the last hour. The member keeps the earlier sizes
 * itself, so that a single report has the rate.
 */

const WINDOW_MS = 3_600_000
const SAMPLE_EVERY_MS = 60_000
/** A shorter period gives no rate, because a store's file grows in steps. */
const PERIOD_MS_MIN = 300_000
const DAY_MS = 86_400_000

/** The recent sizes of one data directory. */
export class DiskGrowth {
  /** The sizes of the last hour, oldest first. */
  #samples: readonly { readonly atMs: number; readonly bytes: number }[] = []

  /** Takes a sample if one is due. Call it every few seconds. `readBytes` returns undefined for an unknown size. */
  tick(nowMs: number, readBytes: () => number | undefined): void {
    if (nowMs < (this.#samples.at(-1)?.atMs ?? -Infinity) + SAMPLE_EVERY_MS) return

    const bytes = readBytes()
    if (bytes === undefined) return
    this.#samples = [...this.#samples.filter(({ atMs }) => nowMs - atMs <= WINDOW_MS), { atMs: nowMs, bytes }]
  }

  /** Returns the growth in bytes per day, which is negative if the directory has shrunk, or undefined at first. */
  bytesPerDay(): number | undefined {
    const first = this.#samples[0]
    const last = this.#samples.at(-1)
    if (first === undefined || last === undefined || last.atMs - first.atMs < PERIOD_MS_MIN) return undefined
    return Math.round((DAY_MS * (last.bytes - first.bytes)) / (last.atMs - first.atMs))
  }
}
