/** Prometheus text as numbers, and how much they grew over the last minute. */

/** Name with labels → value. */
export type Reading = ReadonlyMap<string, number>

export function readingOf(text: string): Reading {
  const reading = new Map<string, number>()
  for (const line of text.split('\n')) {
    const space = line.lastIndexOf(' ')
    if (space > 0 && !line.startsWith('#')) reading.set(line.slice(0, space), Number(line.slice(space + 1)))
  }
  return reading
}

/** The readings of one process over the last minute. */
export interface Readings {
  add(reading: Reading, atMs: number): void
  /** How much each series of a name grew, by its labels. */
  growth(name: string): ReadonlyMap<string, number>
  /** The growth of all series of a name, or of those whose labels fit; null without two readings. */
  grown(name: string, fits?: (labels: string) => boolean): number | null
  /** The newest value. */
  value(series: string): number | null
  /** Between the oldest reading and the newest. */
  seconds(): number
}

export function createReadings(forMs: number): Readings {
  /** Counters adjusted for process restarts, so that growth is a single subtraction. */
  let kept: readonly { readonly atMs: number; readonly totals: Reading }[] = []
  let newest: Reading = new Map()
  /** What the earlier processes of a counter had counted. */
  const before = new Map<string, number>()
  const growth: Readings['growth'] = (name) => {
    const first = kept[0]?.totals
    const grown = new Map<string, number>()
    for (const [series, total] of kept.at(-1)?.totals ?? [])
      if (series.startsWith(name) && (series.length === name.length || series[name.length] === '{'))
        grown.set(series.slice(name.length), total - (first?.get(series) ?? 0))
    return grown
  }
  return {
    add(reading, atMs) {
      const totals = new Map<string, number>()
      for (const [series, value] of reading) {
        const last = newest.get(series) ?? 0
        // A counter that fell is that of a new process, and began at 0.
        if (value < last) before.set(series, (before.get(series) ?? 0) + last)
        totals.set(series, value + (before.get(series) ?? 0))
      }
      newest = reading
      const from = kept.findLastIndex((each) => each.atMs <= atMs - forMs)
      kept = [...kept.slice(Math.max(0, from)), { atMs, totals }]
    },
    growth,
    grown(name, fits = () => true) {
      if (kept.length < 2) return null
      return [...growth(name)].reduce((sum, [labels, grew]) => sum + (fits(labels) ? grew : 0), 0)
    },
    value: (series) => newest.get(series) ?? null,
    seconds: () => ((kept.at(-1)?.atMs ?? 0) - (kept[0]?.atMs ?? 0)) / 1_000,
  }
}

/** Upper bound in seconds → how many were at or below it. */
export type Buckets = ReadonlyMap<number, number>

/** Adds up the buckets of a histogram's series. */
export function bucketsOf(series: Iterable<readonly [labels: string, count: number]>): Buckets {
  const buckets = new Map<number, number>()
  for (const [labels, count] of series) {
    const le = /le="([^"]+)"/.exec(labels)?.[1]
    const bound = le === undefined || le === '+Inf' ? Number.POSITIVE_INFINITY : Number(le)
    buckets.set(bound, (buckets.get(bound) ?? 0) + count)
  }
  return buckets
}

/** Quantile estimates stay within this relative error, where the buckets are narrow enough to allow it. */
const ERROR_MAX = 0.24

/**
 * Estimates a quantile of a latency histogram, in milliseconds, or returns null if there are no samples.
 *
 * Interpolates linearly within a bucket, as Prometheus does. The true value may be anywhere in that bucket, so the
 * estimate is then moved inwards until it is within `ERROR_MAX` of both edges.
 */
export function quantileMs(buckets: Buckets, share: number): number | null {
  const sorted = [...buckets].sort(([a], [b]) => a - b)
  const wanted = (sorted.at(-1)?.[1] ?? 0) * share
  if (wanted === 0) return null
  let below = { bound: 0, count: 0 }
  for (const [bound, count] of sorted) {
    if (count >= wanted) {
      if (bound === Number.POSITIVE_INFINITY) break
      const part = (wanted - below.count) / (count - below.count)
      const linear = below.bound + (bound - below.bound) * part
      const [lowest, highest] = [bound * (1 - ERROR_MAX), below.bound * (1 + ERROR_MAX)]
      return (lowest > highest ? linear : Math.min(Math.max(linear, lowest), highest)) * 1_000
    }
    below = { bound, count }
  }
  return below.bound * 1_000
}
