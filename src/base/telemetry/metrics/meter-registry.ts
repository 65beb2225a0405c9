/**
 * An in-memory Meter, which records Prometheus metrics. A *snapshot* here is a copy of their values. Every
 * thread records into a registry of its own, and so do unit tests. Recording is a cached lookup by the
 * identity of the labels object, followed by an addition, which makes it cheap enough for every request.
 * Aggregation and the Prometheus format are left to base/telemetry/node/prometheus.ts.
 */
import { assert } from '#base/lib/assert.ts'
import type { Labels, LabelSets, ScrapableMeter } from '#base/io/meter.ts'

export interface MeterRegistry extends ScrapableMeter {
  /** Copies the current values into plain data that can be posted to another thread. */
  snapshot(): MetricsSnapshot
  /** Like `snapshot`, but only the metrics that were declared or recorded since the last call. */
  takeChanges(): MetricsSnapshot
  /** Adds the counters and histograms of a snapshot to this registry, and ignores its gauges. */
  absorb(snapshot: MetricsSnapshot): void
  /** Lists the samples, one on each line, for tests to match against. */
  render(): string
}

export type MetricsSnapshot = readonly MetricSnapshot[]

export interface MetricSnapshot extends Descriptor {
  readonly series: readonly Series[]
}

interface Descriptor {
  readonly name: string
  readonly help: string
  readonly type: 'counter' | 'gauge' | 'histogram'
  /** How the values of several threads are combined. */
  readonly aggregator: 'sum' | 'max'
  /** Upper bounds of a histogram's buckets, without +Inf. */
  readonly buckets?: readonly number[]
  /** The number of combinations of its declared label values. */
  readonly combinations?: number
}

interface Series {
  readonly labels: Labels
  /** The value of a counter or gauge, or the sum of a histogram's observations. */
  value: number
  /** Observations in each bucket of a histogram, including +Inf. Not cumulative. */
  readonly counts: number[]
}

/**
 * The limit on the series of one metric, unless its declared labels allow more. Labels come from closed sets,
 * so exceeding it is a bug.
 */
const SERIES_MAX = 1_000
/**
 * Snapshots round cumulative values to a multiple of 2^-20, so that adding them is exact in any order. Otherwise a
 * total could fall by a rounding error when a thread exits, and Prometheus would read that as a counter reset.
 */
const STEPS_PER_UNIT = 2 ** 20
const NO_LABELS: Labels = {}

/** Creates an empty registry. Declaring a metric twice returns the same series. */
export function createMeterRegistry(): MeterRegistry {
  const metrics = new Map<string, Metric>()

  const declare = (descriptor: Descriptor): Metric => {
    const metric = metrics.get(descriptor.name) ?? new Metric(descriptor)
    assert(metric.descriptor.type === descriptor.type, `the metric ${descriptor.name} has only one type`)
    metrics.set(descriptor.name, metric)
    return metric
  }

  const gauge = (name: string, help: string, aggregator: Descriptor['aggregator']) => {
    const metric = declare({ name, help, type: 'gauge', aggregator })
    return {
      set(value: number, labels?: Labels) {
        metric.series(labels).value = value
      },
    }
  }

  const snapshot = (): MetricsSnapshot => [...metrics.values()].map((metric) => metric.snapshot())

  return {
    counter(name: string, help: string, labelSets: LabelSets = {}) {
      const metric = declare({
        name,
        help,
        type: 'counter',
        aggregator: 'sum',
        combinations: combinationsOf(labelSets),
      })
      for (const labels of initialLabels(labelSets)) metric.series(labels)
      return {
        add(n: number, labels?: Labels) {
          metric.series(labels).value += n
        },
      }
    },

    gauge: (name: string, help: string) => gauge(name, help, 'max'),
    additiveGauge: (name, help) => gauge(name, help, 'sum'),

    histogram(name: string, help: string, buckets: readonly number[], labelSets: LabelSets = {}) {
      const metric = declare({
        name,
        help,
        type: 'histogram',
        aggregator: 'sum',
        buckets,
        combinations: combinationsOf(labelSets),
      })
      const bounds = Float64Array.from(buckets)
      return {
        observe(value: number, labels?: Labels) {
          const series = metric.series(labels)
          const bucket = bucketOf(bounds, value)
          series.value += value
          series.counts[bucket] = (series.counts[bucket] as number) + 1
        },
      }
    },

    snapshot,
    takeChanges() {
      const changed = [...metrics.values()].filter(({ isChanged }) => isChanged)
      for (const metric of changed) metric.isChanged = false
      return changed.map((metric) => metric.snapshot())
    },

    absorb(other) {
      for (const { series, ...descriptor } of other) {
        if (descriptor.type === 'gauge') continue
        const metric = declare(descriptor)
        for (const { labels, value, counts } of series) {
          const own = metric.series(labels)
          own.value += value
          for (let i = 0; i < counts.length; i++)
            own.counts[i] = (own.counts[i] as number) + (counts[i] as number)
        }
      }
    },

    render: () => snapshot().flatMap(samplesOf).map(sampleLine).join(''),
  }
}

