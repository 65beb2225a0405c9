/**
 * Parses the Prometheus text format, and computes counter increases and histogram quantiles over a sliding
 * window.
 */

/** One scrape: the value of each series, keyed by metric name and labels. */
export type Scrape = ReadonlyMap<string, number>

/** Parses a `/metrics` response. */
export function parseMetrics(text: string): Scrape {
  const scrape = new Map<string, number>()
  for (const line of text.split('\n')) {
    const space = line.lastIndexOf(' ')
    if (space > 0 && !line.startsWith('#')) scrape.set(line.slice(0, space), Number(line.slice(space + 1)))
  }
  return scrape
}

/** The recent scrapes of one process. */
export interface MetricsWindow {
  add(scrape: Scrape, atMs: number): void
  /** Returns the increase of each series of a metric over the window, keyed by its labels. */
  increaseByLabels(name: string): ReadonlyMap<string, number>
  /**
   * Returns the total increase of a metric's series whose labels match, or null with fewer than two scrapes.
   */
  increase(name: string, fits?: (labels: string) => boolean): number | null
  /** Returns the latest value of a series. */
  value(series: string): number | null
  /** Returns the time between the oldest and the latest scrape. */
  seconds(): number
}

export function createMetricsWindow(windowMs: number): MetricsWindow {
  /** Counters adjusted for process restarts, so that growth is a single subtraction. */
  let kept: readonly { readonly atMs: number; readonly totals: Scrape }[] = []
  let newest: Scrape = new Map()
  /** The totals that each counter had reached before its process restarted. */
  const before = new Map<string, number>()
  const increaseByLabels: MetricsWindow['increaseByLabels'] = (name) => {
    const first = kept[0]?.totals
    const increase = new Map<string, number>()
    for (const [series, total] of kept.at(-1)?.totals ?? [])
      if (series.startsWith(name) && (series.length === name.length || series[name.length] === '{'))
        increase.set(series.slice(name.length), total - (first?.get(series) ?? 0))
    return increase
  }
  return {
    add(scrape, atMs) {
      const totals = new Map<string, number>()
      for (const [series, value] of scrape) {
        const last = newest.get(series) ?? 0
        // A counter that decreased was reset to 0 by a restart.
        if (value < last) before.set(series, (before.get(series) ?? 0) + last)
        totals.set(series, value + (before.get(series) ?? 0))
      }
      newest = scrape
      const from = kept.findLastIndex((each) => each.atMs <= atMs - windowMs)
      kept = [...kept.slice(Math.max(0, from)), { atMs, totals }]
    },
    increaseByLabels,
    increase(name, fits = () => true) {
      if (kept.length < 2) return null
      return [...increaseByLabels(name)].reduce((sum, [labels, delta]) => sum + (fits(labels) ? delta : 0), 0)
    },
    value: (series) => newest.get(series) ?? null,
    seconds: () => ((kept.at(-1)?.atMs ?? 0) - (kept[0]?.atMs ?? 0)) / 1_000,
  }
}

/** Cumulative histogram buckets: the number of observations at or below each upper bound, in seconds. */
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