export interface Sample {
  readonly metricName: string
  readonly labels: Labels
  readonly value: number
}

/** Expands a metric into Prometheus samples. A histogram becomes cumulative `_bucket`s, a `_sum` and a `_count`. */
export function samplesOf({ name, buckets, series }: MetricSnapshot): readonly Sample[] {
  if (buckets === undefined) return series.map(({ labels, value }) => ({ metricName: name, labels, value }))

  const samples: Sample[] = []
  for (const { labels, value, counts } of series) {
    let total = 0
    for (const [i, count] of counts.entries()) {
      total += count
      const le = String(buckets[i] ?? '+Inf')
      samples.push({ metricName: `${name}_bucket`, labels: { ...labels, le }, value: total })
    }
    samples.push({ metricName: `${name}_sum`, labels, value })
    samples.push({ metricName: `${name}_count`, labels, value: total })
  }
  return samples
}

/** One metric with all its series. */
class Metric {
  readonly descriptor: Descriptor
  /** True if the metric was declared or recorded since the last `takeChanges`. */
  isChanged = true

  /** All series, by the JSON of their labels. */
  readonly #byKey = new Map<string, Series>()
  /** Two caches in front of `#byKey`: by the identity of the labels object, and the result of the last lookup. */
  readonly #byIdentity = new WeakMap<Labels, Series>()
  #lastLabels: Labels | undefined
  #last: Series | undefined

  constructor(descriptor: Descriptor) {
    this.descriptor = descriptor
  }

  /** Returns the series to record into, which it creates if necessary, and marks the metric as changed. */
  series(labels = NO_LABELS): Series {
    this.isChanged = true
    if (labels !== this.#lastLabels) {
      this.#last = this.#byIdentity.get(labels) ?? this.#findOrCreate(labels)
      this.#lastLabels = labels
    }
    return this.#last as Series
  }

  snapshot(): MetricSnapshot {
    const isCumulative = this.descriptor.type !== 'gauge'
    const series = [...this.#byKey.values()].map(({ labels, value, counts }) => ({
      labels,
      value: isCumulative ? Math.round(value * STEPS_PER_UNIT) / STEPS_PER_UNIT : value,
      counts: [...counts],
    }))
    return { ...this.descriptor, series }
  }

  #findOrCreate(labels: Labels): Series {
    const key = JSON.stringify(labels)
    let series = this.#byKey.get(key)
    if (series === undefined) {
      const { buckets, combinations = 0 } = this.descriptor
      assert(this.#byKey.size < Math.max(SERIES_MAX, combinations), 'labels come from closed sets')
      series = { labels, value: 0, counts: buckets === undefined ? [] : [...buckets, Infinity].map(() => 0) }
      this.#byKey.set(key, series)
    }

    this.#byIdentity.set(labels, series)
    return series
  }
}

/** Finds the first bound that is at least `value`, by binary search. Returns `bounds.length` for +Inf. */
function bucketOf(bounds: Float64Array, value: number): number {
  let low = 0
  let high = bounds.length
  while (low < high) {
    const middle = (low + high) >>> 1
    if (value <= (bounds[middle] as number)) high = middle
    else low = middle + 1
  }
  return low
}

function combinationsOf(sets: LabelSets): number {
  return Object.values(sets).reduce((product, { length }) => product * length, 1)
}

/** Lists the series that start at 0. With several labels there are none, because most combinations never occur. */
function initialLabels(sets: LabelSets): readonly Labels[] {
  const [first, second] = Object.entries(sets)
  if (first === undefined) return [NO_LABELS]
  if (second !== undefined) return []

  const [label, values] = first
  return values.map((value) => ({ [label]: value }))
}

/** Formats a sample as a line of the Prometheus text format. */
export function sampleLine({ metricName, labels, value }: Sample): string {
  const pairs = Object.entries(labels).map(([label, text]) => `${label}=${JSON.stringify(text)}`)
  const labelText = pairs.length === 0 ? '' : `{${pairs.join(',')}}`
  return `${metricName}${labelText} ${value}\n`
}
